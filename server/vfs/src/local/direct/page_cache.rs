//! Asks the page cache for a range without starting to read it, as a read with `RWF_NOWAIT` does.

use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};

/// The number of `cachestat`, which Linux has since 6.5.
const SYS_CACHESTAT: libc::c_long = 451;

/// True if all pages of a range are cached. False if the kernel does not tell.
#[expect(unsafe_code, reason = "no library has a wrapper for this system call")]
pub(super) fn is_cached(file: BorrowedFd<'_>, range: &Range<u64>) -> bool {
    let len = range.end - range.start;
    let offset_and_len: [u64; 2] = [range.start, len];
    // The first of the five counts is that of the cached pages.
    let mut counts = [0_u64; 5];
    // SAFETY: the arrays have the layouts of `struct cachestat_range` and `struct cachestat`, and outlive the call.
    let status = unsafe {
        libc::syscall(
            SYS_CACHESTAT,
            file.as_raw_fd(),
            &raw const offset_and_len,
            &raw mut counts,
            0,
        )
    };
    status == 0 && counts[0] >= len.div_ceil(rustix::param::page_size() as u64)
}
