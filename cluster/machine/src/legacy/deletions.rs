//! Pending deletions that older versions leave in the state.
//!
//! Before version 8, a deletion concerns the file with all its names, and sets `FileState::delete_pending`. Before version 23, one can
//! begin while its name is renamed. Both may outlast the activation of a newer version.

use holdfast_proto::types::{FileKey, ShareId};

use crate::apply::StateTransition;
use crate::command::FileLocation;
use crate::state::{ClusterState, FileState, NameKey};

impl FileState {
    /// A whole file is deleted with its last open, by the name of that open. False if the file's names are deleted one by one.
    pub(crate) fn legacy_keep_last_location(
        &self,
        closed: &mut Vec<(ShareId, FileLocation)>,
    ) -> bool {
        if self.delete_pending {
            *closed = Vec::from_iter(closed.pop().filter(|_| self.opens.is_empty()));
        }
        self.delete_pending
    }
}

impl ClusterState {
    /// If the whole file is to be deleted: whether it is open, and whether it has streams in use.
    pub(crate) fn legacy_uses_of_whole_file(&self, key: FileKey) -> Option<(bool, bool)> {
        let file = self.file(key).filter(|file| file.delete_pending)?;
        Some((!file.opens.is_empty(), self.streams_in_use(key).next().is_some()))
    }
}

impl StateTransition<'_> {
    /// Called before a deletion is queued. That of a whole file has only one name.
    pub(crate) fn legacy_dequeue_other_names(&mut self, key: FileKey) {
        let file = self.file_mut(key);
        if file.delete_pending {
            let names: Vec<NameKey> =
                file.queued_deletions.iter().map(|(_, location)| NameKey::of(location)).collect();
            for name in &names {
                self.dequeue_deletion(key, name);
            }
        }
    }

    /// Lets a deletion that has begun during a rename follow its name.
    pub(crate) fn legacy_move_deletion(
        &mut self,
        file: FileKey,
        from: &FileLocation,
        to: &FileLocation,
    ) {
        let name = NameKey::of(from);
        let state = self.file_mut(file);
        if state.delete_pending {
            if let Some((share, _)) = state.queued_deletions.first().cloned() {
                self.queue_deletion(file, share, to.clone());
            }
            return;
        }
        if state.is_delete_pending_at(from) {
            let recycle = state.recycle_request_at(from).cloned();
            state.clear_name_delete_pending(&name);
            state.set_name_delete_pending(NameKey::of(to), recycle);
        }
        if let Some((share, _)) = self.dequeue_deletion(file, &name) {
            self.queue_deletion(file, share, to.clone());
        }
    }
}
