//! A node submits a command again if it does not know whether the first attempt got into the log. What was refused
//! once is not carried out by such a repeat: the client has already received the refusal.

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

pub struct ResubmissionChecker;

impl Checker for ResubmissionChecker {
    fn name(&self) -> &'static str {
        "submits"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::AppliedAfterRefusal { index, command } => Err(PropertyViolation(format!(
                "entry {index} carries out {command}, which had been refused before"
            ))),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    #[test]
    fn a_refused_command_that_is_carried_out_later_is_detected() {
        let event = SimEvent::AppliedAfterRefusal { index: 7, command: "Lock".to_owned() };
        assert!(check_events(&mut ResubmissionChecker, &[(1, event)]).is_err());
    }
}
