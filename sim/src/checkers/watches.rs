//! A watch on a directory is notified of every new name in the order of the log, or of the fact that it missed
//! changes. If the creation of one name was answered before that of another was requested, the first comes
//! before the second. A watch that was notified of the second must therefore have been notified of the first.

use std::collections::BTreeMap;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, SimEvent, SimHandleId, SimTime};

/// The creation of a name: when it was requested, and when it was answered.
struct NameCreation {
    invoked_at: SimTime,
    acknowledged_at: Option<SimTime>,
}

struct DirectoryWatch {
    dir: String,
    /// The watch is notified of every creation that is requested after this time.
    since: SimTime,
    /// How often the watch was notified of each path.
    notification_counts: BTreeMap<String, usize>,
}

#[derive(Default)]
pub struct ChangeNotifyChecker {
    creations: BTreeMap<String, Vec<NameCreation>>,
    watches: BTreeMap<SimHandleId, DirectoryWatch>,
}

impl ChangeNotifyChecker {
    fn check_notification(&mut self, handle: SimHandleId, path: &str) -> CheckResult {
        let Some(watch) = self.watches.get_mut(&handle) else { return Ok(()) };
        *watch.notification_counts.entry(path.to_owned()).or_default() += 1;
        // Only for a name that was created once is it certain which creation this is.
        let Some([creation]) = self.creations.get(path).map(Vec::as_slice) else { return Ok(()) };
        for (other, creations) in
            self.creations.iter().filter(|(path, _)| path.starts_with(&watch.dir))
        {
            let is_before = |earlier: &&NameCreation| {
                earlier.invoked_at > watch.since
                    && earlier.acknowledged_at.is_some_and(|at| at < creation.invoked_at)
            };
            let before = creations.iter().filter(is_before).count();
            if watch.notification_counts.get(other).copied().unwrap_or(0) < before {
                return Err(PropertyViolation(format!(
                    "{handle:?} watches since {:?} and is notified of {path}, requested at {:?}, but was \
                     not of {other}, which had been there before",
                    watch.since, creation.invoked_at
                )));
            }
        }
        Ok(())
    }
}

impl Checker for ChangeNotifyChecker {
    fn name(&self) -> &'static str {
        "watches"
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        let SimEvent::Client { event, .. } = event else { return Ok(()) };
        match event {
            ClientEvent::NameChanging { path, appears: true } => {
                let creation = NameCreation { invoked_at: at, acknowledged_at: None };
                self.creations.entry(path.clone()).or_default().push(creation);
            }
            ClientEvent::NameChanged { path, exists: true } => {
                if let Some(creation) = self.creations.get_mut(path).and_then(|all| all.last_mut())
                {
                    creation.acknowledged_at = Some(at);
                }
            }
            ClientEvent::WatchStarted { handle, dir } => {
                let watch = DirectoryWatch {
                    dir: dir.clone(),
                    since: at,
                    notification_counts: BTreeMap::new(),
                };
                self.watches.insert(*handle, watch);
            }
            ClientEvent::WatchNotified { handle, appeared } => {
                for path in appeared {
                    self.check_notification(*handle, path)?;
                }
            }
            ClientEvent::HandleLost { handle, .. } | ClientEvent::CloseInvoked { handle } => {
                self.watches.remove(handle);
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

    fn path(name: &str) -> String {
        format!("d\\{name}")
    }

    fn creation(name: &str) -> SimEvent {
        client(1, ClientEvent::NameChanging { path: path(name), appears: true })
    }

    fn created(name: &str) -> SimEvent {
        client(1, ClientEvent::NameChanged { path: path(name), exists: true })
    }

    fn notified(names: &[&str]) -> SimEvent {
        let appeared = names.iter().map(|name| path(name)).collect();
        client(2, ClientEvent::WatchNotified { handle: SimHandleId(7), appeared })
    }

    #[test]
    fn a_missing_change_notification_is_detected() {
        let result_of = |last| {
            let started =
                ClientEvent::WatchStarted { handle: SimHandleId(7), dir: "d\\".to_owned() };
            let events = [
                (1, creation("old")),
                (2, created("old")),
                (3, client(2, started)),
                (4, creation("a")),
                (5, created("a")),
                (6, creation("b")),
                (9, last),
            ];
            check_events(&mut ChangeNotifyChecker::default(), &events)
        };
        assert!(result_of(notified(&["a", "b"])).is_ok());
        assert!(result_of(notified(&["a"])).is_ok());
        assert!(result_of(notified(&["b"])).is_err());
        assert!(result_of(notified(&["b", "a"])).is_err(), "in the order of the log");
    }
}
