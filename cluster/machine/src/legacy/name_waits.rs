//! Requests that wait for the reservation of a name. They begin to wait only before version 23, but may outlast its activation.

use holdfast_proto::types::FileKey;

use crate::apply::StateTransition;
use crate::command::{Command, FileLocation};
use crate::outcome::{CommandRefusal, DutyKind, Outcome};
use crate::sometimes;
use crate::state::NameKey;

/// The file that a name refers to: when its reservation ends, or as a waiting command expects it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NameTarget {
    /// No statement: the name refers to what it did before, or the command does not depend on it.
    Unspecified,
    /// The name refers to no file.
    Absent,
    File(FileKey),
}

impl NameTarget {
    /// True if both are specified and differ.
    fn contradicts(self, other: NameTarget) -> bool {
        self != NameTarget::Unspecified && other != NameTarget::Unspecified && self != other
    }
}

impl StateTransition<'_> {
    /// Called before the name of an intent is freed.
    pub(crate) fn legacy_end_waits_for_intent(
        &mut self,
        location: &FileLocation,
        created: Option<FileKey>,
    ) {
        self.end_name_waits(location, created.map_or(NameTarget::Unspecified, NameTarget::File));
    }

    /// Called before the names of a duty are freed.
    pub(crate) fn legacy_end_waits_for_duty(&mut self, duty: &DutyKind, done: bool) {
        match duty {
            DutyKind::Delete { location, .. } if done => {
                self.end_name_waits(location, NameTarget::Absent)
            }
            DutyKind::Delete { location, .. } | DutyKind::CheckEmpty { location, .. } => {
                self.end_name_waits(location, NameTarget::Unspecified)
            }
            // No log with these waits has a restore.
            DutyKind::Restore { .. } => {}
            DutyKind::Rename { file, from, to, link, .. } => {
                if !done || *link {
                    self.end_name_waits(from, NameTarget::Unspecified);
                } else if NameKey::of(from) != NameKey::of(to) {
                    self.end_name_waits(from, NameTarget::Absent);
                }
                self.end_name_waits(
                    to,
                    if done { NameTarget::File(*file) } else { NameTarget::Unspecified },
                );
            }
        }
    }

    /// Called when an open has moved away from `location`. A rename of that open does not need the name any more.
    pub(crate) fn legacy_wake_name_waits(&mut self, location: &FileLocation) {
        let name = NameKey::of(location);
        if let Some(reserved) = self.state.indexes.reservations.get(&name) {
            let waiters = reserved.waiters.clone();
            self.freed_names.entry(name).or_default().extend(waiters);
        }
    }

    /// Requests that expected another file must look the name up again. The others are decided again.
    fn end_name_waits(&mut self, location: &FileLocation, target: NameTarget) {
        if self.state.waits.is_empty() {
            return;
        }
        let name = NameKey::of(location);
        let Some(reserved) = self.state.indexes.reservations.get_mut(&name) else { return };
        for number in std::mem::take(&mut reserved.waiters) {
            let Some(wait) = self.state.waits.get(&number) else { continue };
            if target.contradicts(expected_target(&wait.command, &name)) {
                sometimes!("name_denotes_something_else_by_now");
                self.resolve_wait(number, Outcome::Refused(CommandRefusal::PlaceChanged));
            } else {
                self.freed_names.entry(name.clone()).or_default().insert(number);
            }
        }
    }
}

/// The file that a waiting command expects `name` to refer to.
fn expected_target(command: &Command, name: &NameKey) -> NameTarget {
    let file = match command {
        Command::OpenFile { file, .. } => Some(*file),
        Command::BeginCreate { target, .. } => *target,
        Command::BeginRename { to, replace, .. } if NameKey::of(to) == *name => *replace,
        _ => return NameTarget::Unspecified,
    };
    file.map_or(NameTarget::Absent, NameTarget::File)
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::OpenId;

    use super::*;
    use crate::command::OpenRef;

    #[test]
    fn a_rename_checks_only_its_new_name() {
        let location =
            |path: &str| FileLocation { path: path.to_owned(), ..FileLocation::default() };
        let replace = Some(FileKey::default());
        let open = OpenRef { open: OpenId(1), generation: 1 };
        let rename = Command::BeginRename {
            open,
            to: location("new"),
            replace,
            replace_if_exists: true,
            hidden_location: None,
            link: false,
            moves_own_opens: false,
            looked_up_at: None,
        };
        assert_eq!(
            expected_target(&rename, &NameKey::of(&location("new"))),
            NameTarget::File(FileKey::default())
        );
        assert_eq!(
            expected_target(&rename, &NameKey::of(&location("other"))),
            NameTarget::Unspecified
        );
    }
}
