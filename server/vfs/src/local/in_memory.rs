//! Work that is tried on the calling thread first, because waking another thread costs more than most look-ups.
//!
//! Meanwhile, paths are opened only as far as the kernel has them in memory and within one file system. Directories are not
//! read, nothing is written, and no lock is awaited whose holder may be waiting for the storage. If that is not
//! enough, the work is done again on a thread that may block.

use std::cell::Cell;

use rustix::fs::ResolveFlags;
use rustix::io::Errno;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// This thread may block.
    None,
    UnderWay,
    /// Something was not in memory.
    Missed,
}

thread_local! {
    static ATTEMPT: Cell<Attempt> = const { Cell::new(Attempt::None) };
}

/// Runs work that only looks at the tree. None if something was not in memory.
pub(super) fn attempt<T>(work: impl FnOnce() -> T) -> Option<T> {
    ATTEMPT.set(Attempt::UnderWay);
    let done = work();
    let missed = ATTEMPT.replace(Attempt::None) == Attempt::Missed;
    (!missed).then_some(done)
}

pub(super) fn is_attempting() -> bool {
    ATTEMPT.get() != Attempt::None
}

/// What `openat2` must not do on this thread at the moment. Another file system may be slow.
pub(super) fn forbidden() -> ResolveFlags {
    match ATTEMPT.get() {
        Attempt::None => ResolveFlags::empty(),
        Attempt::UnderWay | Attempt::Missed => ResolveFlags::CACHED | ResolveFlags::NO_XDEV,
    }
}

/// True if this thread must not block. The attempt then counts as missed.
pub(super) fn misses() -> bool {
    let may_block = ATTEMPT.get() == Attempt::None;
    if !may_block {
        ATTEMPT.set(Attempt::Missed);
    }
    !may_block
}

/// True if `openat2` has failed only because of [`forbidden`]. Kernels before 5.12 do not know the first flag.
pub(super) fn is_miss(errno: Errno) -> bool {
    matches!(errno, Errno::AGAIN | Errno::XDEV | Errno::INVAL) && misses()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_attempt_misses_what_is_not_in_memory() {
        assert!(!is_miss(Errno::AGAIN) && forbidden().is_empty());
        assert_eq!(attempt(|| 1), Some(1));
        assert_eq!(attempt(|| is_miss(Errno::AGAIN)), None);
        assert_eq!(attempt(|| is_miss(Errno::NOENT)), Some(false));
        assert!(!misses(), "the last attempt is over");
    }
}
