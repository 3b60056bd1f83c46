//! Opens a previous version of a file, which the client requests by "TWrp" ([MS-SMB2] 3.3.5.9.4) or
//! by an `@GMT-` token in the name. The share as it was then takes the place of the share.

use std::sync::Arc;

use holdfast_cluster::command::ShareSettings;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::DiskTree;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::srv_enumerate_snapshots::parse_token;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{AccessMask, FileTime, OplockLevel};
use holdfast_vfs::VfsError;

/// Maximum access to a previous version.
const READ_ONLY_ACCESS: AccessMask =
    AccessMask(AccessMask::FILE_GENERIC_READ.0 | AccessMask::FILE_GENERIC_EXECUTE.0);

/// Returns the context in which the request is served. Snapshots never change, so there is nothing
/// to lease, and a client can simply repeat an open that was lost.
pub(super) async fn switch_to_snapshot(
    ctx: RequestContext,
    request: &mut CreateRequest,
) -> Result<RequestContext, RequestFailure> {
    let token = take_token(&mut request.name);
    let requested = request.contexts.timewarp.take().map(|timewarp| timewarp.timestamp);
    let Some(snapshot_time) = requested.or(token) else { return Ok(ctx) };
    let share = ctx.tree.root.path.clone();
    let root = match ctx
        .namespace()
        .await?
        .snapshot_share_root(ctx.node.issuer(), &share, snapshot_time)
        .await
    {
        Err(VfsError::PathNotFound) => return Err(NtStatus::OBJECT_NAME_NOT_FOUND.into()),
        root => root?,
    };
    let contexts = &mut request.contexts;
    contexts.durable_request = None;
    contexts.durable_request_v2 = None;
    contexts.lease = None;
    request.requested_oplock_level = OplockLevel::NONE;
    let settings = ShareSettings {
        read_only: true,
        continuously_available: false,
        ..ctx.tree.settings.clone()
    };
    let maximal_access = ctx.tree.maximal_access & READ_ONLY_ACCESS;
    let tree = DiskTree { settings, maximal_access, root, ..DiskTree::clone(&ctx.tree) };
    Ok(RequestContext { tree: Arc::new(tree), ..ctx })
}

/// Removes the first `@GMT-` token from a path, and returns its time. It may be any component.
fn take_token(name: &mut String) -> Option<FileTime> {
    if !name.contains("@GMT-") {
        return None;
    }
    let mut components: Vec<&str> = name.split('\\').collect();
    let (index, time) = components
        .iter()
        .enumerate()
        .find_map(|(index, component)| Some((index, parse_token(component)?)))?;
    components.remove(index);
    *name = components.join("\\");
    Some(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_token_is_removed_from_the_path() {
        let token = "@GMT-2024.02.29-12.34.56";
        let time = parse_token(token);
        for (name, rest) in [
            (token.to_owned(), ""),
            (format!(r"{token}\dir\f"), r"dir\f"),
            (format!(r"dir\{token}\f"), r"dir\f"),
            (format!(r"dir\{token}"), "dir"),
        ] {
            let mut name = name;
            assert_eq!(take_token(&mut name), time);
            assert_eq!(name, rest);
        }
        let mut other = r"dir\@GMT-today".to_owned();
        assert_eq!(take_token(&mut other), None);
        assert_eq!(other, r"dir\@GMT-today");
    }
}
