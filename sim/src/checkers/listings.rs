//! A listing has every name whose creation was answered before the listing was requested, and none whose
//! removal was answered before. Names that change at the same time may be in it or not.
//!
//! Therefore names stay until they are removed, a removal hits the right file and only once, and listings that
//! are cached under a directory lease are as good as others.
//!
//! Each name has one client that creates, moves and removes it.

use std::collections::BTreeMap;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{ClientEvent, SimEvent, SimTime};

#[derive(Default)]
pub struct ListingChecker {
    /// Whether each path exists, and since when this is certain. None while the path changes.
    path_states: BTreeMap<String, Option<(bool, SimTime)>>,
}

impl Checker for ListingChecker {
    fn name(&self) -> &'static str {
        "listings"
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        let SimEvent::Client { client, event } = event else { return Ok(()) };
        match event {
            ClientEvent::NameChanging { path, .. } => {
                self.path_states.insert(path.clone(), None);
            }
            ClientEvent::NameChanged { path, exists } => {
                self.path_states.insert(path.clone(), Some((*exists, at)));
            }
            ClientEvent::Listed { dir, paths, invoked, cached } => {
                let in_directory =
                    self.path_states.iter().filter(|(path, _)| path.starts_with(dir));
                for (path, state) in in_directory {
                    if let Some((exists, since)) = state
                        && since < invoked
                        && paths.contains(path) != *exists
                    {
                        let actual = if *exists { "is there" } else { "is gone" };
                        return Err(PropertyViolation(format!(
                            "{path} {actual} since {since:?}, and the listing that {client:?} asked for \
                             at {invoked:?} (cached: {cached}) says otherwise"
                        )));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::testing::*;
    use super::*;

    fn listed(paths: &[&str], invoked: u64) -> SimEvent {
        let paths: BTreeSet<String> = paths.iter().map(|path| (*path).to_owned()).collect();
        let dir = "d\\".to_owned();
        let invoked = ms(invoked);
        client(2, ClientEvent::Listed { dir, paths, invoked, cached: false })
    }

    fn changed(path: &str, exists: bool) -> SimEvent {
        client(1, ClientEvent::NameChanged { path: path.to_owned(), exists })
    }

    #[test]
    fn missing_and_removed_names_in_a_listing_are_detected() {
        let result_of = |last| {
            let events = [(1, changed("d\\a", true)), (2, changed("d\\b", false)), (9, last)];
            check_events(&mut ListingChecker::default(), &events)
        };
        assert!(result_of(listed(&["d\\a", "d\\of-others"], 5)).is_ok());
        assert!(result_of(listed(&[], 5)).is_err());
        assert!(result_of(listed(&[], 1)).is_ok(), "it was made meanwhile");
        assert!(result_of(listed(&["d\\a", "d\\b"], 5)).is_err());
    }

    #[test]
    fn a_name_that_is_changing_may_be_listed_or_not() {
        let changing = ClientEvent::NameChanging { path: "d\\a".to_owned(), appears: false };
        let events = [(1, changed("d\\a", true)), (2, client(1, changing)), (9, listed(&[], 5))];
        assert!(check_events(&mut ListingChecker::default(), &events).is_ok());
    }
}
