//! The id that a client keeps when its transient open of a share's root is recorded in the log.
//!
//! The recorded open has another id than the FileId.Persistent that the client holds. The client's id is therefore stored as the
//! CreateGuid, which a transient open never has, and by which every node can find the open.

use holdfast_cluster::state::limits::OPEN_ID_END;
use holdfast_proto::types::{CreateGuid, Guid, OpenId};

const PREFIX: [u8; 8] = *b"holdfast";

/// The CreateGuid that stands for a FileId.Persistent. None unless that is the id of a transient open.
pub fn to_create_guid(id: OpenId) -> Option<CreateGuid> {
    let mut guid = [0; 16];
    guid[..8].copy_from_slice(&PREFIX);
    guid[8..].copy_from_slice(&id.0.to_le_bytes());
    (id.0 >= OPEN_ID_END).then_some(Guid(guid))
}

/// The inverse of [`to_create_guid`].
pub(super) fn from_create_guid(guid: CreateGuid) -> Option<OpenId> {
    let id = u64::from_le_bytes(guid.0.strip_prefix(&PREFIX)?.try_into().ok()?);
    (id >= OPEN_ID_END).then_some(OpenId(id))
}
