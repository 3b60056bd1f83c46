//! A persistent open is in the log before its client gets the response, even under a delegation.

use std::collections::BTreeSet;

use holdfast_proto::types::OpenId;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, SimEvent, SimTime};

#[derive(Default)]
pub struct PersistentOpenLoggedChecker {
    /// Opens that the log has created.
    recorded: BTreeSet<OpenId>,
}

impl Checker for PersistentOpenLoggedChecker {
    fn name(&self) -> &'static str {
        "recorded first"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::OpenCreated { open } => drop(self.recorded.insert(*open)),
            SimEvent::Client {
                client,
                event: ClientEvent::Opened { open, timeout: Some(_), .. },
            } if !self.recorded.contains(open) => {
                return Err(PropertyViolation(format!(
                    "{client:?} has {open} persistently, which is in no log"
                )));
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    #[test]
    fn a_persistent_open_that_is_not_in_the_log_is_detected() {
        let run = |open, timeout| {
            let events =
                [(1, SimEvent::OpenCreated { open: OpenId(9) }), (2, opened(1, 1, open, timeout))];
            check_events(&mut PersistentOpenLoggedChecker::default(), &events)
        };
        assert!(run(9, Some(1000)).is_ok());
        assert!(run(8, Some(1000)).is_err());
        assert!(run(8, None).is_ok(), "nothing was promised");
    }
}
