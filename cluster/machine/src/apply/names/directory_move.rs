//! Renames a directory together with the opens that the renaming client has beneath it.
//!
//! Such an open keeps its old place while the storage step runs, and gets the new one when the duty ends. Meanwhile
//! nothing may rely on its path: CREATEs, renames, reclaims and deletions beneath the directory wait.

use holdfast_proto::types::OpenId;

use crate::apply::*;
use crate::command::Place;
use crate::state::{FileState, Open, is_beneath, surplus};
use crate::version::RENAME_MOVES_OWN_OPENS;

/// The opens beneath a directory that move with it, and so do not prevent its rename.
pub(super) type MovedOpens = BTreeSet<OpenId>;

impl Transition<'_> {
    /// The opens that move with `dir`, which `command` renames through `renaming`. These are the opens of the same
    /// client, user and share, unless another node serves them: the new place may be delegated to this node.
    pub(super) fn moved_opens(
        &self,
        renaming: &Open,
        dir: FileKey,
        command: &Command,
    ) -> MovedOpens {
        let is_requested =
            matches!(command, Command::BeginRename { moves_own_opens: true, link: false, .. });
        if !is_requested || !self.state.file(dir).is_some_and(FileState::is_directory) {
            return MovedOpens::new();
        }
        let life_serving = |open: &Open| open.bound_to().map(|(life, _)| life);
        let is_own = |open: &Open| {
            open.client_guid == renaming.client_guid
                && open.owner == renaming.owner
                && open.share == renaming.share
                && (open.is_disconnected() || life_serving(open) == life_serving(renaming))
        };
        let beneath = self.state.opens_beneath(dir);
        beneath.filter(|id| self.state.open(*id).is_some_and(is_own)).collect()
    }

    /// Refuses to move `dir` to `to` if the new places of the opens would exceed the limits of the state.
    pub(super) fn check_moved_places(
        &self,
        opens: &MovedOpens,
        renaming: &Open,
        dir: FileKey,
        to: &Place,
    ) -> Result<(), Refusal> {
        let mut added_bytes = 0;
        for open in opens.iter().filter_map(|id| self.state.open(*id)) {
            let Some(place) = open.place.after_move_of(dir, to) else { continue };
            Self::check_place(&place)?;
            // The open keeps its present path as the former one.
            let needed = surplus(place.bytes() + open.place.path.len());
            added_bytes += needed.saturating_sub(open.surplus());
        }
        let quota = &self.state.indexes.surplus;
        match renaming.bound_to() {
            Some((_, session)) if !quota.has_room(session, added_bytes) => {
                Err(Refusal::InsufficientResources)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Has the requests decided again that wait for the files of `opens`, for a lease break for example. They then wait
    /// for the directory, and are not granted later with a path that is out of date.
    pub(super) fn begin_directory_move(&mut self, opens: &MovedOpens) {
        for open in opens {
            if let Some(file) = self.state.file_of(*open) {
                self.touch(file);
            }
        }
    }

    /// Gives the opens and pending deletions beneath `dir` their new places, and lets the deletions begin. `to` is none
    /// if the storage has refused the rename.
    pub(super) fn end_directory_move(&mut self, dir: FileKey, to: Option<&Place>) {
        if self.state.version() < RENAME_MOVES_OWN_OPENS {
            return;
        }
        let new_place = |place: &Place| place.after_move_of(dir, to?);
        let opens = self.state.opens_beneath(dir).filter_map(|id| self.state.open(id));
        let moved: Vec<(OpenId, Place)> =
            opens.filter_map(|open| Some((open.id, new_place(&open.place)?))).collect();
        for (open, place) in moved {
            self.move_open(open, &place);
        }
        for file in self.files_to_delete_beneath(dir) {
            for (_, place) in &mut self.file_mut(file).doomed {
                if let Some(moved) = new_place(place) {
                    *place = moved;
                }
            }
            self.touch(file);
        }
    }

    /// The files with a name beneath `dir` whose deletion is recorded and has not begun.
    fn files_to_delete_beneath(&self, dir: FileKey) -> BTreeSet<FileKey> {
        let has_name_beneath = |file: &FileKey| {
            let mut doomed = self.state.file(*file).into_iter().flat_map(|state| &state.doomed);
            doomed.any(|(_, place)| is_beneath(place, dir))
        };
        self.state.indexes.doomed.iter().map(|(_, file)| *file).filter(has_name_beneath).collect()
    }
}
