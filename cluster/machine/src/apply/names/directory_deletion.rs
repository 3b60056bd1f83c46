//! Keeps the deletion of an empty directory from overlapping a create in it.
//!
//! The state does not record what a directory contains. A node finds it empty on the storage, and its command says at which
//! version. Renames need no version: none into a directory begins while that is open with DELETE access.

use holdfast_proto::types::FileKey;

use crate::apply::StateTransition;
use crate::command::{DirectoryVersion, FileLocation, OpenRef};
use crate::legacy::LegacyRule;
use crate::outcome::CommandRefusal;
use crate::sometimes;
use crate::state::{ClusterState, FileState};

impl ClusterState {
    /// What a node reads before it checks that an open directory is empty.
    pub fn directory_version(&self, dir: FileKey) -> Option<DirectoryVersion> {
        Some(self.file(dir)?.directory_version)
    }
}

impl StateTransition<'_> {
    /// Records that a name is about to be created. A delegated step that writes the directory's state goes to the log.
    pub(in crate::apply) fn record_new_name(&mut self, location: &FileLocation) {
        let dir = location.parent;
        let may_race = self.state.file(dir).is_some_and(FileState::may_be_deleted)
            && !location.is_stream()
            && !self.state.has_legacy_rule(LegacyRule::CreatesAreNotCounted);
        if may_race {
            let version = &mut self.file_mut(dir).directory_version;
            version.0 = version.0.wrapping_add(1);
            // A deletion may be waiting for a lease break.
            self.mark_dirty(dir);
        }
    }

    /// Refuses the deletion of the open's directory if a create has begun in it since it was found empty.
    pub(in crate::apply) fn check_still_empty(
        &self,
        open: OpenRef,
        empty_at: Option<DirectoryVersion>,
    ) -> Result<(), CommandRefusal> {
        let current = || self.state.directory_version(self.state.file_of_open(open.open)?);
        let is_outdated = empty_at.is_some() && empty_at != current();
        sometimes!("create_overtakes_the_deletion_of_its_directory", is_outdated);
        if is_outdated { Err(CommandRefusal::PlaceChanged) } else { Ok(()) }
    }
}
