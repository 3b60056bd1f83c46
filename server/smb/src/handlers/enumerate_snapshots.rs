//! FSCTL_SRV_ENUMERATE_SNAPSHOTS ([MS-SMB2] 3.3.5.15.1): lists the times of the snapshots that
//! contain a file.

use holdfast_cluster::command::FileLocation;
use holdfast_node::request::{HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{FsctlPayload, SrvSnapshotArray};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::FileTime;
use holdfast_vfs::{VfsError, VolumePath, is_stream, name_translation};

use super::ioctl::reply;

/// Minimum size of the client's buffer.
const OUTPUT_SIZE_MIN: u32 = 16;

/// Lists the previous versions of an open file, by its current name.
pub(super) async fn enumerate(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    if request.max_output_response < OUTPUT_SIZE_MIN {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    let location = open.state.lock().location.clone();
    let share = ctx.tree.root.path.clone();
    let names = path_in_share(&open.root, &location)?;
    let mut versions = Vec::new();
    let snapshot_times = ctx.namespace().await?.snapshots(ctx.node.issuer()).await?;
    for snapshot_time in snapshot_times {
        if exists_in_snapshot(ctx, &share, &names, snapshot_time).await? {
            versions.push(snapshot_time);
        }
    }
    let capacity = request.max_output_response as usize;
    Ok(reply(open, request, SrvSnapshotArray::within(versions, capacity).to_bytes()))
}

/// The path of a file below its share, whichever of its streams is open.
fn path_in_share(root: &VolumePath, location: &FileLocation) -> Result<Vec<String>, VfsError> {
    let path = VolumePath::parse(&location.path)?;
    let names = path.components().skip(root.components().count()).filter(|name| !is_stream(name));
    Ok(names.map(|name| name_translation::to_client_name(name).into_owned()).collect())
}

async fn exists_in_snapshot(
    ctx: &RequestContext,
    share: &VolumePath,
    names: &[String],
    snapshot_time: FileTime,
) -> Result<bool, RequestFailure> {
    let volume = ctx.namespace().await?;
    let issuer = ctx.node.issuer();
    let found = match volume.snapshot_share_root(issuer, share, snapshot_time).await {
        Ok(_) if names.is_empty() => return Ok(true),
        Ok(root) => {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            volume.resolve(issuer, &root, &names).await.map(|resolved| resolved.leaf.is_some())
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
