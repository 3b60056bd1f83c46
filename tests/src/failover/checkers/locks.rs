//! Exclusive byte-range locks hold in the whole cluster: while one is held, no other open gets the range, and
//! no write through another open is acknowledged.
//!
//! A lock is certainly held from its response until the last request of its handle that was answered. Whether
//! it holds longer, only the next response shows. Apparent violations are therefore remembered and judged then.

use std::collections::BTreeMap;

use super::super::history::{
    ClientEvent, ClientId, FileBlock, HandleId, RoundTime, WriteOutcome, WriteStamp,
};
use super::{HistoryChecker, Violation, ViolationKind};

/// A lock that was granted, and that its client has not started to release.
struct HeldLock {
    handle: HandleId,
    /// When the client received the grant.
    since: RoundTime,
    /// Contradictions, which are violations if the lock was held at their time.
    suspected_violations: Vec<(RoundTime, String)>,
}

#[derive(Default)]
pub struct LockChecker {
    /// The locks of each block. There are several only while a violation is suspected.
    held: BTreeMap<FileBlock, Vec<HeldLock>>,
    /// When each write was first sent.
    writes: BTreeMap<WriteStamp, RoundTime>,
}

impl LockChecker {
    fn on_lock_granted(
        &mut self,
        at: RoundTime,
        block: &FileBlock,
        handle: HandleId,
        invoked: RoundTime,
    ) {
        let held = self.held.entry(block.clone()).or_default();
        for other in held.iter_mut().filter(|other| other.handle != handle) {
            // The lock was granted at some moment between request and response. Only a lock that was held all
            // that time excludes it.
            if other.since < invoked {
                other
                    .suspected_violations
                    .push((at, format!("{handle:?} was given the lock as well")));
            }
        }
        held.retain(|lock| lock.handle != handle);
        held.push(HeldLock { handle, since: at, suspected_violations: Vec::new() });
    }

    fn on_write_acknowledged(
        &mut self,
        at: RoundTime,
        block: &FileBlock,
        handle: HandleId,
        stamp: WriteStamp,
    ) {
        let Some(invoked) = self.writes.get(&stamp) else { return };
        for held in self.held.get_mut(block).into_iter().flatten() {
            if held.handle != handle && held.since < *invoked {
                held.suspected_violations
                    .push((at, format!("a write of {handle:?} was acknowledged")));
            }
        }
    }

    /// A response proves that the handle, and so its locks, existed when the request was sent at `sent`. Earlier
    /// contradictions are therefore violations.
    fn on_handle_confirmed(&mut self, handle: HandleId, sent: RoundTime) -> Option<Violation> {
        for (block, held) in &mut self.held {
            for lock in held.iter_mut().filter(|lock| lock.handle == handle) {
                if let Some((at, what)) =
                    lock.suspected_violations.iter().find(|(at, _)| *at < sent)
                {
                    let since = lock.since;
                    let what =
                        format!("{handle:?} holds {block:?} since {since:?}; at {at:?} {what}");
                    lock.suspected_violations.clear();
                    return Some(Violation::new(ViolationKind::BrokenLock, what));
                }
            }
        }
        None
    }

    fn release_locks_of(&mut self, handle: HandleId) {
        for held in self.held.values_mut() {
            held.retain(|lock| lock.handle != handle);
        }
    }
}

impl HistoryChecker for LockChecker {
    fn observe(
        &mut self,
        at: RoundTime,
        _client: ClientId,
        event: &ClientEvent,
    ) -> Option<Violation> {
        match event {
            ClientEvent::WriteInvoked { stamp, .. } => {
                self.writes.insert(*stamp, at);
            }
            ClientEvent::WriteEnded { handle, block, stamp, end: WriteOutcome::Acknowledged } => {
                self.on_write_acknowledged(at, block, *handle, *stamp);
            }
            ClientEvent::Locked { handle, block, invoked } => {
                self.on_lock_granted(at, block, *handle, *invoked)
            }
            ClientEvent::UnlockInvoked { handle, block } => {
                let held = self.held.entry(block.clone()).or_default();
                held.retain(|lock| lock.handle != *handle);
            }
            ClientEvent::CloseInvoked { handle } | ClientEvent::Lost { handle, .. } => {
                self.release_locks_of(*handle)
            }
            ClientEvent::Answered { handle, sent, .. } => {
                return self.on_handle_confirmed(*handle, *sent);
            }
            _ => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::history::OperationKind;
    use super::super::testing::*;
    use super::*;

    fn locked(handle: u64, invoked: u64) -> ClientEvent {
        ClientEvent::Locked { handle: HandleId(handle), block: block(0), invoked: ms(invoked) }
    }

    fn answered(handle: u64, sent: u64) -> ClientEvent {
        let handle = HandleId(handle);
        let operation = OperationKind::Read;
        ClientEvent::Answered { handle, operation, invoked: ms(sent), sent: ms(sent) }
    }

    #[test]
    fn two_holders_of_a_lock_are_detected() {
        let events = [(2, locked(1, 1)), (6, locked(2, 5)), (9, answered(1, 8))];
        assert!(first_violation(&mut LockChecker::default(), &events).is_some());
        let events = [(2, locked(1, 1)), (6, locked(2, 1)), (9, answered(1, 5))];
        assert_eq!(
            first_violation(&mut LockChecker::default(), &events),
            None,
            "which came first is unknown"
        );
        let released = ClientEvent::UnlockInvoked { handle: HandleId(1), block: block(0) };
        let events = [(2, locked(1, 1)), (3, released), (6, locked(2, 5)), (9, answered(1, 8))];
        assert_eq!(first_violation(&mut LockChecker::default(), &events), None);
    }

    #[test]
    fn a_write_into_the_lock_of_another_client_is_detected() {
        let written = ended(2, 11, WriteOutcome::Acknowledged);
        let events =
            [(2, locked(1, 1)), (4, invoked(2, 11)), (5, written.clone()), (9, answered(1, 8))];
        assert!(first_violation(&mut LockChecker::default(), &events).is_some());
        let events = [(1, invoked(2, 11)), (2, locked(1, 1)), (5, written), (9, answered(1, 8))];
        assert_eq!(
            first_violation(&mut LockChecker::default(), &events),
            None,
            "it may have been the first"
        );
    }
}
