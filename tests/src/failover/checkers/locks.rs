//! Exclusive byte-range locks hold in the whole cluster: while one is held, no other open gets the range, and
//! no write through another open is acknowledged.

use std::collections::BTreeMap;

use holdfast_model::invariants::{HeldLocks, InvariantViolation};

use super::super::history::{
    ClientEvent, ClientId, FileBlock, HandleId, RoundTime, WriteOutcome, WriteStamp,
};
use super::{HistoryChecker, Violation, ViolationKind};

#[derive(Default)]
pub struct LockChecker {
    locks: HeldLocks<FileBlock, HandleId>,
    /// When each write was first sent.
    writes: BTreeMap<WriteStamp, RoundTime>,
}

impl HistoryChecker for LockChecker {
    fn observe(
        &mut self,
        at: RoundTime,
        client: ClientId,
        event: &ClientEvent,
    ) -> Option<Violation> {
        match event {
            ClientEvent::WriteInvoked { stamp, .. } => {
                self.writes.insert(*stamp, at);
            }
            ClientEvent::WriteEnded { handle, block, stamp, end: WriteOutcome::Acknowledged } => {
                let invoked = *self.writes.get(stamp)?;
                let description = format_args!("a write of {handle:?} was acknowledged");
                self.locks.record_access(at, description, |locked, lock| {
                    locked == block && lock.handle != *handle && lock.since < invoked
                });
            }
            ClientEvent::Locked { handle, block, invoked } => {
                self.locks.grant(at, block, client.0, *handle, *invoked);
            }
            ClientEvent::UnlockInvoked { handle, block } => self.locks.unlock(block, *handle),
            ClientEvent::CloseInvoked { handle } | ClientEvent::Lost { handle, .. } => {
                self.locks.unlock_all(*handle);
            }
            ClientEvent::Answered { handle, sent, .. } => {
                let InvariantViolation(description) = self.locks.confirm(*handle, *sent).err()?;
                return Some(Violation::new(ViolationKind::BrokenLock, description));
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
