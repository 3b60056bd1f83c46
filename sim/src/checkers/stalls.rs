//! After the faults have ended, no client waits for long, neither for the timeout of a break whose holder is
//! connected, nor for a node that is gone.

use std::time::Duration;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, SimEvent, SimTime};

/// How long a client may take to reclaim everything through another node, read it and close it. Shorter than
/// the default timeout of a lease break.
const FINISH_TIME_MAX: Duration = Duration::from_secs(25);

#[derive(Default)]
pub struct RecoveryTimeChecker {
    /// When the faults ended.
    healed_at: Option<SimTime>,
}

impl Checker for RecoveryTimeChecker {
    fn name(&self) -> &'static str {
        "stalls"
    }

    fn is_liveness(&self) -> bool {
        true
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::FaultsEnded => self.healed_at = Some(at),
            SimEvent::Client { client, event: ClientEvent::Done { finished: true, .. } } => {
                let elapsed = self.healed_at.map(|healed_at| at - healed_at).unwrap_or_default();
                if elapsed > FINISH_TIME_MAX {
                    return Err(PropertyViolation(format!(
                        "{client:?} took {elapsed:?} to finish"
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

    #[test]
    fn a_client_that_waits_for_a_timeout_is_detected() {
        let done = client(1, ClientEvent::Done { finished: true, reason: String::new() });
        let result_of = |at| {
            check_events(
                &mut RecoveryTimeChecker::default(),
                &[(1_000, SimEvent::FaultsEnded), (at, done.clone())],
            )
        };
        assert!(result_of(9_000).is_ok());
        assert!(result_of(37_000).is_err());
    }
}
