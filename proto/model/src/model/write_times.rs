//! A last write time that a client has set. Changes through the same open keep it ([MS-FSA] 2.1.5.15.2, 2.1.4.17:
//! Open.UserSetModificationTime), so it does not matter whether the server serves them before or after.
//!
//! The model has no clock. It judges the time only from its setting until anything else may have changed it.

use holdfast_proto::types::AccessMask;

use super::step::ModelStep;
use super::tree::FileId;
use super::{RequestStatus, ServerModel};
use crate::event::{HistoryRequestId, ModelValue};
use crate::operation::{
    ClientOperation, HandleOperation, HistoryHandleId, ModelDurability, ModelFileKind,
};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct ExplicitWriteTime {
    /// The open through which it was set.
    setter: HistoryHandleId,
    value: u8,
}

impl ServerModel {
    /// Records that a new request overlaps all unanswered ones. True if it is a query that overlaps none.
    pub(super) fn begin_overlap(&mut self, operation: &ClientOperation) -> bool {
        if self.requests.values().any(|request| request.is_undisturbed_query) {
            self.requests.values_mut().for_each(|request| request.is_undisturbed_query = false);
        }
        let is_query = matches!(
            operation,
            ClientOperation::Stat(..) | ClientOperation::OnHandle(_, HandleOperation::Query)
        );
        is_query && self.requests.is_empty() && self.outbox.is_empty()
    }

    /// The last write time for a query. A server on POSIX restores the time after each write, and may show another meanwhile.
    pub(super) fn write_time(&self, query: HistoryRequestId, file: FileId) -> ModelValue<u8> {
        match self.tree.files[&file].write_time {
            Some(time) if self.requests[&query].is_undisturbed_query => ModelValue::Is(time.value),
            _ => ModelValue::Any,
        }
    }
}

impl ModelStep<'_> {
    pub fn set_write_time(&mut self, setter: HistoryHandleId, value: u8) {
        let stream = self.opens[&setter].stream;
        // A server may put off the time of another open's write until that is closed.
        let has_other_writer = self.opens.iter().any(|(handle, open)| {
            *handle != setter
                && open.stream.file == stream.file
                && (open.access.contains(AccessMask::WRITE_DATA) || open.awaits_truncation)
        });
        // The removal of a named stream, and a move into a recycle bin, may count as writes. A node may fail before it has
        // restored the time.
        let is_judged = self.tree.kind(stream) == ModelFileKind::File
            && self.tree.streams.keys().all(|id| id.file != stream.file || id.name.is_none())
            && !(has_other_writer || self.tolerances.recycle_bin || self.tolerances.failures);
        self.tree.file_mut(stream.file).write_time =
            is_judged.then_some(ExplicitWriteTime { setter, value });
    }

    /// Lets a change of data set the last write time, unless its open has set that.
    pub fn update_write_time(&mut self, id: HistoryRequestId, handle: HistoryHandleId) {
        let open = &self.opens[&handle];
        let file = open.stream.file;
        // [MS-SMB2] 3.3.5.9.7 does not say that a reconnected open still holds its time. Nobody sees an abandoned request end.
        let keeps_time = self.tree.files[&file].write_time.is_some_and(|it| it.setter == handle)
            && open.durability == ModelDurability::Volatile
            && self.requests[&id].status != RequestStatus::Abandoned;
        if !keeps_time {
            self.forget_write_time(file);
        }
    }

    pub fn forget_write_time(&mut self, file: FileId) {
        if self.tree.files[&file].write_time.is_some() {
            self.tree.file_mut(file).write_time = None;
        }
    }
}
