//! A lease break ends when its client acknowledges it, with the lease, or when its time is over. That time
//! begins when the break was sent to the client, and stands still while a persistent open waits for its client.
//! Otherwise a client could come back to a smaller lease than it knows of, and continue with cached data.

use std::collections::BTreeMap;

use holdfast_cluster::command::LeaseName;

use super::Checker;
use crate::event::{BreakOutcome, ClientEvent, SimEvent, SimTime};

#[derive(Default)]
pub struct BreakTimeoutChecker {
    /// The last break of each lease whose acknowledgement the server accepted.
    acknowledged: BTreeMap<LeaseName, u16>,
    /// The last break of each lease that timed out.
    timed_out: BTreeMap<LeaseName, u16>,
}

impl BreakTimeoutChecker {
    /// A break cannot both time out and be acknowledged: a client whose acknowledgement was accepted keeps the
    /// rest of its lease.
    fn check_single_outcome(&self, key: LeaseName, epoch: u16) -> Result<(), String> {
        let is_in = |ends: &BTreeMap<LeaseName, u16>| ends.get(&key) == Some(&epoch);
        match is_in(&self.acknowledged) && is_in(&self.timed_out) {
            true => Err(format!(
                "the break of {key:?} to epoch {epoch} timed out, and its acknowledgement was taken"
            )),
            false => Ok(()),
        }
    }
}

impl Checker for BreakTimeoutChecker {
    fn name(&self) -> &'static str {
        "breaks"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> Result<(), String> {
        if let SimEvent::Client { event: ClientEvent::BreakEnded { key, epoch }, .. } = event {
            self.acknowledged.insert((*key).into(), *epoch);
            return self.check_single_outcome((*key).into(), *epoch);
        }
        if let SimEvent::Client { event: ClientEvent::LeaseSeen { key, epoch, .. }, .. } = event {
            // The key of a lease that has ended may be used again. The epochs then begin anew.
            let name = LeaseName::Key(*key);
            if self.timed_out.get(&name).max(self.acknowledged.get(&name)) > Some(epoch) {
                self.timed_out.remove(&name);
                self.acknowledged.remove(&name);
            }
            return Ok(());
        }
        let SimEvent::BreakEnded { key, epoch, persistent, how } = event else { return Ok(()) };
        match how {
            BreakOutcome::Acknowledged | BreakOutcome::Withdrawn => Ok(()),
            BreakOutcome::InTime { away: true, .. } if *persistent => {
                Err(format!("the break of {key:?} timed out while its client was away"))
            }
            BreakOutcome::InTime { told, enough, .. } if told.is_none_or(|told| told < *enough) => {
                Err(format!("the break of {key:?} timed out {told:?} after its client was told"))
            }
            BreakOutcome::InTime { .. } => {
                self.timed_out.insert(*key, *epoch);
                self.check_single_outcome(*key, *epoch)
            }
            BreakOutcome::Otherwise if *persistent => {
                Err(format!("the break of {key:?} ended without its client"))
            }
            BreakOutcome::Otherwise => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::{Guid, LeaseState};

    use super::super::testing::*;
    use super::*;

    #[test]
    fn breaks_that_end_too_early_without_an_acknowledgement_are_detected() {
        let run = |persistent, how| {
            let key = LeaseName::Key(Guid([1; 16]));
            let event = SimEvent::BreakEnded { key, epoch: 2, persistent, how };
            check_events(&mut BreakTimeoutChecker::default(), &[(1, event)])
        };
        let in_time = |told: Option<u64>, away| BreakOutcome::InTime {
            told: told.map(ms),
            enough: ms(500),
            away,
        };
        assert!(run(true, BreakOutcome::Acknowledged).is_ok());
        assert!(run(true, BreakOutcome::Otherwise).is_err());
        assert!(run(false, BreakOutcome::Otherwise).is_ok(), "nothing was promised");
        assert!(run(true, in_time(Some(500), false)).is_ok());
        assert!(run(true, in_time(Some(900), true)).is_err());
        assert!(run(true, in_time(Some(400), false)).is_err());
        assert!(run(true, in_time(None, false)).is_err());
    }

    #[test]
    fn a_break_that_times_out_despite_its_acknowledgement_is_detected() {
        let key = Guid([1; 16]);
        let how = BreakOutcome::InTime { told: Some(ms(900)), enough: ms(500), away: false };
        let timed_out = SimEvent::BreakEnded { key: key.into(), epoch: 2, persistent: true, how };
        let acknowledged = |epoch| client(1, ClientEvent::BreakEnded { key, epoch });
        let run =
            |events: &[(u64, SimEvent)]| check_events(&mut BreakTimeoutChecker::default(), events);
        assert!(run(&[(1, acknowledged(1)), (2, timed_out.clone())]).is_ok(), "another break");
        assert!(run(&[(1, acknowledged(2)), (2, timed_out.clone())]).is_err());
        assert!(run(&[(1, timed_out.clone()), (2, acknowledged(2))]).is_err());
        let seen = |epoch| client(1, ClientEvent::LeaseSeen { key, state: LeaseState::RH, epoch });
        let again = |epoch| run(&[(1, timed_out.clone()), (2, seen(epoch)), (3, acknowledged(2))]);
        assert!(again(1).is_ok(), "a new lease has the key");
        assert!(again(2).is_err());
        let reversed =
            |epoch| run(&[(1, acknowledged(2)), (2, seen(epoch)), (3, timed_out.clone())]);
        assert!(reversed(1).is_ok());
        assert!(reversed(2).is_err());
    }
}
