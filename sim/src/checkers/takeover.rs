//! An open is taken over only with a proof: it moves to another incarnation only if, according to the log, the first
//! one has released it, has left, or is fenced on the volume.

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

pub struct TakeoverChecker;

impl Checker for TakeoverChecker {
    fn name(&self) -> &'static str {
        "takeover"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::OpenTakenWithoutFence { open, incarnation } => Err(PropertyViolation(
                format!("open {open} was taken from {incarnation:?}, which has not given it up"),
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::OpenId;

    use super::super::testing::*;
    use super::*;

    #[test]
    fn a_takeover_without_a_proof_is_detected() {
        let event = SimEvent::OpenTakenWithoutFence {
            open: OpenId(3),
            incarnation: node_incarnation(1, 1),
        };
        assert!(check_events(&mut TakeoverChecker, &[(1, event)]).is_err());
    }
}
