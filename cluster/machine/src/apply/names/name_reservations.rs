//! The end of a storage step, which frees its names and guards, and the checks of the path in a command.

use std::sync::Arc;

use crate::apply::*;
use crate::command::{Command, DutyId, FileLocation, IntentId};
use crate::outcome::DutyKind;
use crate::state::{NameHolder, PathLookup, guards_of_duty, guards_of_intent, limits};

/// The file that a name refers to: when its reservation ends, or as a waiting command expects it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::apply) enum NameTarget {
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
    /// Refuses a location that is out of bounds.
    pub(in crate::apply) fn check_location(location: &FileLocation) -> Result<(), CommandRefusal> {
        let fits = location.ancestors.len() <= limits::ANCESTORS
            && location.path.len() <= limits::PATH_BYTES;
        if fits { Ok(()) } else { Err(CommandRefusal::InvalidParameter) }
    }

    /// True if a name on the path of a command has changed since its lookup. The node that decides a delegated step has
    /// checked that before.
    pub(in crate::apply) fn is_outdated(&self, lookup: Option<PathLookup<'_>>) -> bool {
        let is_outdated = self.write_set.is_none()
            && lookup.is_some_and(|lookup| lookup.is_outdated_by_log(self.state));
        sometimes!("log_refuses_an_outdated_lookup", is_outdated);
        is_outdated
    }

    /// Ends an intent, and frees its name and its file.
    pub(in crate::apply) fn end_intent(&mut self, id: IntentId, name_target: NameTarget) {
        let Some(intent) = self.state.intents.remove(&id) else { return };
        let intent = Arc::unwrap_or_clone(intent);
        self.state.indexes.unlink_intent(id, &intent);
        self.release_guards(GuardUser::Step(NameHolder::Intent(id)), &guards_of_intent(&intent));
        if let Some(target) = intent.target {
            self.file_mut(target).overwriting = None.into();
            self.mark_dirty(target);
        }
        if intent.staged.is_some() {
            // Before version 23, opens of the directory wait at its file for this.
            self.mark_dirty(intent.location.parent);
        }
        self.free_name(&intent.location, name_target);
        // Replays are decided again: they find the open, or become new CREATEs.
        self.freed_names.entry(NameKey::of(&intent.location)).or_default().extend(intent.waiters);
    }

    /// Ends a duty, and frees its names and its file.
    pub(in crate::apply) fn remove_duty(&mut self, id: DutyId, done: bool) {
        let Some(record) = self.state.duties.remove(&id) else { return };
        self.state.indexes.unlink_duty(&record);
        self.release_guards(
            GuardUser::Step(NameHolder::Duty(id)),
            &guards_of_duty(&record.duty.kind),
        );
        let file = record.file();
        for file in [Some(file), record.replaced_open_file()].into_iter().flatten() {
            self.file_mut(file).duty = None;
            self.mark_dirty(file);
        }
        match &record.duty.kind {
            DutyKind::Delete { location, .. } => {
                let name_target = if done { NameTarget::Absent } else { NameTarget::Unspecified };
                self.free_name(location, name_target);
            }
            DutyKind::CheckEmpty { location, .. } => {
                self.free_name(location, NameTarget::Unspecified)
            }
            DutyKind::Rename { from, to, link: true, .. } if done => {
                self.free_name(from, NameTarget::Unspecified);
                self.free_name(to, NameTarget::File(file));
            }
            DutyKind::Rename { from, to, .. } if done => {
                if NameKey::of(from) != NameKey::of(to) {
                    self.free_name(from, NameTarget::Absent);
                }
                self.free_name(to, NameTarget::File(file));
            }
            DutyKind::Rename { from, to, .. } => {
                self.free_name(from, NameTarget::Unspecified);
                self.free_name(to, NameTarget::Unspecified);
            }
        }
    }

    /// Frees a name, and lets its queued deletions begin. Before version 23, requests wait at the name: those that expected
    /// another file must look it up again, and the others are decided again.
    fn free_name(&mut self, location: &FileLocation, name_target: NameTarget) {
        let name = NameKey::of(location);
        let Some(reserved) = self.state.indexes.reservations.remove(&name) else { return };
        if location.is_stream() {
            // The deletion of the stream's file may have waited for this.
            self.mark_dirty(location.parent);
        }
        let mut to_retry = OrdSet::new();
        for number in reserved.waiters {
            let Some(wait) = self.state.waits.get(&number) else { continue };
            if name_target.contradicts(expected_target(&wait.command, &name)) {
                sometimes!("name_denotes_something_else_by_now");
                self.resolve_wait(number, Outcome::Refused(CommandRefusal::PlaceChanged));
            } else {
                to_retry.insert(number);
            }
        }
        self.freed_names.entry(name.clone()).or_default().extend(to_retry);
        let queued: Vec<FileKey> = self
            .state
            .indexes
            .queued_deletions
            .range((name.clone(), FileKey::default())..)
            .take_while(|(at, _)| *at == name)
            .map(|(_, file)| *file)
            .collect();
        for file in queued {
            self.mark_dirty(file);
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
    fn places_are_limited_in_depth_and_length() {
        let location = |ancestors, bytes| FileLocation {
            ancestors: vec![FileKey::default(); ancestors].into(),
            path: "x".repeat(bytes),
            ..FileLocation::default()
        };
        let check = |ancestors, bytes| StateTransition::check_location(&location(ancestors, bytes));
        let most = limits::ANCESTORS;
        let longest = limits::PATH_BYTES;
        assert_eq!(check(most, longest), Ok(()));
        assert_eq!(check(most + 1, 1), Err(CommandRefusal::InvalidParameter));
        assert_eq!(check(1, longest + 1), Err(CommandRefusal::InvalidParameter));
    }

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
