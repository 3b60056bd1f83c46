//! Liveness: after the faults have ended, every client finishes its work, every node rejoins, and the state that
//! clients leave behind is removed. This checker also catches a cluster that never had a leader, which violates no
//! other property.

use std::collections::BTreeMap;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, SimClientId, SimEvent, SimTime};

#[derive(Default)]
pub struct ProgressChecker {
    /// For each client that has ended: whether it finished its work, and otherwise the reason.
    client_results: BTreeMap<SimClientId, (bool, String)>,
    opens: u64,
    writes: u64,
    /// Histories and topics of rules that have passed.
    verdicts: u64,
}

impl Checker for ProgressChecker {
    fn name(&self) -> &'static str {
        "progress"
    }

    fn is_liveness(&self) -> bool {
        true
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        let (client, event) = match event {
            SimEvent::Client { client, event } => (client, event),
            SimEvent::NotRecovered { description } => {
                return Err(PropertyViolation(description.clone()));
            }
            SimEvent::HistoryPassed { .. } | SimEvent::RulesKept { .. } => {
                self.verdicts += 1;
                return Ok(());
            }
            _ => return Ok(()),
        };
        match event {
            ClientEvent::Opened { .. } => self.opens += 1,
            ClientEvent::WriteEnded { .. } => self.writes += 1,
            ClientEvent::Done { finished, reason } => {
                self.client_results.insert(*client, (*finished, reason.clone()));
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, at: SimTime) -> CheckResult {
        let stuck = self.client_results.iter().find(|(_, (finished, _))| !finished);
        if let Some((client, (_, reason))) = stuck {
            return Err(PropertyViolation(format!(
                "{client:?} had not finished {at:?} into the run: {reason}"
            )));
        }
        let has_worked = !self.client_results.is_empty() && self.opens > 0 && self.writes > 0;
        if !has_worked && self.verdicts == 0 {
            return Err(PropertyViolation(format!(
                "{} clients ended, with {} opens and {} writes",
                self.client_results.len(),
                self.opens,
                self.writes
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    #[test]
    fn a_node_that_does_not_return_is_detected() {
        let event = SimEvent::NotRecovered { description: "node 2 is not back".to_owned() };
        let result = check_events(
            &mut ProgressChecker::default(),
            &[(1, SimEvent::FaultsEnded), (40_000, event)],
        );
        assert_eq!(result, Err(PropertyViolation("node 2 is not back".to_owned())));
    }

    #[test]
    fn idle_runs_and_stuck_clients_are_detected() {
        assert!(ProgressChecker::default().finish(ms(1)).is_err());
        let mut checker = ProgressChecker::default();
        let done = |finished| client(1, ClientEvent::Done { finished, reason: "read".to_owned() });
        let events = [
            (1, opened(1, 1, 1, None)),
            (2, write_invoked(1, 1, 1)),
            (3, write_ended(1, crate::event::ClientWriteOutcome::Acknowledged)),
            (4, done(true)),
        ];
        check_events(&mut checker, &events).expect("nothing wrong yet");
        assert!(checker.finish(ms(5)).is_ok());
        check_events(&mut checker, &[(6, done(false))]).expect("nothing wrong yet");
        assert!(checker.finish(ms(7)).is_err());
    }
}
