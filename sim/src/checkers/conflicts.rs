//! A request fails with a lock conflict only if a conflicting byte-range lock may exist. Once an UNLOCK has
//! succeeded, or the log has closed the open, no node refuses a request because of that lock.

use std::collections::BTreeMap;

use holdfast_proto::types::OpenId;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{BlockAddress, ClientEvent, SimEvent, SimHandleId, SimTime};

/// A lock that a handle may hold.
struct PossibleLock {
    handle: SimHandleId,
    /// When it was certain that the handle does not hold the lock any more.
    released_at: Option<SimTime>,
    /// The outcome of an earlier LOCK of the same handle is unknown, so that the handle may conflict with its own
    /// lock.
    has_unknown_predecessor: bool,
}

#[derive(Default)]
pub struct FalseConflictChecker {
    /// For each block, the locks that have been requested on it.
    possible_locks: BTreeMap<BlockAddress, Vec<PossibleLock>>,
    /// The client's handle for each open id of the server.
    opens: BTreeMap<OpenId, SimHandleId>,
}

impl FalseConflictChecker {
    fn on_lock_requested(&mut self, handle: SimHandleId, block: &BlockAddress) {
        let possible_locks = self.possible_locks.entry(block.clone()).or_default();
        match possible_locks
            .iter_mut()
            .find(|lock| lock.handle == handle && lock.released_at.is_none())
        {
            Some(lock) => lock.has_unknown_predecessor = true,
            None => possible_locks.push(PossibleLock {
                handle,
                released_at: None,
                has_unknown_predecessor: false,
            }),
        }
    }

    fn release_where(
        &mut self,
        at: SimTime,
        is_released: impl Fn(&BlockAddress, &PossibleLock) -> bool,
    ) {
        for (block, possible_locks) in &mut self.possible_locks {
            let ended = possible_locks.iter_mut().filter(|lock| lock.released_at.is_none());
            ended
                .filter(|lock| is_released(block, lock))
                .for_each(|lock| lock.released_at = Some(at));
        }
    }

    fn check_conflict_is_justified(
        &self,
        handle: SimHandleId,
        block: &BlockAddress,
        sent: SimTime,
    ) -> CheckResult {
        let justifies_conflict = |lock: &PossibleLock| {
            (lock.handle != handle || lock.has_unknown_predecessor)
                && lock.released_at.is_none_or(|released_at| released_at >= sent)
        };
        match self
            .possible_locks
            .get(block)
            .is_some_and(|possible_locks| possible_locks.iter().any(justifies_conflict))
        {
            true => Ok(()),
            false => Err(PropertyViolation(format!(
                "{handle:?} got a lock conflict on {block:?}, requested at {sent:?}, but nobody holds a lock"
            ))),
        }
    }
}

impl Checker for FalseConflictChecker {
    fn name(&self) -> &'static str {
        "conflicts"
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::OpensGone { opens } => {
                let gone: Vec<SimHandleId> =
                    opens.iter().filter_map(|open| self.opens.remove(open)).collect();
                if !gone.is_empty() {
                    self.release_where(at, |_, lock| gone.contains(&lock.handle));
                }
            }
            SimEvent::Client { event, .. } => match event {
                ClientEvent::Opened { handle, open, .. } => {
                    self.opens.insert(*open, *handle);
                }
                ClientEvent::LockInvoked { handle, block } => {
                    self.on_lock_requested(*handle, block)
                }
                ClientEvent::NotLocked { handle, block } => {
                    self.release_where(at, |locked_block, lock| {
                        locked_block == block
                            && lock.handle == *handle
                            && !lock.has_unknown_predecessor
                    });
                }
                ClientEvent::LockConflict { handle, block, sent } => {
                    return self.check_conflict_is_justified(*handle, block, *sent);
                }
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    #[test]
    fn a_conflict_with_a_lock_that_nobody_holds_is_detected() {
        let lock = |handle| {
            client(1, ClientEvent::LockInvoked { handle: SimHandleId(handle), block: block(0) })
        };
        let conflict = |sent| {
            let handle = SimHandleId(2);
            let sent = ms(sent);
            client(2, ClientEvent::LockConflict { handle, block: block(0), sent })
        };
        let unlocked =
            client(1, ClientEvent::NotLocked { handle: SimHandleId(1), block: block(0) });
        let gone = SimEvent::OpensGone { opens: vec![OpenId(9)] };
        let result_of =
            |events: &[(u64, SimEvent)]| check_events(&mut FalseConflictChecker::default(), events);
        assert!(result_of(&[(1, lock(1)), (9, conflict(5))]).is_ok());
        assert!(result_of(&[(9, conflict(5))]).is_err());
        assert!(result_of(&[(1, lock(2)), (9, conflict(5))]).is_err(), "its own lock is no reason");
        assert!(result_of(&[(1, lock(2)), (2, lock(2)), (9, conflict(5))]).is_ok());
        for end in [unlocked, gone] {
            let prefix = [(1, opened(1, 1, 9, None)), (2, lock(1)), (6, end)];
            assert!(result_of(&[&prefix[..], &[(9, conflict(5))]].concat()).is_ok());
            assert!(result_of(&[&prefix[..], &[(9, conflict(7))]].concat()).is_err());
        }
    }
}
