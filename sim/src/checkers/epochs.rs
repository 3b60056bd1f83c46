//! The epoch of a lease never decreases, on any node: clients ignore older epochs than they know. One step back
//! is allowed. Until a break is acknowledged, the response to a reconnect has the state before it, and the
//! notification is sent again.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::LeaseName;
use holdfast_proto::types::LeaseKey;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, SimEvent, SimTime};

#[derive(Default)]
pub struct LeaseEpochChecker {
    /// The highest epoch of each lease, and whether a break notification had it.
    highest_epochs: BTreeMap<LeaseKey, (u16, bool)>,
    /// Leases that a response has granted. Of others, the client has only received breaks.
    granted: BTreeSet<LeaseKey>,
}

impl LeaseEpochChecker {
    /// An open may expire before its client's repeated CREATE has reached the log. That CREATE then gets a new lease.
    fn forget_ungranted(&mut self, gone: &[LeaseName]) {
        self.highest_epochs
            .retain(|key, _| self.granted.contains(key) || !gone.contains(&(*key).into()));
    }
}

impl Checker for LeaseEpochChecker {
    fn name(&self) -> &'static str {
        "epochs"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        if let SimEvent::LeasesGone { keys } = event {
            self.forget_ungranted(keys);
        }
        let SimEvent::Client { event, .. } = event else { return Ok(()) };
        let (key, epoch, is_break) = match event {
            ClientEvent::LeaseGranted { key, epoch, .. } => {
                self.granted.insert(*key);
                (key, *epoch, false)
            }
            ClientEvent::BreakReceived { key, epoch, .. } => (key, *epoch, true),
            ClientEvent::LeaseGone { key } => {
                self.highest_epochs.remove(key);
                self.granted.remove(key);
                return Ok(());
            }
            _ => return Ok(()),
        };
        let (highest, highest_is_from_break) =
            *self.highest_epochs.entry(*key).or_insert((epoch, is_break));
        if !is_break && highest_is_from_break && epoch + 1 == highest {
            return Ok(());
        }
        if epoch < highest {
            return Err(PropertyViolation(format!(
                "the lease {key} is sent with epoch {epoch} after {highest}"
            )));
        }
        self.highest_epochs.insert(*key, (epoch, is_break));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;
    use holdfast_proto::types::{Guid, LeaseState};

    #[test]
    fn an_epoch_that_goes_back_is_detected() {
        let seen = |epoch| {
            let key = Guid([1; 16]);
            let state = LeaseState::RH;
            client(1, ClientEvent::LeaseGranted { key, state, epoch })
        };
        assert!(
            check_events(&mut LeaseEpochChecker::default(), &[(1, seen(2)), (2, seen(3))]).is_ok()
        );
        assert!(
            check_events(&mut LeaseEpochChecker::default(), &[(1, seen(3)), (2, seen(2))]).is_err()
        );
        let broken = |epoch| {
            let key = Guid([1; 16]);
            let from = LeaseState::RH;
            let to = LeaseState::NONE;
            client(1, ClientEvent::BreakReceived { key, from, to, epoch })
        };
        let events = [(1, seen(2)), (2, broken(3)), (3, seen(2)), (4, broken(3)), (5, seen(3))];
        assert!(check_events(&mut LeaseEpochChecker::default(), &events).is_ok());
        assert!(
            check_events(&mut LeaseEpochChecker::default(), &[(1, broken(4)), (2, seen(2))])
                .is_err()
        );
        let gone = || SimEvent::LeasesGone { keys: vec![Guid([1; 16]).into()] };
        let again = |first| {
            check_events(
                &mut LeaseEpochChecker::default(),
                &[(1, first), (2, gone()), (3, seen(1))],
            )
        };
        assert!(again(broken(3)).is_ok());
        assert!(again(seen(3)).is_err());
    }
}
