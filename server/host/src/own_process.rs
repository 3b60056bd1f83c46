//! The abrupt end of this process.

use rustix::process::{Signal, getpid, kill_process};

/// The status by which shells and container runtimes report SIGKILL.
const KILLED_STATUS: i32 = 128 + libc::SIGKILL;

/// Ends this process at once, without exit handlers and without a core dump, which would contain keys.
pub fn kill() -> ! {
    // This returns only in process 1 of a container, for which the kernel drops the signal. It drops SIGABRT, too, so
    // `abort` would end in a segmentation fault.
    let _ = kill_process(getpid(), Signal::KILL);
    #[expect(unsafe_code, reason = "the standard library has no exit without handlers")]
    // SAFETY: `_exit` has no preconditions, and runs no code of this process.
    unsafe {
        libc::_exit(KILLED_STATUS)
    }
}
