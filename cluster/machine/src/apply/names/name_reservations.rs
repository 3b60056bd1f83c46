//! The end of a storage step, which frees its names and guards, and the checks of the path in a command.

use std::sync::Arc;

use crate::apply::*;
use crate::command::{DutyId, FileLocation, IntentId};

use crate::state::{NameHolder, PathLookup, guards_of_duty, guards_of_intent, limits};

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

    /// Ends an intent, and frees its name and its file. `created` is the file that has the name now, if that is known.
    pub(in crate::apply) fn end_intent(&mut self, id: IntentId, created: Option<FileKey>) {
        let Some(intent) = self.state.intents.remove(&id) else {
            return inconsistency::report("an intent ends twice");
        };
        let intent = Arc::unwrap_or_clone(intent);
        self.state.indexes.unlink_intent(id, &intent);
        self.release_guards(GuardUser::Step(NameHolder::Intent(id)), &guards_of_intent(&intent));
        if let Some(target) = intent.target {
            let overwriting = self.file_mut(target).overwriting.take();
            invariant!(overwriting == Some(id), "a file names the intent that overwrites it");
            self.mark_dirty(target);
        }
        if intent.staged.is_some() {
            // Requests may wait at the directory for this.
            self.mark_dirty(intent.location.parent);
        }
        self.legacy_end_waits_for_intent(&intent.location, created);
        self.free_name(&intent.location);
        // Replays are decided again: they find the open, or become new CREATEs.
        self.freed_names.entry(NameKey::of(&intent.location)).or_default().extend(intent.waiters);
    }

    /// Ends a duty, and frees its names and its file.
    pub(in crate::apply) fn remove_duty(&mut self, id: DutyId, done: bool) {
        let Some(record) = self.state.duties.remove(&id) else {
            return inconsistency::report("a duty ends twice");
        };
        self.state.indexes.unlink_duty(&record);
        self.release_guards(
            GuardUser::Step(NameHolder::Duty(id)),
            &guards_of_duty(&record.duty.kind),
        );
        let file = record.file();
        for file in [Some(file), record.replaced_open_file()].into_iter().flatten() {
            let duty = self.file_mut(file).duty.take();
            invariant!(duty == Some(id), "a file names the duty that concerns it");
            self.mark_dirty(file);
        }
        self.legacy_end_waits_for_duty(&record.duty.kind, done);
        for location in record.locations() {
            self.free_name(location);
        }
    }

    /// Frees a name, and lets its queued deletions begin.
    fn free_name(&mut self, location: &FileLocation) {
        let name = NameKey::of(location);
        // Both names of a rename are the same if it changes only the case.
        if self.state.indexes.reservations.remove(&name).is_none() {
            return;
        }
        if location.is_stream() {
            // The deletion of the stream's file may have waited for this.
            self.mark_dirty(location.parent);
        }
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
