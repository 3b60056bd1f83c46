//! Every message of the server is well formed, signed as negotiated, and belongs to a request.

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, SimEvent, SimTime};

pub struct ValidResponseChecker;

impl Checker for ValidResponseChecker {
    fn name(&self) -> &'static str {
        "honest answers"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::Client { client, event: ClientEvent::BadResponse { description } } => {
                Err(PropertyViolation(format!("{client:?}: {description}")))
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
    fn a_wrong_response_is_detected() {
        let event =
            client(1, ClientEvent::BadResponse { description: "wrong signature".to_owned() });
        assert!(check_events(&mut ValidResponseChecker, &[(1, event)]).is_err());
    }
}
