//! A file that was opened without sharing has one holder. Once another client gets the file, the earlier handle must
//! not work any more. This also holds while the earlier holder's client is disconnected.
//!
//! Only the next response on a handle shows whether it was still held.

use std::collections::BTreeMap;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, SimEvent, SimHandleId, SimTime};

#[derive(Default)]
pub struct ExclusiveOpenChecker {
    /// The handles that opened each file, and since when they hold it.
    holders: BTreeMap<String, Vec<(SimHandleId, SimTime)>>,
    /// For each handle, the one that got the same file later, and when.
    successors: BTreeMap<SimHandleId, (SimHandleId, SimTime)>,
}

impl ExclusiveOpenChecker {
    fn on_opened(&mut self, at: SimTime, handle: SimHandleId, file: &str, invoked: SimTime) {
        let holders = self.holders.entry(file.to_owned()).or_default();
        for (other, since) in holders.iter().filter(|(other, _)| *other != handle) {
            // If two clients ask at the same time, the order in which they get the file is unknown.
            if *since < invoked {
                self.successors.entry(*other).or_insert((handle, at));
            }
        }
        holders.push((handle, at));
    }

    fn on_handle_closed(&mut self, handle: SimHandleId) {
        self.successors.remove(&handle);
        self.holders.values_mut().for_each(|holders| holders.retain(|(other, _)| *other != handle));
    }
}

impl Checker for ExclusiveOpenChecker {
    fn name(&self) -> &'static str {
        "sole holders"
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        let SimEvent::Client { event, .. } = event else { return Ok(()) };
        match event {
            ClientEvent::OpenedUnshared { handle, file, invoked } => {
                self.on_opened(at, *handle, file, *invoked);
            }
            ClientEvent::CloseInvoked { handle } | ClientEvent::HandleLost { handle, .. } => {
                self.on_handle_closed(*handle);
            }
            ClientEvent::HandleConfirmed { handle, sent } => {
                let successor = self.successors.get(handle).filter(|(_, since)| since < sent);
                if let Some((successor, since)) = successor {
                    return Err(PropertyViolation(format!(
                        "{handle:?} was answered at {sent:?}, and {successor:?} has the file for \
                         itself since {since:?}"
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

    fn opened_exclusively(handle: u64, invoked: u64) -> SimEvent {
        let handle = SimHandleId(handle);
        let file = "f".to_owned();
        let invoked = ms(invoked);
        client(handle.0 as u8, ClientEvent::OpenedUnshared { handle, file, invoked })
    }

    fn confirmed(handle: u64, sent: u64) -> SimEvent {
        client(1, ClientEvent::HandleConfirmed { handle: SimHandleId(handle), sent: ms(sent) })
    }

    #[test]
    fn a_second_holder_of_an_unshared_file_is_detected() {
        let two = [(2, opened_exclusively(1, 1)), (6, opened_exclusively(2, 5))];
        let result_of = |last: SimEvent| {
            let events = [two[0].clone(), two[1].clone(), (9, last)];
            check_events(&mut ExclusiveOpenChecker::default(), &events)
        };
        assert!(result_of(confirmed(2, 8)).is_ok());
        assert!(result_of(confirmed(1, 5)).is_ok(), "it was asked before");
        assert!(result_of(confirmed(1, 8)).is_err());
    }
}
