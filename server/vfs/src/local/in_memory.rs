//! Non-blocking attempts: read-only work is first tried on the calling thread, because waking another thread costs more
//! than most lookups.
//!
//! During an attempt, paths are resolved only from the kernel's dentry cache and within one file system. Directories
//! are not read, nothing is written, and no lock is awaited whose holder may be waiting for the storage. If that is not
//! enough, the attempt is a *miss*, and the work is repeated on a thread that may block.

use std::cell::Cell;

use rustix::fs::ResolveFlags;
use rustix::io::Errno;

#[derive(Clone, Copy, PartialEq, Eq)]
enum AttemptState {
    /// This thread may block.
    Inactive,
    InProgress,
    /// Something was not in memory.
    Missed,
}

thread_local! {
    static ATTEMPT: Cell<AttemptState> = const { Cell::new(AttemptState::Inactive) };
}

/// Runs read-only work as an attempt. `None` if something was not in memory.
pub(crate) fn attempt<T>(work: impl FnOnce() -> T) -> Option<T> {
    ATTEMPT.set(AttemptState::InProgress);
    let result = work();
    let missed = ATTEMPT.replace(AttemptState::Inactive) == AttemptState::Missed;
    (!missed).then_some(result)
}

pub(super) fn is_attempting() -> bool {
    ATTEMPT.get() != AttemptState::Inactive
}

/// Flags that keep `openat2` from blocking during an attempt. It must not enter another file system, which may be slow.
pub(super) fn resolve_restrictions() -> ResolveFlags {
    match ATTEMPT.get() {
        AttemptState::Inactive => ResolveFlags::empty(),
        AttemptState::InProgress | AttemptState::Missed => {
            ResolveFlags::CACHED | ResolveFlags::NO_XDEV
        }
    }
}

/// Called before a step that may block. During an attempt, records a miss and returns true: the step must be skipped.
pub(super) fn miss_if_attempting() -> bool {
    let may_block = ATTEMPT.get() == AttemptState::Inactive;
    if !may_block {
        ATTEMPT.set(AttemptState::Missed);
    }
    !may_block
}

/// True if `openat2` has failed only because of [`resolve_restrictions`]. Kernels before 5.12 reject `RESOLVE_CACHED`
/// with EINVAL.
pub(super) fn is_miss(errno: Errno) -> bool {
    matches!(errno, Errno::AGAIN | Errno::XDEV | Errno::INVAL) && miss_if_attempting()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_attempt_misses_what_is_not_in_memory() {
        assert!(!is_miss(Errno::AGAIN) && resolve_restrictions().is_empty());
        assert_eq!(attempt(|| 1), Some(1));
        assert_eq!(attempt(|| is_miss(Errno::AGAIN)), None);
        assert_eq!(attempt(|| is_miss(Errno::NOENT)), Some(false));
        assert!(!miss_if_attempting(), "the last attempt is over");
    }
}
