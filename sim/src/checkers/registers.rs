//! Each block is a register, as [`BlockRegisters`] defines it, and never holds parts of different writes.

use std::collections::BTreeMap;

use holdfast_model::invariants::BlockRegisters;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{BlockAddress, ClientEvent, OperationId, SimEvent, SimTime, Stamp};

#[derive(Default)]
pub struct RegisterChecker {
    registers: BlockRegisters<BlockAddress, Stamp>,
    pending_writes: BTreeMap<OperationId, (BlockAddress, Stamp)>,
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
                self.registers.begin_write(at, block, *stamp);
                Ok(())
            }
            ClientEvent::WriteEnded { op, end } => {
                if let Some((block, stamp)) = self.pending_writes.remove(op) {
                    self.registers.end_write(at, &block, stamp, *end);
                }
                Ok(())
            }
            ClientEvent::ReadReturned { block, stamp, invoked, .. } => {
                Ok(self.registers.check_read(block, *stamp, *invoked)?)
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
    use crate::event::ClientWriteOutcome;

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
