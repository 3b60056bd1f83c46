//! A node sends no successful response about an open after its node lease has ended, or once it knows that it
//! was fenced: the data in it may be stale.

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

pub struct ResponseLeaseChecker;

impl Checker for ResponseLeaseChecker {
    fn name(&self) -> &'static str {
        "reply discipline"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::ResponseSent { incarnation, lease_held, fenced, was_frozen: false }
                if !*lease_held || *fenced =>
            {
                let reason = if *fenced { "knows that it is fenced" } else { "has no node lease" };
                Err(PropertyViolation(format!(
                    "{incarnation:?} responded with success although it {reason}"
                )))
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
    fn responses_without_a_node_lease_are_detected() {
        let replied = |lease_held, fenced| SimEvent::ResponseSent {
            incarnation: node_incarnation(1, 1),
            lease_held,
            fenced,
            was_frozen: false,
        };
        assert!(check_events(&mut ResponseLeaseChecker, &[(1, replied(true, false))]).is_ok());
        assert!(check_events(&mut ResponseLeaseChecker, &[(1, replied(false, false))]).is_err());
        assert!(check_events(&mut ResponseLeaseChecker, &[(1, replied(true, true))]).is_err());
    }
}
