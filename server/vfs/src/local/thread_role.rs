//! Which threads may call the storage.
//!
//! A thread that serves connections must never wait for the storage, because all its connections would wait with it. It
//! calls the storage only within [`in_memory::attempt`]. Debug builds assert that.

use std::cell::Cell;

use super::in_memory;

#[derive(Clone, Copy, PartialEq, Eq)]
enum ThreadRole {
    Unmarked,
    Connections,
    /// The thread is running a job that may block.
    Storage,
}

thread_local! {
    static ROLE: Cell<ThreadRole> = const { Cell::new(ThreadRole::Unmarked) };
}

/// Marks the calling thread as one that serves connections.
pub fn mark_connection_thread() {
    ROLE.set(ThreadRole::Connections);
}

/// Runs a job on the calling thread, which must be one of the runtime's blocking threads.
pub(super) fn run_storage_job<T>(job: impl FnOnce() -> T) -> T {
    let previous = ROLE.replace(ThreadRole::Storage);
    let result = job();
    ROLE.set(previous);
    result
}

pub(super) fn is_in_storage_job() -> bool {
    ROLE.get() == ThreadRole::Storage
}

/// Asserts, before a storage call, that this thread may make one.
#[track_caller]
pub(super) fn debug_assert_may_call_storage() {
    debug_assert!(
        ROLE.get() != ThreadRole::Connections || in_memory::is_attempting(),
        "a storage call that may block runs on a thread that serves connections"
    );
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsFd;

    use super::super::tests::ScratchDirectory;
    use super::*;
    use crate::local::fs_object::FsObject;

    #[test]
    #[cfg(debug_assertions)]
    fn a_connection_thread_calls_the_storage_only_within_an_attempt() {
        let scratch = ScratchDirectory::new();
        let directory = File::open(scratch.path()).unwrap();
        let stat = || FsObject::Open(directory.as_fd()).statx().is_ok();
        let on_connection_thread = |work: &(dyn Fn() -> bool + Sync)| {
            std::thread::scope(|scope| {
                let thread = scope.spawn(|| {
                    mark_connection_thread();
                    work()
                });
                thread.join().ok()
            })
        };
        assert_eq!(on_connection_thread(&|| in_memory::attempt(stat) == Some(true)), Some(true));
        assert_eq!(on_connection_thread(&stat), None, "the assertion fails");
    }
}
