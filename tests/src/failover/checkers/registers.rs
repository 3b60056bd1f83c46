//! Each block is a register, as [`BlockRegisters`] defines it, and a read returns one whole write.
//!
//! Power cuts tear unsynced writes, which their clients send again. If the repetition is refused because another client
//! has locked the block, half of the write may stay there until the next one.

use holdfast_model::invariants::{BlockRegisters, BlockWrite, InvariantViolation};

use super::super::history::{
    ClientEvent, ClientId, FileBlock, RoundTime, TornContents, WriteStamp,
};
use super::{HistoryChecker, Violation, ViolationKind};

#[derive(Default)]
pub struct RegisterChecker(BlockRegisters<FileBlock, WriteStamp>);

impl RegisterChecker {
    /// Checks a block that does not hold one whole write. A read may find such a block during a write, and
    /// after a write that was never acknowledged. Every stamp in it must be one that the block may hold.
    fn check_torn_block(
        &self,
        at: RoundTime,
        block: &FileBlock,
        invoked: RoundTime,
        torn: &TornContents,
    ) -> Result<(), InvariantViolation> {
        let what = &torn.what;
        for stamp in &torn.stamps {
            self.0.check_read(block, *stamp, invoked).map_err(|InvariantViolation(reason)| {
                InvariantViolation(format!("{reason}; it held {what}"))
            })?;
        }
        let may_tear = |write: &BlockWrite<WriteStamp>| {
            let is_in_flight = write.settled_at.is_none_or(|settled| settled >= invoked);
            let is_unacknowledged =
                write.acknowledged_at.is_none() && torn.stamps.contains(&write.stamp);
            write.invoked_at <= at && (is_in_flight || is_unacknowledged)
        };
        match self.0.writes(block).iter().any(may_tear) {
            true => Ok(()),
            false => {
                Err(InvariantViolation(format!("{block:?}, which nobody was writing, held {what}")))
            }
        }
    }
}

impl HistoryChecker for RegisterChecker {
    fn observe(
        &mut self,
        at: RoundTime,
        client: ClientId,
        event: &ClientEvent,
    ) -> Option<Violation> {
        let (kind, result) = match event {
            ClientEvent::WriteInvoked { block, stamp, .. } => {
                self.0.begin_write(at, block, *stamp);
                return None;
            }
            ClientEvent::WriteEnded { block, stamp, end, .. } => {
                self.0.end_write(at, block, *stamp, *end);
                return None;
            }
            ClientEvent::ReadReturned { block, stamp, invoked, cached } => {
                let kind =
                    if *cached { ViolationKind::StaleCache } else { ViolationKind::LostWrite };
                (kind, self.0.check_read(block, *stamp, *invoked))
            }
            ClientEvent::TornBlock { block, invoked, torn } => {
                (ViolationKind::TornWrite, self.check_torn_block(at, block, *invoked, torn))
            }
            _ => return None,
        };
        let InvariantViolation(reason) = result.err()?;
        Some(Violation::new(kind, format!("at {at:?} client {}: {reason}", client.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::history::WriteOutcome;
    use super::super::testing::*;
    use super::*;

    fn torn(invoked: u64, stamps: &[u64]) -> ClientEvent {
        let stamps = stamps.iter().copied().map(WriteStamp).collect();
        let torn = TornContents { stamps, what: "several writes".to_owned() };
        ClientEvent::TornBlock { block: block(0), invoked: ms(invoked), torn }
    }

    #[test]
    fn a_lost_write_is_detected() {
        let mut checker = RegisterChecker::default();
        let events = [(1, invoked(1, 11)), (2, ended(1, 11, WriteOutcome::Acknowledged))];
        assert_eq!(first_violation(&mut checker, &events), None);
        assert_eq!(
            first_violation(&mut checker, &[(4, read(11, 3)), (5, read(0, 1))]),
            None,
            "concurrent"
        );
        let lost = first_violation(&mut checker, &[(5, read(0, 3))]).expect("seen");
        assert_eq!(lost.kind, ViolationKind::LostWrite);
    }

    #[test]
    fn a_torn_block_is_an_error_only_without_a_running_write() {
        let mut checker = RegisterChecker::default();
        assert_eq!(
            first_violation(&mut checker, &[(1, invoked(1, 11)), (4, torn(3, &[0, 11]))]),
            None
        );
        let later = [(5, ended(1, 11, WriteOutcome::Acknowledged)), (8, torn(7, &[0, 11]))];
        let found = first_violation(&mut checker, &later).expect("seen");
        assert_eq!(found.kind, ViolationKind::TornWrite);
    }

    #[test]
    fn an_unacknowledged_write_may_stay_torn_until_the_next_write() {
        let mut checker = RegisterChecker::default();
        let before = [(1, invoked(1, 11)), (2, ended(1, 11, WriteOutcome::Acknowledged))];
        let unanswered = [(3, invoked(2, 12)), (4, ended(2, 12, WriteOutcome::Settled))];
        assert_eq!(first_violation(&mut checker, &before), None);
        assert_eq!(first_violation(&mut checker, &unanswered), None);
        assert_eq!(first_violation(&mut checker, &[(6, torn(5, &[11, 12]))]), None);
        // No acknowledged write may be missing.
        assert!(first_violation(&mut checker, &[(6, torn(5, &[0, 12]))]).is_some());
        // A write that was replaced may not come back.
        let next = [(7, invoked(1, 13)), (8, ended(1, 13, WriteOutcome::Acknowledged))];
        assert_eq!(first_violation(&mut checker, &next), None);
        assert!(first_violation(&mut checker, &[(10, torn(9, &[12, 13]))]).is_some());
    }
}
