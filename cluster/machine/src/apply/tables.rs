//! Changes of one row together with the indexes that follow from it. The tables of files and opens are changed only
//! through these functions.

use std::sync::Arc;

use holdfast_proto::types::OpenId;

use super::*;
use crate::command::OpenRef;
use crate::state::{Binding, FileState, Lease, LeaseId, Open};

impl Transition<'_> {
    /// The state of a file, created if there is none.
    pub(super) fn file_mut(&mut self, key: FileKey) -> &mut FileState {
        self.trace_write(key);
        let State { files, counterpart, .. } = &mut *self.state;
        // A local step that writes a file of the log is dropped. Until it ends, it works on a copy.
        let in_log = || counterpart.as_ref().and_then(|log| log.files.get(&key)).cloned();
        Arc::make_mut(files.entry(key).or_insert_with(|| in_log().unwrap_or_default()))
    }

    fn trace_write(&mut self, file: FileKey) {
        if let Some(trace) = &mut self.trace {
            trace.written_files.insert(file);
        }
    }

    /// Marks a file: the requests that wait there are decided again.
    pub(super) fn touch(&mut self, file: FileKey) {
        self.trace_write(file);
        self.touched_files.insert(file);
    }

    /// Removes the state of a file that is not in use any more.
    pub(super) fn tidy(&mut self, key: FileKey) {
        if self.state.file(key).is_some_and(FileState::is_idle) {
            self.state.files.remove(&key);
        }
    }

    /// Adds an open to its file.
    pub(super) fn add_open(&mut self, file: FileKey, open: Open) {
        self.state.indexes.link_open(file, &open);
        self.file_mut(file).opens.insert(open);
    }

    /// Changes an open in place.
    pub(super) fn change_open(&mut self, id: OpenId, change: impl FnOnce(&mut Open)) {
        let Some(file) = self.state.file_of(id) else { return };
        self.trace_write(file);
        let State { files, indexes, .. } = &mut *self.state;
        let Some(state) = files.get_mut(&file) else { return };
        if let Some((before, open)) = Arc::make_mut(state).opens.change(id, change) {
            indexes.relink_open(file, &before, open);
        }
    }

    /// Changes the binding of an open, and only the indexes that follow from it. One entry may do this for hundreds of
    /// thousands of opens.
    pub(super) fn bind_open(&mut self, id: OpenId, binding: Binding) {
        let Some(file) = self.state.file_of(id) else { return };
        self.trace_write(file);
        let State { files, indexes, .. } = &mut *self.state;
        let Some(state) = files.get_mut(&file) else { return };
        Arc::make_mut(state).opens.bind(id, |open| {
            indexes.unlink_binding(open);
            open.binding = binding;
            indexes.link_binding(open);
        });
    }

    /// Removes an open from its file, and returns both.
    pub(super) fn take_open(&mut self, id: OpenId) -> Option<(FileKey, Open)> {
        let file = self.state.file_of(id)?;
        let open = self.file_mut(file).opens.remove(id)?;
        self.state.indexes.unlink_open(file, &open);
        Some((file, open))
    }

    /// Changes, creates or removes a lease of a file.
    pub(super) fn change_lease(
        &mut self,
        file: FileKey,
        id: LeaseId,
        change: impl FnOnce(&mut FileState),
    ) {
        if let Some(lease) = self.lease_of(file, id) {
            self.state.indexes.unlink_lease(file, id, &lease);
        }
        change(self.file_mut(file));
        if let Some(lease) = self.lease_of(file, id) {
            self.state.indexes.link_lease(file, id, &lease);
        }
    }

    fn lease_of(&self, file: FileKey, id: LeaseId) -> Option<Lease> {
        self.state.file(file)?.lease(id).cloned()
    }

    /// The open, if it has that generation and `life` serves it.
    pub(super) fn own_open(&self, open: OpenRef, life: NodeLife) -> Result<&Open, Refusal> {
        self.state
            .open_at(open)
            .filter(|found| found.bound_to().is_some_and(|(bound, _)| bound == life))
            .ok_or(Refusal::StaleOpen)
    }

    /// The file of an open, if the open has that generation and `life` serves it.
    pub(super) fn own_file(&self, open: OpenRef, life: NodeLife) -> Result<FileKey, Refusal> {
        self.own_open(open, life)?;
        self.state.file_of(open.open).ok_or(Refusal::StaleOpen)
    }
}
