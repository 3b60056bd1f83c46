//! Writes that are only in the cache of a host. [MS-FSA] 2.1.5.7 and [MS-SMB2] 3.3.5.13 make data stable only at a
//! FLUSH or with write-through. Holdfast also does at a CLOSE, and for every write to a continuously available
//! share.
//!
//! A client must learn of a loss: an open that has lost writes cannot be reconnected.

use super::ServerModel;
use super::step::ModelStep;
use crate::operation::{HistoryHandleId, ModelDurability};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct UnflushedWrite {
    writer: HistoryHandleId,
    blocks_before: Vec<u8>,
}

impl ServerModel {
    /// True if the open has unflushed writes, and its node may have failed.
    pub(super) fn may_lose_writes(&self, handle: HistoryHandleId) -> bool {
        let open = &self.opens[&handle];
        self.tree.streams[&open.stream].unflushed.iter().any(|write| write.writer == handle)
            && open.is_connected
            && self.may_be_lost(open.client)
    }
}

impl ModelStep<'_> {
    /// Remembers the content before a write.
    pub fn record_write(&mut self, handle: HistoryHandleId) {
        if !self.tolerances.volatile_writes {
            return;
        }
        let open = self.opens[&handle].clone();
        let is_stable = self.sessions[&open.client].share.continuously_available;
        let stream = self.tree.stream_mut(open.stream);
        let write = UnflushedWrite { writer: handle, blocks_before: stream.blocks.clone() };
        match is_stable {
            true => stream.unflushed.clear(),
            false => stream.unflushed.push(write),
        }
    }

    /// Makes the writes of an open stable, and all before them.
    pub fn flush(&mut self, handle: HistoryHandleId) {
        let stream = self.opens[&handle].stream;
        let unflushed = &self.tree.streams[&stream].unflushed;
        if let Some(last) = unflushed.iter().rposition(|write| write.writer == handle) {
            self.tree.stream_mut(stream).unflushed.drain(..=last);
        }
    }

    /// Undoes one write of an open, and all after it. Those were in the same cache, so their opens have failed too.
    pub fn lose_writes(&mut self, handle: HistoryHandleId) {
        let stream = self.opens[&handle].stream;
        let first = self.choose(self.tree.streams[&stream].unflushed.len());
        let lost = self.tree.streams[&stream].unflushed[first..].to_vec();
        if lost[0].writer != handle || !lost.iter().all(|write| self.may_lose_writes(write.writer))
        {
            return;
        }
        for write in &lost {
            self.open_mut(write.writer).durability = ModelDurability::Volatile;
        }
        let stream = self.tree.stream_mut(stream);
        stream.blocks.clone_from(&lost[0].blocks_before);
        stream.unflushed.truncate(first);
    }
}
