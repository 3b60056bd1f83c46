//! Each block is a register. A read returns some write, and never one that an acknowledged write had replaced
//! before the read began. Therefore acknowledged writes survive all faults, and writes of dead nodes never come
//! back. Data cached under a READ lease is never older than another client's acknowledged write whose lease
//! break has been processed.
//!
//! A write that was not acknowledged may take effect, also more than once, until it is settled.

use std::collections::BTreeMap;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{
    BlockAddress, ClientEvent, ClientWriteOutcome, OperationId, SimEvent, SimTime, Stamp,
};

struct WriteRecord {
    stamp: Stamp,
    invoked_at: SimTime,
    acknowledged_at: Option<SimTime>,
    /// Time by which the write has taken effect or never will.
    settled_at: Option<SimTime>,
    refused: bool,
}

#[derive(Default)]
pub struct RegisterChecker {
    writes: BTreeMap<BlockAddress, Vec<WriteRecord>>,
    pending_writes: BTreeMap<OperationId, (BlockAddress, Stamp)>,
}

impl RegisterChecker {
    fn on_write_ended(&mut self, op: OperationId, at: SimTime, end: ClientWriteOutcome) {
        let Some((block, stamp)) = self.pending_writes.remove(&op) else { return };
        let writes = self.writes.entry(block).or_default();
        let Some(write) = writes.iter_mut().find(|write| write.stamp == stamp) else { return };
        match end {
            ClientWriteOutcome::Acknowledged => write.acknowledged_at = Some(at),
            ClientWriteOutcome::Refused => write.refused = true,
            ClientWriteOutcome::Settled => {}
        }
        write.settled_at = Some(write.settled_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn check_read(&mut self, block: &BlockAddress, stamp: Stamp, invoked: SimTime) -> CheckResult {
        let writes = self.writes.entry(block.clone()).or_default();
        // Time at which the value that was read was in place at the latest.
        let effective_by = if stamp == Stamp(0) {
            Some(SimTime::ZERO)
        } else {
            let Some(write) = writes.iter().find(|write| write.stamp == stamp) else {
                return Err(PropertyViolation(format!(
                    "{block:?} held {stamp:?}, which nobody wrote"
                )));
            };
            if write.refused {
                return Err(PropertyViolation(format!(
                    "{block:?} held {stamp:?}, a write that was refused"
                )));
            }
            // A write that was read is not yet settled: until it is answered, its client may send it again.
            write.settled_at
        };
        let Some(effective_by) = effective_by else { return Ok(()) };
        let newer = writes.iter().find(|write| {
            write.invoked_at > effective_by
                && write.acknowledged_at.is_some_and(|acked| acked < invoked)
        });
        match newer {
            Some(newer) => Err(PropertyViolation(format!(
                "{block:?} held {stamp:?}, in place at {effective_by:?}, although {:?} was sent at {:?} \
                 and acknowledged at {:?}, before the read of {invoked:?}",
                newer.stamp,
                newer.invoked_at,
                newer.acknowledged_at.unwrap_or_default()
            ))),
            None => Ok(()),
        }
    }
}

impl Checker for RegisterChecker {
    fn name(&self) -> &'static str {
        "registers"
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        let SimEvent::Client { event, .. } = event else { return Ok(()) };
        match event {
            ClientEvent::WriteInvoked { op, block, stamp, .. } => {
                self.pending_writes.insert(*op, (block.clone(), *stamp));
                self.writes.entry(block.clone()).or_default().push(WriteRecord {
                    stamp: *stamp,
                    invoked_at: at,
                    acknowledged_at: None,
                    settled_at: None,
                    refused: false,
                });
                Ok(())
            }
            ClientEvent::WriteEnded { op, end } => {
                self.on_write_ended(*op, at, *end);
                Ok(())
            }
            ClientEvent::ReadReturned { block, stamp, invoked, .. } => {
                self.check_read(block, *stamp, *invoked)
            }
            ClientEvent::TornBlock { block } => {
                Err(PropertyViolation(format!("{block:?} held parts of different writes")))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    #[test]
    fn a_lost_write_is_detected() {
        let events =
            [(1, write_invoked(1, 1, 11)), (2, write_ended(1, ClientWriteOutcome::Acknowledged))];
        let mut checker = RegisterChecker::default();
        assert!(check_events(&mut checker, &events).is_ok());
        assert!(check_events(&mut checker, &[(4, read(1, 11, 3))]).is_ok());
        assert!(check_events(&mut checker, &[(5, read(1, 0, 1))]).is_ok(), "concurrent");
        assert!(check_events(&mut checker, &[(5, read(1, 0, 3))]).is_err());
    }

    #[test]
    fn an_unanswered_write_may_take_effect_until_it_is_settled() {
        let mut checker = RegisterChecker::default();
        let events = [
            (1, write_invoked(1, 1, 11)),
            (2, write_invoked(2, 1, 12)),
            (3, write_ended(2, ClientWriteOutcome::Acknowledged)),
            (5, read(2, 11, 4)),
        ];
        assert!(check_events(&mut checker, &events).is_ok());
        let mut checker = RegisterChecker::default();
        let events = [
            (1, write_invoked(1, 1, 11)),
            (2, write_ended(1, ClientWriteOutcome::Settled)),
            (3, write_invoked(2, 1, 12)),
            (4, write_ended(2, ClientWriteOutcome::Acknowledged)),
            (6, read(2, 11, 5)),
        ];
        assert!(check_events(&mut checker, &events).is_err());
    }

    #[test]
    fn values_that_were_never_written_are_detected() {
        assert!(check_events(&mut RegisterChecker::default(), &[(1, read(1, 9, 0))]).is_err());
        let mut checker = RegisterChecker::default();
        let events = [
            (1, write_invoked(1, 1, 11)),
            (2, write_ended(1, ClientWriteOutcome::Refused)),
            (4, read(2, 11, 3)),
        ];
        assert!(check_events(&mut checker, &events).is_err());
    }
}
