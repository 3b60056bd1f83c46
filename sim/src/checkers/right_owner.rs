//! Only the client and user that own an open can reclaim it, even if others know its ids.

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, SimEvent, SimTime};

pub struct ReclaimOwnerChecker;

impl Checker for ReclaimOwnerChecker {
    fn name(&self) -> &'static str {
        "right owner"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::Client {
                client,
                event: ClientEvent::ForeignOpenReclaimed { open, file },
            } => Err(PropertyViolation(format!(
                "{client:?} was given open {open} of {file}, which is another's"
            ))),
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
    fn an_open_taken_by_another_client_is_detected() {
        let event = ClientEvent::ForeignOpenReclaimed { open: OpenId(1), file: "f".to_owned() };
        assert!(check_events(&mut ReclaimOwnerChecker, &[(1, client(1, event))]).is_err());
    }
}
