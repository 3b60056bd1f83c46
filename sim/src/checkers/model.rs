//! To its clients the cluster is one SMB server: the reference model can produce every history that they observe,
//! and each case of the rules has its expected result.

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

pub struct ReferenceModelChecker;

impl Checker for ReferenceModelChecker {
    fn name(&self) -> &'static str {
        "model"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::HistoryViolated { dialogue } => {
                Err(PropertyViolation(format!("no SMB server has this dialogue:\n{dialogue}")))
            }
            SimEvent::RuleViolated { topic, description } => {
                Err(PropertyViolation(format!("a rule of {topic} is violated: {description}")))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::check_events;
    use super::*;

    #[test]
    fn a_violated_rule_is_reported_with_its_topic() {
        let event =
            SimEvent::RuleViolated { topic: "locks".to_owned(), description: "granted".to_owned() };
        let violation = check_events(&mut ReferenceModelChecker, &[(1, event)]).unwrap_err();
        assert!(violation.to_string().ends_with("a rule of locks is violated: granted"));
    }

    #[test]
    fn a_violation_is_reported_with_its_dialogue() {
        assert_eq!(
            check_events(
                &mut ReferenceModelChecker,
                &[(1, SimEvent::HistoryPassed { operations: 40 })]
            ),
            Ok(())
        );
        let event = SimEvent::HistoryViolated { dialogue: "c0 echo".to_owned() };
        assert!(
            check_events(&mut ReferenceModelChecker, &[(2, event)])
                .unwrap_err()
                .to_string()
                .ends_with("c0 echo")
        );
    }
}
