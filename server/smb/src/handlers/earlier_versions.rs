//! FSCTL_SRV_ENUMERATE_SNAPSHOTS ([MS-SMB2] 3.3.5.15.1): lists the times of the snapshots that
//! contain a file.

use holdfast_cluster::command::Place;
use holdfast_node::request::{Failure, HandlerResult, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{FsctlPayload, SrvSnapshotArray};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::FileTime;
use holdfast_vfs::{VfsError, VolumePath, foreign_names, is_stream};

use super::ioctl::reply;

/// Minimum size of the client's buffer.
const ROOM_MIN: u32 = 16;

/// Lists the previous versions of an open file, by its current name.
pub(super) async fn enumerate(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    if request.max_output_response < ROOM_MIN {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    let place = open.state.lock().place.clone();
    let share = VolumePath::parse(&ctx.tree.settings.path)?;
    let names = names_below(&open.root, &place)?;
    let mut versions = Vec::new();
    for at in ctx.tree.volume.snapshots(ctx.node.issuer()).await? {
        if was_there(ctx, &share, &names, at).await? {
            versions.push(at);
        }
    }
    let room = request.max_output_response as usize;
    Ok(reply(open, request, SrvSnapshotArray::within(versions, room).to_bytes()))
}

/// The path of a file below its share, whichever of its streams is open.
fn names_below(root: &VolumePath, place: &Place) -> Result<Vec<String>, VfsError> {
    let path = VolumePath::parse(&place.path)?;
    let names = path.components().skip(root.components().count()).filter(|name| !is_stream(name));
    Ok(names.map(|name| foreign_names::told(name).into_owned()).collect())
}

async fn was_there(
    ctx: &RequestContext,
    share: &VolumePath,
    names: &[String],
    at: FileTime,
) -> Result<bool, Failure> {
    let volume = &ctx.tree.volume;
    let by = ctx.node.issuer();
    let found = match volume.root_at(by, share, at).await {
        Ok(_) if names.is_empty() => return Ok(true),
        Ok(root) => {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            volume.resolve(by, &root, &names).await.map(|resolved| resolved.leaf.is_some())
        }
        Err(error) => Err(error),
    };
    match found {
        // The snapshot may have been removed meanwhile.
        Err(
            VfsError::PathNotFound
            | VfsError::ReparsePointInPath { .. }
            | VfsError::Replaced { .. },
        ) => Ok(false),
        found => Ok(found?),
    }
}
