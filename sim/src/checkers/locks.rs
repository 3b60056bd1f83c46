//! Exclusive byte-range locks hold in the whole cluster: while one is held, no other open gets the range, no write
//! through another open is applied to it, and no other client reads it, not even from its cache.

use std::collections::BTreeMap;

use holdfast_model::invariants::HeldLocks;
use holdfast_proto::types::OpenId;

use super::{CheckResult, Checker};
use crate::event::{
    BlockAddress, ClientEvent, RecordedStorageOp, SimClientId, SimEvent, SimHandleId, SimTime,
};

/// Size of a block in bytes. Locks cover whole blocks.
pub const BLOCK_SIZE: u64 = 512;

#[derive(Default)]
pub struct LockExclusionChecker {
    locks: HeldLocks<BlockAddress, SimHandleId>,
    /// The client's handle and the file for each open id of the server.
    opens: BTreeMap<OpenId, (SimHandleId, String)>,
}

impl LockExclusionChecker {
    fn on_write_applied(&mut self, at: SimTime, open: OpenId, offset: u64, length: u64) {
        let Some((handle, file)) = self.opens.get(&open) else { return };
        let description = format_args!("a write of {handle:?} was applied");
        self.locks.record_access(at, description, |block, lock| {
            let start = u64::from(block.index) * BLOCK_SIZE;
            let overlaps = offset < start + BLOCK_SIZE && offset + length > start;
            block.file == *file && overlaps && lock.handle != *handle
        });
    }

    /// The opens of one client may share a cache, so that only other clients are judged.
    fn on_read(
        &mut self,
        at: SimTime,
        reader: SimClientId,
        block: &BlockAddress,
        invoked: SimTime,
    ) {
        self.locks.record_access(at, format_args!("{reader:?} has read it"), |locked, lock| {
            locked == block && lock.client != u64::from(reader.0) && lock.since < invoked
        });
    }
}

impl Checker for LockExclusionChecker {
    fn name(&self) -> &'static str {
        "locks"
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::StorageApplied {
                issuer,
                op: RecordedStorageOp::Write { offset, length, .. },
                ok: true,
                ..
            } => {
                if let Some((open, _)) = issuer.open {
                    self.on_write_applied(at, open, *offset, *length);
                }
            }
            SimEvent::Client { client, event } => match event {
                ClientEvent::Opened { handle, open, file, .. } => {
                    self.opens.insert(*open, (*handle, file.clone()));
                }
                ClientEvent::Locked { handle, block, invoked } => {
                    self.locks.grant(at, block, client.0.into(), *handle, *invoked);
                }
                ClientEvent::ReadReturned { block, invoked, .. } => {
                    self.on_read(at, *client, block, *invoked);
                }
                ClientEvent::UnlockInvoked { handle, block } => self.locks.unlock(block, *handle),
                ClientEvent::CloseInvoked { handle } | ClientEvent::HandleLost { handle, .. } => {
                    self.locks.unlock_all(*handle);
                }
                ClientEvent::HandleConfirmed { handle, sent } => {
                    self.locks.confirm(*handle, *sent)?;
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

    fn locked(number: u8, handle: u64, invoked: u64) -> SimEvent {
        let handle = SimHandleId(handle);
        let invoked = ms(invoked);
        client(number, ClientEvent::Locked { handle, block: block(0), invoked })
    }

    fn confirmed(handle: u64, sent: u64) -> SimEvent {
        client(1, ClientEvent::HandleConfirmed { handle: SimHandleId(handle), sent: ms(sent) })
    }

    #[test]
    fn two_holders_of_a_lock_are_detected() {
        let events = [(2, locked(1, 1, 1)), (6, locked(2, 2, 5)), (9, confirmed(1, 8))];
        assert!(check_events(&mut LockExclusionChecker::default(), &events).is_err());
        let events = [(2, locked(1, 1, 1)), (6, locked(2, 2, 1)), (9, confirmed(1, 5))];
        assert!(
            check_events(&mut LockExclusionChecker::default(), &events).is_ok(),
            "which came first is unknown"
        );
    }

    #[test]
    fn a_read_of_what_another_client_has_locked_is_detected() {
        let result_of = |holder, invoked| {
            let events =
                [(2, locked(holder, 1, 1)), (5, read(2, 0, invoked)), (9, confirmed(1, 8))];
            check_events(&mut LockExclusionChecker::default(), &events)
        };
        assert!(result_of(1, 3).is_err());
        assert!(result_of(1, 1).is_ok(), "the read may have come before the lock");
        assert!(result_of(2, 3).is_ok(), "the reader has the lock");
    }

    #[test]
    fn a_write_into_the_lock_of_another_client_is_detected() {
        let written = SimEvent::StorageApplied {
            number: 1,
            issuer: issued_by(2, 1, 20, 1),
            op: write_op(100),
            ok: true,
        };
        let events =
            [(1, opened(2, 2, 20, None)), (2, locked(1, 1, 1)), (5, written), (9, confirmed(1, 8))];
        assert!(check_events(&mut LockExclusionChecker::default(), &events).is_err());
    }
}
