//! Each block is a register. A read returns one whole write, and never one that an acknowledged write had
//! replaced before the read began. Therefore acknowledged writes survive all faults, and writes of dead nodes
//! never come back. Data cached under a READ lease is never older than another client's acknowledged write
//! whose lease break has been processed.
//!
//! A write that was not acknowledged may take effect, also more than once, until it is settled: its client
//! sends it again. If the repetition is refused because another client has locked the block, half of the write
//! may stay there until the next one. Power cuts tear unsynced writes.

use std::collections::BTreeMap;

use super::super::history::{
    ClientEvent, ClientId, FileBlock, RoundTime, TornContents, WriteOutcome, WriteStamp,
};
use super::{HistoryChecker, Violation, ViolationKind};

struct BlockWrite {
    stamp: WriteStamp,
    invoked: RoundTime,
    acknowledged: Option<RoundTime>,
    /// Time by which the write has taken effect or never will.
    settled: Option<RoundTime>,
    refused: bool,
}

#[derive(Default)]
pub struct RegisterChecker(BTreeMap<FileBlock, Vec<BlockWrite>>);

/// Describes a read whose data no order of the writes explains.
struct ImpossibleRead(String);

impl RegisterChecker {
    fn on_write_ended(
        &mut self,
        at: RoundTime,
        block: &FileBlock,
        stamp: WriteStamp,
        end: WriteOutcome,
    ) {
        let writes = self.0.entry(block.clone()).or_default();
        let Some(write) = writes.iter_mut().find(|write| write.stamp == stamp) else { return };
        match end {
            WriteOutcome::Acknowledged => write.acknowledged = Some(at),
            WriteOutcome::Refused => write.refused = true,
            WriteOutcome::Settled => {}
        }
        write.settled = Some(at);
    }

    fn check_read(
        &mut self,
        block: &FileBlock,
        stamp: WriteStamp,
        invoked: RoundTime,
    ) -> Result<(), ImpossibleRead> {
        let writes = self.0.entry(block.clone()).or_default();
        // Time at which the value that was read was in place at the latest.
        let in_place = if stamp == WriteStamp(0) {
            RoundTime::ZERO
        } else {
            let Some(write) = writes.iter().find(|write| write.stamp == stamp) else {
                return Err(ImpossibleRead(format!(
                    "{block:?} held {stamp:?}, which nobody wrote"
                )));
            };
            if write.refused {
                return Err(ImpossibleRead(format!(
                    "{block:?} held {stamp:?}, a write that was refused"
                )));
            }
            // A write that was read is not yet settled: until it is answered, its client may send it again.
            let Some(settled) = write.settled else { return Ok(()) };
            settled
        };
        let newer = writes.iter().find(|write| {
            write.invoked > in_place && write.acknowledged.is_some_and(|acked| acked < invoked)
        });
        match newer {
            Some(newer) => Err(ImpossibleRead(format!(
                "{block:?} held {stamp:?}, in place at {in_place:?}, although {:?} was sent at \
                 {:?} and acknowledged at {:?}, before the read of {invoked:?}",
                newer.stamp,
                newer.invoked,
                newer.acknowledged.unwrap_or_default()
            ))),
            None => Ok(()),
        }
    }

    /// Checks a block that does not hold one whole write. A read may find such a block during a write, and
    /// after a write that was never acknowledged. Every stamp in it must be one that the block may hold.
    fn check_torn_block(
        &mut self,
        at: RoundTime,
        block: &FileBlock,
        invoked: RoundTime,
        torn: &TornContents,
    ) -> Result<(), ImpossibleRead> {
        let what = &torn.what;
        for stamp in &torn.stamps {
            self.check_read(block, *stamp, invoked).map_err(|ImpossibleRead(reason)| {
                ImpossibleRead(format!("{reason}; it held {what}"))
            })?;
        }
        let writes = self.0.get(block).map_or(&[][..], |writes| &writes[..]);
        let may_tear = |write: &BlockWrite| {
            let is_in_flight = write.settled.is_none_or(|settled| settled >= invoked);
            let is_unacknowledged =
                write.acknowledged.is_none() && torn.stamps.contains(&write.stamp);
            write.invoked <= at && (is_in_flight || is_unacknowledged)
        };
        match writes.iter().any(may_tear) {
            true => Ok(()),
            false => {
                Err(ImpossibleRead(format!("{block:?}, which nobody was writing, held {what}")))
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
                self.0.entry(block.clone()).or_default().push(BlockWrite {
                    stamp: *stamp,
                    invoked: at,
                    acknowledged: None,
                    settled: None,
                    refused: false,
                });
                return None;
            }
            ClientEvent::WriteEnded { block, stamp, end, .. } => {
                self.on_write_ended(at, block, *stamp, *end);
                return None;
            }
            ClientEvent::ReadReturned { block, stamp, invoked, cached } => {
                let kind =
                    if *cached { ViolationKind::StaleCache } else { ViolationKind::LostWrite };
                (kind, self.check_read(block, *stamp, *invoked))
            }
            ClientEvent::TornBlock { block, invoked, torn } => {
                (ViolationKind::TornWrite, self.check_torn_block(at, block, *invoked, torn))
            }
            _ => return None,
        };
        let ImpossibleRead(reason) = result.err()?;
        Some(Violation::new(kind, format!("at {at:?} client {}: {reason}", client.0)))
    }
}

#[cfg(test)]
mod tests {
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
    fn an_unanswered_write_may_take_effect_until_it_is_settled() {
        let acknowledged =
            |at| [(at, invoked(2, 12)), (at + 1, ended(2, 12, WriteOutcome::Acknowledged))];
        let mut checker = RegisterChecker::default();
        assert_eq!(first_violation(&mut checker, &[(1, invoked(1, 11))]), None);
        assert_eq!(first_violation(&mut checker, &acknowledged(2)), None);
        assert_eq!(first_violation(&mut checker, &[(5, read(11, 4))]), None);
        let mut checker = RegisterChecker::default();
        let settled = [(1, invoked(1, 11)), (2, ended(1, 11, WriteOutcome::Settled))];
        assert_eq!(first_violation(&mut checker, &settled), None);
        assert_eq!(first_violation(&mut checker, &acknowledged(3)), None);
        assert!(first_violation(&mut checker, &[(6, read(11, 5))]).is_some());
    }

    #[test]
    fn values_that_were_never_written_are_detected() {
        assert!(first_violation(&mut RegisterChecker::default(), &[(1, read(9, 0))]).is_some());
        let refused =
            [(1, invoked(1, 11)), (2, ended(1, 11, WriteOutcome::Refused)), (4, read(11, 3))];
        assert!(first_violation(&mut RegisterChecker::default(), &refused).is_some());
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
