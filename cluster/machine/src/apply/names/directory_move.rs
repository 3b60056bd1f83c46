//! Renames a directory together with the opens that the renaming client has beneath it.
//!
//! A moved open keeps its old location while the storage step runs, and gets the new one when the duty ends. Meanwhile
//! nothing may rely on its path: CREATEs, renames, reclaims and deletions beneath the directory wait.

use holdfast_proto::types::OpenId;

use crate::apply::*;
use crate::command::FileLocation;
use crate::legacy::LegacyRule;
use crate::state::{FileState, Open, excess_path_bytes, is_beneath};

/// The opens beneath a directory that move with it, and so do not prevent its rename.
pub(super) type MovedOpens = BTreeSet<OpenId>;

impl StateTransition<'_> {
    /// The opens that move with `dir`, which `command` renames through `renaming`. These are the opens of the same
    /// client, user and share, unless another node serves them: the new location may be delegated to this node.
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
        let server_of = |open: &Open| open.bound_to().map(|(incarnation, _)| incarnation);
        let is_own = |open: &Open| {
            open.client_guid == renaming.client_guid
                && open.owner == renaming.owner
                && open.share == renaming.share
                && (open.is_disconnected() || server_of(open) == server_of(renaming))
        };
        let beneath = self.state.opens_beneath(dir);
        beneath.filter(|id| self.state.open(*id).is_some_and(is_own)).collect()
    }

    /// Refuses to move `dir` to `to` if the new locations of the opens would exceed the limits of the state.
    pub(super) fn check_moved_locations(
        &self,
        opens: &MovedOpens,
        renaming: &Open,
        dir: FileKey,
        to: &FileLocation,
    ) -> Result<(), CommandRefusal> {
        let mut added_bytes = 0;
        for open in opens.iter().filter_map(|id| self.state.open(*id)) {
            let Some(location) = open.location.after_move_of(dir, to) else { continue };
            Self::check_location(&location)?;
            // The open keeps its present path as the former one.
            let needed = excess_path_bytes(location.approximate_size() + open.location.path.len());
            added_bytes += needed.saturating_sub(open.excess_path_bytes());
        }
        let quota = &self.state.indexes.path_quota;
        match renaming.bound_to() {
            Some((_, session)) if !quota.has_room(session, added_bytes) => {
                Err(CommandRefusal::InsufficientResources)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Has the requests decided again that wait for the files of `opens`, for a lease break for example. They then wait
    /// for the directory, and are not granted later with a path that is out of date.
    pub(super) fn begin_directory_move(&mut self, opens: &MovedOpens) {
        for open in opens {
            if let Some(file) = self.state.file_of_open(*open) {
                self.mark_dirty(file);
            }
        }
    }

    /// Gives the opens and pending deletions beneath `dir` their new locations, and lets the deletions begin. `to` is
    /// none if the storage has refused the rename.
    pub(super) fn end_directory_move(&mut self, dir: FileKey, to: Option<&FileLocation>) {
        if self.state.has_legacy_rule(LegacyRule::NothingMovesWithDirectory) {
            return;
        }
        let new_location = |location: &FileLocation| location.after_move_of(dir, to?);
        let opens = self.state.opens_beneath(dir).filter_map(|id| self.state.open(id));
        let moved: Vec<(OpenId, FileLocation)> =
            opens.filter_map(|open| Some((open.id, new_location(&open.location)?))).collect();
        for (open, location) in moved {
            self.move_open(open, &location);
        }
        for file in self.files_to_delete_beneath(dir) {
            for (_, location) in &mut *self.file_mut(file).queued_deletions {
                if let Some(moved) = new_location(location) {
                    *location = moved;
                }
            }
            self.mark_dirty(file);
        }
    }

    /// The files with a name beneath `dir` whose deletion is recorded and has not begun.
    fn files_to_delete_beneath(&self, dir: FileKey) -> BTreeSet<FileKey> {
        let has_name_beneath = |file: &FileKey| {
            let mut queued =
                self.state.file(*file).into_iter().flat_map(|state| &*state.queued_deletions);
            queued.any(|(_, location)| is_beneath(location, dir))
        };
        self.state
            .indexes
            .queued_deletions
            .iter()
            .map(|(_, file)| *file)
            .filter(has_name_beneath)
            .collect()
    }
}
