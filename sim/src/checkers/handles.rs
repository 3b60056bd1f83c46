//! A durable handle outlives its connection and its node for the promised time. It may be gone only if its client
//! was disconnected for the whole timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, SimEvent, SimHandleId, SimTime};

/// How much faster than simulated time a node's clock may run, in thousandths. A timeout may end earlier by as
/// much.
const CLOCK_SKEW_PER_MILLE: u32 = 10;

#[derive(Default)]
pub struct HandleDurabilityChecker {
    /// How long each durable handle must survive without its connection.
    granted_timeouts: BTreeMap<SimHandleId, Duration>,
}

impl Checker for HandleDurabilityChecker {
    fn name(&self) -> &'static str {
        "handles"
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        let SimEvent::Client { client, event } = event else { return Ok(()) };
        match event {
            ClientEvent::Opened { handle, timeout: Some(timeout), .. } => {
                self.granted_timeouts.insert(*handle, *timeout);
            }
            ClientEvent::CloseInvoked { handle } => {
                self.granted_timeouts.remove(handle);
            }
            ClientEvent::HandleLost { handle, confirmed, response } => {
                let Some(granted_timeout) = self.granted_timeouts.remove(handle) else {
                    return Ok(());
                };
                let disconnected_for = at.saturating_sub(*confirmed);
                if disconnected_for
                    < granted_timeout - granted_timeout * CLOCK_SKEW_PER_MILLE / 1000
                {
                    return Err(PropertyViolation(format!(
                        "{handle:?} of {client:?} is gone ({response}) after {disconnected_for:?} without its \
                         client; {granted_timeout:?} were promised"
                    )));
                }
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

    fn lost(confirmed: u64) -> SimEvent {
        let response = "OBJECT_NAME_NOT_FOUND".to_owned();
        client(
            1,
            ClientEvent::HandleLost { handle: SimHandleId(1), confirmed: ms(confirmed), response },
        )
    }

    #[test]
    fn a_handle_lost_before_its_timeout_is_detected() {
        let events = [(1, opened(1, 1, 9, Some(1000))), (2000, lost(1500))];
        assert!(check_events(&mut HandleDurabilityChecker::default(), &events).is_err());
        let events = [(1, opened(1, 1, 9, Some(1000))), (2600, lost(1500))];
        assert!(check_events(&mut HandleDurabilityChecker::default(), &events).is_ok());
        let events = [(1, opened(1, 1, 9, None)), (1600, lost(1500))];
        assert!(
            check_events(&mut HandleDurabilityChecker::default(), &events).is_ok(),
            "nothing was promised"
        );
    }
}
