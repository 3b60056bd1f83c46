//! Exclusive byte-range locks hold in the whole cluster: while one is held, no other open gets or uses its block.
//!
//! A lock is certainly held from its response until the last successful request on its handle. Only the next
//! response shows whether it was held for longer. Conflicts are therefore remembered and judged then.

use std::collections::BTreeMap;
use std::fmt::{Arguments, Debug};
use std::time::Duration;

use super::InvariantViolation;

/// A lock that was granted, and that its client has not started to release.
pub struct HeldLock<Handle> {
    /// Number of the client.
    pub client: u64,
    pub handle: Handle,
    /// When the client received the grant.
    pub since: Duration,
    /// Conflicting accesses, which become violations if the lock turns out to have been held at their time.
    conflicts: Vec<(Duration, String)>,
}

/// The locks of each block.
pub struct HeldLocks<Block, Handle>(BTreeMap<Block, Vec<HeldLock<Handle>>>);

impl<Block, Handle> Default for HeldLocks<Block, Handle> {
    fn default() -> Self {
        HeldLocks(BTreeMap::new())
    }
}

impl<Block: Clone + Ord + Debug, Handle: Copy + Eq + Debug> HeldLocks<Block, Handle> {
    /// Records a lock that was requested at `invoked` and whose grant arrived at `at`.
    pub fn grant(
        &mut self,
        at: Duration,
        block: &Block,
        client: u64,
        handle: Handle,
        invoked: Duration,
    ) {
        self.unlock(block, handle);
        let locks = self.0.entry(block.clone()).or_default();
        // The lock was granted at some moment between request and response. Only a lock that was held all that time
        // excludes it.
        for other in locks.iter_mut().filter(|other| other.since < invoked) {
            other.conflicts.push((at, format!("{handle:?} was given the lock as well")));
        }
        locks.push(HeldLock { client, handle, since: at, conflicts: Vec::new() });
    }

    /// Records a read or write as a conflict with each lock for which `is_excluded_by` is true.
    pub fn record_access(
        &mut self,
        at: Duration,
        description: Arguments<'_>,
        is_excluded_by: impl Fn(&Block, &HeldLock<Handle>) -> bool,
    ) {
        for (block, locks) in &mut self.0 {
            for lock in locks.iter_mut().filter(|lock| is_excluded_by(block, lock)) {
                lock.conflicts.push((at, description.to_string()));
            }
        }
    }

    /// Records that a handle, and so its locks, still existed when a request was sent at `sent`.
    ///
    /// # Errors
    /// One of its locks has an earlier conflict. The conflicts of that lock are then forgotten.
    pub fn confirm(&mut self, handle: Handle, sent: Duration) -> Result<(), InvariantViolation> {
        for (block, locks) in &mut self.0 {
            for lock in locks.iter_mut().filter(|lock| lock.handle == handle) {
                if let Some((at, conflict)) = lock.conflicts.iter().find(|(at, _)| *at < sent) {
                    let since = lock.since;
                    let description = format!(
                        "{handle:?} holds {block:?} since {since:?}, and at {at:?} {conflict}"
                    );
                    lock.conflicts.clear();
                    return Err(InvariantViolation(description));
                }
            }
        }
        Ok(())
    }

    pub fn unlock(&mut self, block: &Block, handle: Handle) {
        if let Some(locks) = self.0.get_mut(block) {
            locks.retain(|lock| lock.handle != handle);
        }
    }

    /// Releases all locks of a handle that is closed or lost.
    pub fn unlock_all(&mut self, handle: Handle) {
        for locks in self.0.values_mut() {
            locks.retain(|lock| lock.handle != handle);
        }
    }
}
