//! Changes of one row together with the indexes that follow from it. The tables of files and opens are changed only
//! through these functions.

use std::sync::Arc;

use holdfast_proto::types::OpenId;

use super::*;
use crate::command::OpenRef;
use crate::state::{FileState, Lease, LeaseId, Open, OpenBinding, guards_of_close};

impl StateTransition<'_> {
    /// The state of a file, created if there is none.
    pub(crate) fn file_mut(&mut self, key: FileKey) -> &mut FileState {
        self.track_write(key);
        let ClusterState { files, overlay, .. } = &mut *self.state;
        // A delegated step that writes a file of the log is dropped afterwards. Until then, it works on a copy.
        let in_log = || overlay.as_ref().and_then(|replicated| replicated.files.get(&key)).cloned();
        Arc::make_mut(files.entry(key).or_insert_with(|| in_log().unwrap_or_default()))
    }

    fn track_write(&mut self, file: FileKey) {
        if let Some(write_set) = &mut self.write_set {
            write_set.written_files.insert(file);
        }
    }

    /// Marks a file as dirty: the requests that wait for it are decided again at the end of the entry.
    pub(super) fn mark_dirty(&mut self, file: FileKey) {
        self.track_write(file);
        self.dirty_files.insert(file);
    }

    /// Removes the state of a file that is not in use any more.
    pub(super) fn remove_file_if_idle(&mut self, key: FileKey) {
        if self.state.file(key).is_some_and(FileState::is_idle) {
            self.state.files.remove(&key);
        }
    }

    /// Adds an open to its file.
    pub(super) fn add_open(&mut self, file: FileKey, open: Open) {
        invariant!(
            self.state.file_of_open(open.id).is_none(),
            "the id of an open is given out once"
        );
        invariant!(
            open.lease_id()
                .is_none_or(|id| self.state.lease(id).is_some_and(|(leased, _)| leased == file)),
            "an open and its lease belong to the same file"
        );
        self.state.indexes.link_open(file, &open);
        self.file_mut(file).opens.insert(open);
    }

    /// Changes an open in place.
    pub(super) fn update_open(&mut self, id: OpenId, change: impl FnOnce(&mut Open)) {
        let Some(file) = self.state.file_of_open(id) else {
            return inconsistency::report("an open is changed after its end");
        };
        self.track_write(file);
        let ClusterState { files, indexes, .. } = &mut *self.state;
        // A delegated step that writes an open of the log is dropped afterwards.
        let Some(state) = files.get_mut(&file) else { return };
        if let Some((before, open)) = Arc::make_mut(state).opens.update(id, change) {
            invariant!(
                open.generation >= before.generation,
                "the generation of an open never falls"
            );
            invariant!(
                open.bound_to() == before.bound_to()
                    || before.bound_to().is_none() && open.generation > before.generation,
                "a session gets only an open that nobody serves, and in a new generation"
            );
            indexes.relink_open(file, &before, open);
        }
    }

    /// Changes the binding of an open, and only the indexes that follow from it. One entry may do this for hundreds of
    /// thousands of opens.
    pub(crate) fn bind_open(&mut self, id: OpenId, binding: OpenBinding) {
        let Some(file) = self.state.file_of_open(id) else {
            return inconsistency::report("an open is changed after its end");
        };
        self.track_write(file);
        let ClusterState { files, indexes, .. } = &mut *self.state;
        let Some(state) = files.get_mut(&file) else { return };
        let mut previous = None;
        Arc::make_mut(state).opens.update_binding(id, |open| {
            invariant!(!open.is_closing(), "a closing open stays closing");
            invariant!(
                !matches!(binding, OpenBinding::Disconnected { .. })
                    || open.timeout_millis().is_some(),
                "only an open with a timeout waits for its client"
            );
            previous = open.bound_to();
            indexes.unlink_binding(file, open);
            open.binding = binding;
            indexes.link_binding(file, open);
        });
        if let Some((_, session)) = previous {
            self.state.remove_provisional(session, id);
        }
    }

    /// Removes an open from its file, and returns both.
    pub(super) fn remove_open(&mut self, id: OpenId) -> Option<(FileKey, Open)> {
        let file = self.state.file_of_open(id)?;
        let open = self.file_mut(file).opens.remove(id);
        invariant!(open.is_some(), "an open in the index is in its file");
        let open = open?;
        self.state.indexes.unlink_open(file, &open);
        if open.is_closing() {
            self.wake_waiters_of(&guards_of_close(file, &open));
        }
        if let Some((_, session)) = open.bound_to() {
            self.state.remove_provisional(session, id);
        }
        self.state.remove_unsynced(id);
        Some((file, open))
    }

    /// Changes, creates or removes a lease of a file.
    pub(super) fn update_lease(
        &mut self,
        file: FileKey,
        id: LeaseId,
        change: impl FnOnce(&mut FileState),
    ) {
        let before = self.lease_of(file, id);
        if let Some(lease) = &before {
            self.state.indexes.unlink_lease(file, id, lease);
        }
        change(self.file_mut(file));
        let Some(lease) = self.lease_of(file, id) else { return };
        invariant!(!self.state.indexes.leases.contains_key(&id), "a lease belongs to one file");
        invariant!(
            before.is_none_or(
                |before| before.breaking.is_none() || before.state.contains(lease.state)
            ),
            "a lease gains nothing during a break"
        );
        invariant!(
            lease.breaking.is_none_or(|breaking| lease.state.contains(breaking.target())),
            "a lease breaks to no more than it has"
        );
        self.state.indexes.link_lease(file, id, &lease);
    }

    fn lease_of(&self, file: FileKey, id: LeaseId) -> Option<Lease> {
        self.state.file(file)?.lease(id).cloned()
    }

    /// The open with its file, if it has that generation and `incarnation` serves it.
    pub(super) fn owned_open_with_file(
        &self,
        open: OpenRef,
        incarnation: NodeIncarnation,
    ) -> Result<(FileKey, &FileState, &Open), CommandRefusal> {
        let is_owned = |record: &Open| {
            record.generation == open.generation
                && record.bound_to().is_some_and(|(bound, _)| bound == incarnation)
        };
        self.state
            .open_with_file(open.open)
            .filter(|(_, _, record)| is_owned(record))
            .ok_or(CommandRefusal::StaleOpen)
    }

    /// The open, if it has that generation and `incarnation` serves it.
    pub(super) fn owned_open(
        &self,
        open: OpenRef,
        incarnation: NodeIncarnation,
    ) -> Result<&Open, CommandRefusal> {
        self.owned_open_with_file(open, incarnation).map(|(_, _, record)| record)
    }

    /// The file of an open, if the open has that generation and `incarnation` serves it.
    pub(super) fn file_of_owned_open(
        &self,
        open: OpenRef,
        incarnation: NodeIncarnation,
    ) -> Result<FileKey, CommandRefusal> {
        self.owned_open_with_file(open, incarnation).map(|(file, _, _)| file)
    }
}
