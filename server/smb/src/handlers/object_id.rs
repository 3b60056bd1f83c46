//! Object ids ([MS-FSA] 2.1.5.10.1, 2.1.5.10.13). Every file has one from the beginning. It is
//! derived from the file's key in the cluster, so that every node returns the same.

use holdfast_node::request::{HandlerResult, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{FsctlPayload, ObjectIdBuffer};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::{Guid, VolumeId};

use super::ioctl::reply;

/// Size of the response: a FILE_OBJECTID_BUFFER ([MS-FSCC] 2.1.3).
const OUTPUT_SIZE: u32 = 64;

/// Returns a file's object id.
pub(super) fn get_object_id(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    if request.max_output_response < OUTPUT_SIZE {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    // The object id belongs to the file, whichever of its streams is open.
    let location = open.state.lock().location.clone();
    let file = if location.is_stream() { location.parent } else { open.file };
    let object_id = Guid(file.file.to_le_bytes());
    let ids = ObjectIdBuffer {
        object_id,
        birth_volume_id: of_volume(ctx, open.file.volume),
        birth_object_id: object_id,
        domain_id: Guid::ZERO,
    };
    Ok(reply(open, request, ids.to_bytes()))
}

/// Object id of a volume.
pub(super) fn of_volume(ctx: &RequestContext, volume: VolumeId) -> Guid {
    let state = ctx.node.cluster.state();
    let mut id = state.cluster().map_or(Guid::ZERO, |cluster| cluster.cluster_id);
    id.0[15] ^= volume.0 as u8;
    id
}
