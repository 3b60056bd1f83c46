//! A file that was opened without sharing has one holder. Once another client gets the file, the earlier handle
//! must not work any more. This also holds while the earlier holder's client is away.
//!
//! Whether a handle was still held, only its next response shows.

use std::collections::BTreeMap;

use super::Checker;
use crate::event::{At, ClientEvent, Event, HandleId};

#[derive(Default)]
pub struct SoleHolders {
    /// The handles that opened each file, and since when they hold it.
    held: BTreeMap<String, Vec<(HandleId, At)>>,
    /// For each handle, the one that got the same file later, and when.
    succeeded: BTreeMap<HandleId, (HandleId, At)>,
}

impl SoleHolders {
    fn opened(&mut self, at: At, handle: HandleId, file: &str, invoked: At) {
        let held = self.held.entry(file.to_owned()).or_default();
        for (other, since) in held.iter().filter(|(other, _)| *other != handle) {
            // If two clients ask at the same time, the order in which they get the file is unknown.
            if *since < invoked {
                self.succeeded.entry(*other).or_insert((handle, at));
            }
        }
        held.push((handle, at));
    }

    fn gone(&mut self, handle: HandleId) {
        self.succeeded.remove(&handle);
        self.held.values_mut().for_each(|held| held.retain(|(other, _)| *other != handle));
    }
}

impl Checker for SoleHolders {
    fn name(&self) -> &'static str {
        "sole holders"
    }

    fn observe(&mut self, at: At, event: &Event) -> Result<(), String> {
        let Event::Client { event, .. } = event else { return Ok(()) };
        match event {
            ClientEvent::OpenedAlone { handle, file, invoked } => {
                self.opened(at, *handle, file, *invoked);
            }
            ClientEvent::CloseInvoked { handle } | ClientEvent::Lost { handle, .. } => {
                self.gone(*handle);
            }
            ClientEvent::Confirmed { handle, sent } => {
                let successor = self.succeeded.get(handle).filter(|(_, since)| since < sent);
                if let Some((successor, since)) = successor {
                    return Err(format!(
                        "{handle:?} was answered at {sent:?}, and {successor:?} has the file for \
                         itself since {since:?}"
                    ));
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

    fn alone(handle: u64, invoked: u64) -> Event {
        let handle = HandleId(handle);
        let file = "f".to_owned();
        let invoked = ms(invoked);
        client(handle.0 as u8, ClientEvent::OpenedAlone { handle, file, invoked })
    }

    fn confirmed(handle: u64, sent: u64) -> Event {
        client(1, ClientEvent::Confirmed { handle: HandleId(handle), sent: ms(sent) })
    }

    #[test]
    fn a_second_holder_of_an_unshared_file_is_detected() {
        let two = [(2, alone(1, 1)), (6, alone(2, 5))];
        let verdict = |last: Event| {
            let events = [two[0].clone(), two[1].clone(), (9, last)];
            judge(&mut SoleHolders::default(), &events)
        };
        assert!(verdict(confirmed(2, 8)).is_ok());
        assert!(verdict(confirmed(1, 5)).is_ok(), "it was asked before");
        assert!(verdict(confirmed(1, 8)).is_err());
    }
}
