//! Encoding of the changes that nodes forward to the leader.

use bytes::Bytes;
use holdfast_proto::pb::log as pb;
use prost::Message;

use super::EncodingError;
use super::record::{choice, record};
use super::value::ProtobufCodec;
use crate::change::{ChangeReport, DirectoryChange, ForwardedChange};
use crate::state::DelegationScope;

record!(ForwardedChange => pb::ForwardedChange { change: msg, staged_intent: opt });
record!(ChangeReport => pb::ChangeReport { sender: msg, sequence: bare, changes: many, watched_by_sender: many });

choice!(DirectoryChange => pb::DirectoryChange, pb::directory_change::Kind {
    Added(pb::directory_change::Name) { location: msg, directory: bare },
    Removed(pb::directory_change::Name) { location: msg, directory: bare },
    Renamed(pb::directory_change::Renamed) { from: msg, to: msg, directory: bare, replaced: bare },
    Modified(pb::directory_change::Modified) { location: msg, filter: bare },
    DeletePending(pb::directory_change::DeletePending) { dir: msg },
    DelegationReturned(pb::directory_change::DelegationReturned) { dir: msg, scope: bare },
    TreeRestored(pb::directory_change::TreeRestored) { dir: msg },
    Unknown(pb::directory_change::Unknown) { parents: many, ancestors: many, filter: bare },
});

impl ProtobufCodec for DelegationScope {
    type Pb = bool;

    fn to_pb(&self) -> bool {
        *self == DelegationScope::Tree
    }

    fn from_pb(is_tree: bool) -> Result<DelegationScope, EncodingError> {
        Ok(if is_tree { DelegationScope::Tree } else { DelegationScope::Directory })
    }
}

pub fn encode_change_report(report: &ChangeReport) -> Bytes {
    report.to_pb().encode_to_vec().into()
}

pub fn decode_change_report(bytes: &[u8]) -> Result<ChangeReport, EncodingError> {
    let message = pb::ChangeReport::decode(bytes)
        .map_err(|error| EncodingError::Malformed(error.to_string()))?;
    ProtobufCodec::from_pb(message)
}
