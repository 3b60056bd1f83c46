//! A lease break ends when its client acknowledges it, with the lease, or when its time is over. That time
//! begins when the break was sent to the client, and stands still while a persistent open waits for its client.
//! Otherwise a client could come back to a smaller lease than it knows of, and continue with cached data.

use std::collections::BTreeMap;

use holdfast_cluster::command::LeaseName;

use super::Checker;
use crate::event::{At, BreakEnd, ClientEvent, Event};

#[derive(Default)]
pub struct Breaks {
    /// The last break of each lease whose acknowledgement the server accepted.
    answered: BTreeMap<LeaseName, u16>,
    /// The last break of each lease that timed out.
    timed_out: BTreeMap<LeaseName, u16>,
}

impl Breaks {
    /// A break cannot both time out and be acknowledged: a client whose acknowledgement was accepted keeps the
    /// rest of its lease.
    fn compare(&self, key: LeaseName, epoch: u16) -> Result<(), String> {
        let is_in = |ends: &BTreeMap<LeaseName, u16>| ends.get(&key) == Some(&epoch);
        match is_in(&self.answered) && is_in(&self.timed_out) {
            true => Err(format!(
                "the break of {key:?} to epoch {epoch} timed out, and its acknowledgement was taken"
            )),
            false => Ok(()),
        }
    }
}

impl Checker for Breaks {
    fn name(&self) -> &'static str {
        "breaks"
    }

    fn observe(&mut self, _at: At, event: &Event) -> Result<(), String> {
        if let Event::Client { event: ClientEvent::BreakEnded { key, epoch }, .. } = event {
            self.answered.insert((*key).into(), *epoch);
            return self.compare((*key).into(), *epoch);
        }
        if let Event::Client { event: ClientEvent::LeaseSeen { key, epoch, .. }, .. } = event {
            // The key of a lease that has ended may be used again. The epochs then begin anew.
            let name = LeaseName::Key(*key);
            if self.timed_out.get(&name).max(self.answered.get(&name)) > Some(epoch) {
                self.timed_out.remove(&name);
                self.answered.remove(&name);
            }
            return Ok(());
        }
        let Event::BreakEnded { key, epoch, persistent, how } = event else { return Ok(()) };
        match how {
            BreakEnd::Acknowledged | BreakEnd::Withdrawn => Ok(()),
            BreakEnd::InTime { away: true, .. } if *persistent => {
                Err(format!("the break of {key:?} timed out while its client was away"))
            }
            BreakEnd::InTime { told, enough, .. } if told.is_none_or(|told| told < *enough) => {
                Err(format!("the break of {key:?} timed out {told:?} after its client was told"))
            }
            BreakEnd::InTime { .. } => {
                self.timed_out.insert(*key, *epoch);
                self.compare(*key, *epoch)
            }
            BreakEnd::Otherwise if *persistent => {
                Err(format!("the break of {key:?} ended without its client"))
            }
            BreakEnd::Otherwise => Ok(()),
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
        let verdict = |persistent, how| {
            let key = LeaseName::Key(Guid([1; 16]));
            let event = Event::BreakEnded { key, epoch: 2, persistent, how };
            judge(&mut Breaks::default(), &[(1, event)])
        };
        let in_time = |told: Option<u64>, away| BreakEnd::InTime {
            told: told.map(ms),
            enough: ms(500),
            away,
        };
        assert!(verdict(true, BreakEnd::Acknowledged).is_ok());
        assert!(verdict(true, BreakEnd::Otherwise).is_err());
        assert!(verdict(false, BreakEnd::Otherwise).is_ok(), "nothing was promised");
        assert!(verdict(true, in_time(Some(500), false)).is_ok());
        assert!(verdict(true, in_time(Some(900), true)).is_err());
        assert!(verdict(true, in_time(Some(400), false)).is_err());
        assert!(verdict(true, in_time(None, false)).is_err());
    }

    #[test]
    fn a_break_that_times_out_despite_its_acknowledgement_is_detected() {
        let key = Guid([1; 16]);
        let how = BreakEnd::InTime { told: Some(ms(900)), enough: ms(500), away: false };
        let timed_out = Event::BreakEnded { key: key.into(), epoch: 2, persistent: true, how };
        let answered = |epoch| client(1, ClientEvent::BreakEnded { key, epoch });
        let judged = |events: &[(u64, Event)]| judge(&mut Breaks::default(), events);
        assert!(judged(&[(1, answered(1)), (2, timed_out.clone())]).is_ok(), "another break");
        assert!(judged(&[(1, answered(2)), (2, timed_out.clone())]).is_err());
        assert!(judged(&[(1, timed_out.clone()), (2, answered(2))]).is_err());
        let seen = |epoch| client(1, ClientEvent::LeaseSeen { key, state: LeaseState::RH, epoch });
        let again = |epoch| judged(&[(1, timed_out.clone()), (2, seen(epoch)), (3, answered(2))]);
        assert!(again(1).is_ok(), "a new lease has the key");
        assert!(again(2).is_err());
        let reversed =
            |epoch| judged(&[(1, answered(2)), (2, seen(epoch)), (3, timed_out.clone())]);
        assert!(reversed(1).is_ok());
        assert!(reversed(2).is_err());
    }
}
