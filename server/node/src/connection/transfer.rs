//! A connection as a handover carries it.

use std::sync::atomic::Ordering;

use holdfast_cluster::encoding::{EncodingError, ProtobufCodec};
use holdfast_cluster::state::WaitNumber;
use holdfast_proto::pb::handover as pb;
use holdfast_proto::types::{FileId, SessionId};

use super::{Connection, StreamBuffers, SuspendedCompound};
use crate::framing::{InboundRequest, ProtocolState};

impl Connection {
    /// Describes a detached connection, and forgets its sessions with their keys.
    pub(crate) fn export(&self, buffers: StreamBuffers) -> pb::Connection {
        let channels = std::mem::take(&mut *self.sessions.lock());
        let suspended = self.transit.take_suspended();
        pb::Connection {
            id: self.id.0,
            path: self.path.as_ref().map(ProtobufCodec::to_pb),
            protocol: Some(self.core.lock().to_pb()),
            channels: channels.values().map(|channel| channel.security.channel_to_pb()).collect(),
            logon_failures: self.logon_failures.load(Ordering::Relaxed),
            unread: buffers.unread,
            unsent: buffers.unsent,
            suspended: suspended.into_iter().map(SuspendedCompound::into_pb).collect(),
        }
    }

    /// Gives a new connection the state of one that another node has exported, except for its channels. It stays paused.
    pub(crate) fn import(&self, exported: pb::Connection) -> Result<StreamBuffers, EncodingError> {
        let protocol = exported.protocol.as_ref().and_then(ProtocolState::from_pb);
        *self.core.lock() = protocol.ok_or(EncodingError::OutOfRange("the protocol state"))?;
        self.logon_failures.store(exported.logon_failures, Ordering::Relaxed);
        self.pause_reading();
        for compound in exported.suspended {
            let compound = SuspendedCompound::from_pb(compound);
            let rejected =
                self.transit.keep(compound.ok_or(EncodingError::OutOfRange("a waiting request"))?);
            assert!(rejected.is_none(), "a paused connection keeps its compounds");
        }
        Ok(StreamBuffers { unread: exported.unread, unsent: exported.unsent })
    }
}

impl SuspendedCompound {
    fn into_pb(self) -> pb::SuspendedCompound {
        let file_id = |FileId { persistent, volatile }| pb::FileId { persistent, volatile };
        pb::SuspendedCompound {
            requests: self.requests.into_iter().map(InboundRequest::into_pb).collect(),
            session: self.session.0,
            tree: self.tree,
            file_id: self.file_id.map(file_id),
            uses_separate_frames: self.uses_separate_frames,
            has_interim_response: self.has_interim_response,
            place: self.place.map(|place| place.0),
        }
    }

    fn from_pb(compound: pb::SuspendedCompound) -> Option<SuspendedCompound> {
        let file_id = |pb::FileId { persistent, volatile }| FileId { persistent, volatile };
        let requests = compound.requests.into_iter().map(InboundRequest::from_pb);
        Some(SuspendedCompound {
            requests: requests.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())?,
            session: SessionId(compound.session),
            tree: compound.tree,
            file_id: compound.file_id.map(file_id),
            uses_separate_frames: compound.uses_separate_frames,
            has_interim_response: compound.has_interim_response,
            place: compound.place.map(WaitNumber),
        })
    }
}
