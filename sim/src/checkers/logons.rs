//! A client that logs on again names its previous session. When the logon is answered, that session has ended, on
//! whichever node it was ([MS-SMB2] 3.3.5.5.3). Otherwise what the client left there could still take effect.

use std::collections::BTreeSet;

use holdfast_proto::types::SessionId;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, SimEvent, SimTime};

#[derive(Default)]
pub struct PreviousSessionChecker {
    /// Sessions that a node serves, according to the log.
    served: BTreeSet<SessionId>,
}

impl Checker for PreviousSessionChecker {
    fn name(&self) -> &'static str {
        "logons"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::SessionServed { session, served: true } => {
                self.served.insert(*session);
            }
            SimEvent::SessionServed { session, served: false } => {
                self.served.remove(session);
            }
            SimEvent::Client { client, event: ClientEvent::LoggedOn { previous } }
                if self.served.contains(previous) =>
            {
                return Err(PropertyViolation(format!(
                    "{client:?} has logged on again, and its previous session {previous} has not ended"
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
    fn a_session_that_outlives_its_replacement_is_detected() {
        let session = SessionId(7);
        let served = |served| SimEvent::SessionServed { session, served };
        let logged_on = client(1, ClientEvent::LoggedOn { previous: session });
        let run = |events: &[(u64, SimEvent)]| {
            check_events(&mut PreviousSessionChecker::default(), events)
        };
        assert!(run(&[(1, served(true)), (2, logged_on.clone())]).is_err());
        assert!(run(&[(1, served(true)), (2, served(false)), (3, logged_on)]).is_ok());
    }
}
