//! Changes of data whose response has not reached the client. Others can read a change at once, but it has to be stable
//! only at its response ([MS-SMB2] 3.3.5.13) or at a FLUSH ([MS-FSA] 2.1.5.7). Until then a power cut of the storage can
//! undo it, also on a continuously available share.

use super::ServerModel;
use super::step::ModelStep;
use super::tree::StreamId;
use crate::event::{HistoryRequestId, ServerMessage};
use crate::operation::HistoryHandleId;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct UnacknowledgedChange {
    request: HistoryRequestId,
    blocks_before: Vec<u8>,
}

impl ServerModel {
    /// The streams that a power cut may revert now. No session survives a power cut.
    pub(super) fn revertible_streams(&self) -> impl Iterator<Item = StreamId> {
        let streams = self.tree.streams.iter().filter(|(_, stream)| {
            !stream.unacknowledged.is_empty()
                && self.sessions.keys().all(|client| self.may_be_lost(*client))
        });
        streams.map(|(id, _)| *id)
    }

    /// Makes the change of an answered request stable, and all before it in its stream.
    pub(super) fn acknowledge_change(&mut self, request: HistoryRequestId) {
        let found = self.tree.streams.iter().find_map(|(id, stream)| {
            Some((*id, stream.unacknowledged.iter().position(|change| change.request == request)?))
        });
        if let Some((stream, position)) = found {
            self.tree.stream_mut(stream).unacknowledged.drain(..=position);
        }
    }
}

impl ModelStep<'_> {
    /// Remembers the content before a request changes or flushes it.
    pub fn record_unacknowledged(&mut self, request: HistoryRequestId, handle: HistoryHandleId) {
        if self.tolerances.storage_power_cuts {
            let id = self.opens[&handle].stream;
            let stream = self.tree.stream_mut(id);
            let blocks_before = stream.blocks.clone();
            stream.unacknowledged.push(UnacknowledgedChange { request, blocks_before });
        }
    }

    /// Undoes one unacknowledged change, and all after it. None of them is answered any more.
    pub fn revert_unacknowledged(&mut self, id: StreamId) {
        let first = self.choose(self.tree.streams[&id].unacknowledged.len());
        let stream = self.tree.stream_mut(id);
        let lost = stream.unacknowledged.split_off(first);
        stream.blocks.clone_from(&lost[0].blocks_before);
        self.outbox.retain(|(_, message)| match message {
            ServerMessage::Response(id, _) => lost.iter().all(|change| change.request != *id),
            ServerMessage::BreakNotification(_) => true,
        });
    }
}
