//! A lease break ends when its client acknowledges it, when the lease ends, or when the break times out. The timeout
//! starts when the break is sent to the client, and is suspended while a persistent open is disconnected. Otherwise
//! a client could reconnect to a weaker lease than it knows of, and keep using cached data.

use std::collections::BTreeMap;

use holdfast_cluster::command::LeaseName;

use super::{CheckResult, Checker, PropertyViolation};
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
    fn check_single_outcome(&self, key: LeaseName, epoch: u16) -> CheckResult {
        let is_in = |ends: &BTreeMap<LeaseName, u16>| ends.get(&key) == Some(&epoch);
        match is_in(&self.acknowledged) && is_in(&self.timed_out) {
            true => Err(PropertyViolation(format!(
                "the break of {key:?} to epoch {epoch} timed out, and its acknowledgement was taken"
            ))),
            false => Ok(()),
        }
    }
}

impl Checker for BreakTimeoutChecker {
    fn name(&self) -> &'static str {
        "breaks"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        if let SimEvent::Client {
            event: ClientEvent::AcknowledgementAccepted { key, epoch }, ..
        } = event
        {
            self.acknowledged.insert((*key).into(), *epoch);
            return self.check_single_outcome((*key).into(), *epoch);
        }
        if let SimEvent::Client { event: ClientEvent::LeaseGranted { key, epoch, .. }, .. } = event
        {
            // The key of a lease that has ended may be used again. The epochs then begin anew.
            let name = LeaseName::Key(*key);
            if self.timed_out.get(&name).max(self.acknowledged.get(&name)) > Some(epoch) {
                self.timed_out.remove(&name);
                self.acknowledged.remove(&name);
            }
            return Ok(());
        }
        let SimEvent::BreakEnded { key, epoch, persistent, outcome } = event else { return Ok(()) };
        match outcome {
            BreakOutcome::Acknowledged | BreakOutcome::Withdrawn => Ok(()),
            BreakOutcome::TimedOut { was_disconnected: true, .. } if *persistent => {
                Err(PropertyViolation(format!(
                    "the break of {key:?} timed out while its client was away"
                )))
            }
            BreakOutcome::TimedOut { since_notified, timeout, .. }
                if since_notified.is_none_or(|since_notified| since_notified < *timeout) =>
            {
                Err(PropertyViolation(format!(
                    "the break of {key:?} timed out {since_notified:?} after its client was notified"
                )))
            }
            BreakOutcome::TimedOut { .. } => {
                self.timed_out.insert(*key, *epoch);
                self.check_single_outcome(*key, *epoch)
            }
            BreakOutcome::Other if *persistent => {
                Err(PropertyViolation(format!("the break of {key:?} ended without its client")))
            }
            BreakOutcome::Other => Ok(()),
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
        let run = |persistent, outcome| {
            let key = LeaseName::Key(Guid([1; 16]));
            let event = SimEvent::BreakEnded { key, epoch: 2, persistent, outcome };
            check_events(&mut BreakTimeoutChecker::default(), &[(1, event)])
        };
        let timed_out_after =
            |since_notified: Option<u64>, was_disconnected| BreakOutcome::TimedOut {
                since_notified: since_notified.map(ms),
                timeout: ms(500),
                was_disconnected,
            };
        assert!(run(true, BreakOutcome::Acknowledged).is_ok());
        assert!(run(true, BreakOutcome::Other).is_err());
        assert!(run(false, BreakOutcome::Other).is_ok(), "nothing was promised");
        assert!(run(true, timed_out_after(Some(500), false)).is_ok());
        assert!(run(true, timed_out_after(Some(900), true)).is_err());
        assert!(run(true, timed_out_after(Some(400), false)).is_err());
        assert!(run(true, timed_out_after(None, false)).is_err());
    }

    #[test]
    fn a_break_that_times_out_despite_its_acknowledgement_is_detected() {
        let key = Guid([1; 16]);
        let outcome = BreakOutcome::TimedOut {
            since_notified: Some(ms(900)),
            timeout: ms(500),
            was_disconnected: false,
        };
        let timed_out =
            SimEvent::BreakEnded { key: key.into(), epoch: 2, persistent: true, outcome };
        let acknowledged = |epoch| client(1, ClientEvent::AcknowledgementAccepted { key, epoch });
        let run =
            |events: &[(u64, SimEvent)]| check_events(&mut BreakTimeoutChecker::default(), events);
        assert!(run(&[(1, acknowledged(1)), (2, timed_out.clone())]).is_ok(), "another break");
        assert!(run(&[(1, acknowledged(2)), (2, timed_out.clone())]).is_err());
        assert!(run(&[(1, timed_out.clone()), (2, acknowledged(2))]).is_err());
        let seen =
            |epoch| client(1, ClientEvent::LeaseGranted { key, state: LeaseState::RH, epoch });
        let again = |epoch| run(&[(1, timed_out.clone()), (2, seen(epoch)), (3, acknowledged(2))]);
        assert!(again(1).is_ok(), "a new lease has the key");
        assert!(again(2).is_err());
        let reversed =
            |epoch| run(&[(1, acknowledged(2)), (2, seen(epoch)), (3, timed_out.clone())]);
        assert!(reversed(1).is_ok());
        assert!(reversed(2).is_err());
    }
}
