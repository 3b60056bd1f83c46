//! Reservations of names: a command takes all that it needs, or waits for one of them.

use std::sync::Arc;

use crate::apply::*;
use crate::command::{Command, DutyId, IntentId, Place};
use crate::outcome::DutyKind;
use crate::state::limits;

/// What a name denotes once its reservation ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum Denotes {
    /// Whatever the name denoted before.
    Unchanged,
    /// The name denotes this file, or no file.
    Now(Option<FileKey>),
}

impl Transition<'_> {
    /// Refuses a place that is out of bounds.
    pub(in crate::apply) fn check_place(place: &Place) -> Result<(), Refusal> {
        let fits =
            place.ancestors.len() <= limits::ANCESTORS && place.path.len() <= limits::PATH_BYTES;
        if fits { Ok(()) } else { Err(Refusal::InvalidParameter) }
    }

    /// Ends an intent, and frees its name and its file.
    pub(in crate::apply) fn end_intent(&mut self, id: IntentId, denotes: Denotes) {
        let Some(intent) = self.state.intents.remove(&id) else { return };
        let intent = Arc::unwrap_or_clone(intent);
        self.state.indexes.unlink_intent(id, &intent);
        if let Some(target) = intent.target {
            self.file_mut(target).overwriting = None;
            self.touch(target);
        }
        self.free_name(&intent.place, denotes);
        // Replays are decided again: they find the open, or become new CREATEs.
        self.freed_names.entry(NameKey::of(&intent.place)).or_default().extend(intent.waiters);
    }

    /// Ends a duty, and frees its names and its file.
    pub(in crate::apply) fn drop_duty(&mut self, id: DutyId, done: bool) {
        let Some(record) = self.state.duties.remove(&id) else { return };
        self.state.indexes.unlink_duty(&record);
        let file = record.file();
        for file in [Some(file), record.set_aside()].into_iter().flatten() {
            self.file_mut(file).duty = None;
            self.touch(file);
        }
        match &record.duty.kind {
            DutyKind::Delete { place, .. } => {
                let denotes = if done { Denotes::Now(None) } else { Denotes::Unchanged };
                self.free_name(place, denotes);
            }
            DutyKind::Rename { from, to, link: true, .. } if done => {
                self.free_name(from, Denotes::Unchanged);
                self.free_name(to, Denotes::Now(Some(file)));
            }
            DutyKind::Rename { from, to, .. } if done => {
                if NameKey::of(from) != NameKey::of(to) {
                    self.free_name(from, Denotes::Now(None));
                }
                self.free_name(to, Denotes::Now(Some(file)));
            }
            DutyKind::Rename { from, to, .. } => {
                self.free_name(from, Denotes::Unchanged);
                self.free_name(to, Denotes::Unchanged);
            }
        }
    }

    /// Frees a name. Waiting requests that expected the name to denote something else must look it up again. The others
    /// are decided again.
    fn free_name(&mut self, place: &Place, denotes: Denotes) {
        let name = NameKey::of(place);
        let Some(reserved) = self.state.indexes.names.remove(&name) else { return };
        if place.is_stream() {
            // The deletion of the stream's file may have waited for this.
            self.touch(place.parent);
        }
        let mut anew = OrdSet::new();
        for number in reserved.waiters {
            let Some(wait) = self.state.waits.get(&number) else { continue };
            let changed = match (denotes, expects(&wait.command, &name)) {
                (Denotes::Now(now), Some(expected)) => now != expected,
                (Denotes::Unchanged, _) | (_, None) => false,
            };
            if changed {
                sometimes!("name_denotes_something_else_by_now");
                self.settle_wait(number, Outcome::Refused(Refusal::PlaceChanged));
            } else {
                anew.insert(number);
            }
        }
        self.freed_names.entry(name.clone()).or_default().extend(anew);
        let doomed: Vec<FileKey> = self
            .state
            .indexes
            .doomed
            .range((name.clone(), FileKey::default())..)
            .take_while(|(at, _)| *at == name)
            .map(|(_, file)| *file)
            .collect();
        for file in doomed {
            self.touch(file);
        }
    }
}

/// What a waiting command expects the name to denote; `None` if that does not matter.
fn expects(command: &Command, name: &NameKey) -> Option<Option<FileKey>> {
    match command {
        Command::OpenFile { file, .. } => Some(Some(*file)),
        Command::BeginCreate { target, .. } => Some(*target),
        Command::BeginRename { to, replace, .. } if NameKey::of(to) == *name => Some(*replace),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::OpenId;

    use super::*;
    use crate::command::OpenRef;

    #[test]
    fn places_are_limited_in_depth_and_length() {
        let place = |ancestors, bytes| Place {
            ancestors: vec![FileKey::default(); ancestors],
            path: "x".repeat(bytes),
            ..Place::default()
        };
        let check = |ancestors, bytes| Transition::check_place(&place(ancestors, bytes));
        let most = limits::ANCESTORS;
        let longest = limits::PATH_BYTES;
        assert_eq!(check(most, longest), Ok(()));
        assert_eq!(check(most + 1, 1), Err(Refusal::InvalidParameter));
        assert_eq!(check(1, longest + 1), Err(Refusal::InvalidParameter));
    }

    #[test]
    fn a_rename_checks_only_its_new_name() {
        let place = |path: &str| Place { path: path.to_owned(), ..Place::default() };
        let replace = Some(FileKey::default());
        let open = OpenRef { open: OpenId(1), generation: 1 };
        let rename = Command::BeginRename {
            open,
            to: place("new"),
            replace,
            replace_if_exists: true,
            aside: None,
            link: false,
            moves_own_opens: false,
        };
        assert_eq!(expects(&rename, &NameKey::of(&place("new"))), Some(replace));
        assert_eq!(expects(&rename, &NameKey::of(&place("other"))), None);
    }
}
