//! TREE_CONNECT ([MS-SMB2] 3.3.5.7). If the request is signed, its signature was checked before.

use std::sync::Arc;

use holdfast_cluster::command::ShareSettings;
use holdfast_node::framing::ClientMisuse;
use holdfast_node::home_directories;
use holdfast_node::request::nt_status;
use holdfast_node::request::{
    AssignedId, HandlerResponse, HandlerResult, RequestFailure, SessionContext,
};
use holdfast_node::session::volume_for_share;
use holdfast_node::session::{DiskTree, TreeConnect, audit_mask, maximal_access};
use holdfast_node::volume::Volume;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::tree_connect::{ShareCapabilities, ShareFlags, ShareType};
use holdfast_proto::msg::{TreeConnectRequest, TreeConnectResponse};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{AccessMask, Dialect, ShareId};
use holdfast_rpc::IPC_SHARE;
use holdfast_vfs::{DirRef, VfsError, VolumePath};
use tracing::{error, info};

use crate::handlers::{audit, lingering_sessions, reclaim_hold, reclaim_retries};

/// The longest name of a share ([MS-FSCC] 2.1.6).
const SHARE_NAME_MAX: usize = 80;

/// Characters that a share's name must not contain, besides control characters ([MS-FSCC] 2.1.6).
const SHARE_NAME_FORBIDS: &str = "\"\\/[]:|<>+=;,*?";

/// The longest name of a server ([MS-SMB2] 2.2.9).
const SERVER_NAME_MAX: usize = 255;

/// IPC$ has no settings that could demand a signature.
const IPC_ACCEPTS_UNSIGNED: bool = true;

/// Refuses unsigned requests if the share does not accept them, or if the client has signed before.
fn check_signature(context: &SessionContext, accepts_unsigned: bool) -> Result<(), NtStatus> {
    let protected = context.info.signed || context.info.encrypted;
    if protected || accepts_unsigned && context.session.signing.accept_unsigned() {
        return Ok(());
    }
    context.connection.log_misuse(Opcode::TREE_CONNECT, ClientMisuse::Unsigned);
    Err(NtStatus::ACCESS_DENIED)
}

/// Connects a session to a share.
pub async fn handle(context: SessionContext, request: TreeConnectRequest) -> HandlerResult {
    context.connection.record_recovery_step();
    let name = share_name(&request.path)?;
    if name.eq_ignore_ascii_case(IPC_SHARE) {
        check_signature(&context, IPC_ACCEPTS_UNSIGNED)?;
        return connect_ipc(&context);
    }
    let ShareLookup { id, settings, maximal_access, access_changed, audit } =
        find_share(&context, name).await?;
    check_signature(&context, settings.accept_unsigned)?;
    if settings.encrypt
        && !context.session.security.can_encrypt()
        && context.node.cluster.state().rejects_unencrypted()
    {
        let session = &context.session;
        info!(session = %session.id, user = %session.user, share = %settings.name,
            peer = %context.connection.peer, dialect = %session.security.terms().dialect,
            "tree connect refused: the share demands encryption, and the client offers no cipher");
        audit::record_refused_share(&context, &settings.name, audit);
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    lingering_sessions::wait_at_tree_connect(&context, settings.volume).await?;
    let opened = open_root(&context, &settings).await;
    let (volume, root) =
        opened.map_err(|failure| reclaim_retries::tree_connect_failure(&context, id, failure))?;
    let tree = context.session.insert_tree(|tree_id| {
        TreeConnect::Disk(Arc::new(DiskTree {
            id: tree_id,
            share: id,
            settings: settings.clone(),
            maximal_access,
            access_changed,
            audit,
            volume,
            root,
        }))
    });
    let tree = tree.map_err(|_| NtStatus::INSUFFICIENT_RESOURCES)?;
    info!(session = %context.session.id, user = %context.session.user, share = %settings.name,
        tree = tree.id(), "tree connected");
    reclaim_hold::begin(&context, id);
    let available = context.node.cluster.state().is_continuously_available(&settings);
    let dialect = context.session.security.terms().dialect;
    let mut response = respond(&settings, dialect, available, maximal_access);
    // Clients then register with a witness, which notifies them if this node is lost.
    if response.capabilities.contains(ShareCapabilities::CONTINUOUS_AVAILABILITY)
        && context.node.witness.is_listening()
    {
        response.capabilities |= ShareCapabilities::CLUSTER;
    }
    Ok(HandlerResponse::success(response).with_assigned_id(AssignedId::Tree(tree.id())))
}

/// The share's name in `\\server\share` (2.2.9). The server's name may be any alias.
fn share_name(path: &str) -> Result<&str, NtStatus> {
    let rest = path.strip_prefix(r"\\").ok_or(NtStatus::INVALID_PARAMETER)?;
    let (server, share) = rest.split_once('\\').ok_or(NtStatus::INVALID_PARAMETER)?;
    let fits = |name: &str, max| !name.is_empty() && name.encode_utf16().count() <= max;
    let illegal = |c: char| c < ' ' || SHARE_NAME_FORBIDS.contains(c);
    if !fits(server, SERVER_NAME_MAX) || !fits(share, SHARE_NAME_MAX) || share.contains(illegal) {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    Ok(share)
}

/// A share, and what it lets the user do.
struct ShareLookup {
    id: ShareId,
    settings: ShareSettings,
    maximal_access: AccessMask,
    access_changed: u64,
    audit: u32,
}

/// Finds a share that the user may use. Before it is refused, the replica has to catch up with the
/// leader: an administrator may just have added the share, or the right to it.
async fn find_share(context: &SessionContext, name: &str) -> Result<ShareLookup, RequestFailure> {
    let session = &context.session;
    let client = context.connection.client_address();
    let look_up = || {
        let state = context.node.cluster.state();
        let share = home_directories::share_for(&state, name, &session.user)?;
        Some(ShareLookup {
            id: share.id,
            settings: share.settings.clone(),
            maximal_access: maximal_access(&share.settings, &share.access, session.token()),
            access_changed: state.access_changed_index(),
            audit: audit_mask(&state, share),
        })
    };
    let may_use = |found: &ShareLookup| {
        found.maximal_access != AccessMask::NONE
            && found.settings.policy.admits(client)
            && found.settings.policy.admits_dialect(session.security.terms().dialect)
    };
    if let Some(found) = look_up().filter(may_use) {
        return Ok(found);
    }
    context.node.cluster.read_index().await?;
    let found = look_up().ok_or(NtStatus::BAD_NETWORK_NAME)?;
    if !may_use(&found) {
        info!(session = %session.id, user = %session.user, share = %found.settings.name,
            ?client, "tree connect refused: the share is not open to this user or network");
        audit::record_refused_share(context, &found.settings.name, found.audit);
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    Ok(found)
}

async fn open_root(
    context: &SessionContext,
    settings: &ShareSettings,
) -> Result<(Volume, DirRef), RequestFailure> {
    let node = &context.node;
    // Taken before the checks: a move waits for this reference, or the checks see the move.
    let volume = node.volume(settings.volume);
    if volume.is_none() && !node.storage_health.volumes().contains(&settings.volume) {
        error!(
            share = %settings.name, volume = %settings.volume,
            "this node does not serve the share's volume: see `holdfast status`"
        );
        return Err(NtStatus::BAD_NETWORK_NAME.into());
    }
    // Clients give their persistent opens up if they get STATUS_BAD_NETWORK_NAME.
    if node.storage_health.rejects_clients() {
        return Err(RequestFailure::NotReady);
    }
    let Some(volume) = volume.filter(|_| node.storage_health.serves(settings.volume)) else {
        return Err(NtStatus::SHARE_UNAVAILABLE.into());
    };
    let path = VolumePath::parse(&settings.path)?;
    let namespace = volume.enter(&node.gate).await?;
    let root = match namespace.share_root(node.issuer(), &path).await {
        Ok(root) if settings.policy.home_directories => {
            Box::pin(home_directories::open(node, &*namespace, settings, &root, &context.session))
                .await
        }
        root => root,
    };
    match root {
        Ok(root) => Ok((volume_for_share(&volume, settings), root)),
        Err(error @ (VfsError::Unavailable | VfsError::Fenced)) => Err(error.into()),
        Err(error) => {
            error!(share = %settings.name, user = %context.session.user, %error, "cannot open the share's directory");
            match nt_status::from_vfs_error(&error) {
                status @ (NtStatus::ACCESS_DENIED | NtStatus::INSUFFICIENT_RESOURCES) => {
                    Err(status.into())
                }
                _ => Err(NtStatus::BAD_NETWORK_NAME.into()),
            }
        }
    }
}

/// Builds the response, without flags that older dialects do not have.
fn respond(
    settings: &ShareSettings,
    dialect: Dialect,
    available: bool,
    maximal_access: AccessMask,
) -> TreeConnectResponse {
    let mut response = TreeConnectResponse {
        share_type: ShareType::DISK,
        share_flags: ShareFlags::NONE,
        capabilities: ShareCapabilities::NONE,
        maximal_access,
    };
    if settings.encrypt && dialect >= Dialect::SMB_3_0 {
        response.share_flags |= ShareFlags::ENCRYPT_DATA;
    }
    if settings.hide_unreadable {
        response.share_flags |= ShareFlags::ACCESS_BASED_DIRECTORY_ENUM;
    }
    if available && dialect >= Dialect::SMB_3_0 {
        response.capabilities |= ShareCapabilities::CONTINUOUS_AVAILABILITY;
    }
    if settings.policy.scale_out && dialect >= Dialect::SMB_3_0 {
        response.capabilities |= ShareCapabilities::SCALEOUT | ShareCapabilities::CLUSTER;
    }
    if !settings.policy.dfs_links.is_empty() {
        response.share_flags |= ShareFlags::DFS | ShareFlags::DFS_ROOT;
        response.capabilities |= ShareCapabilities::DFS;
    }
    response
}

fn connect_ipc(context: &SessionContext) -> HandlerResult {
    let tree = context.session.insert_tree(TreeConnect::Ipc);
    let tree = tree.map_err(|_| NtStatus::INSUFFICIENT_RESOURCES)?;
    let response = TreeConnectResponse {
        share_type: ShareType::PIPE,
        share_flags: ShareFlags::NO_CACHING,
        capabilities: ShareCapabilities::NONE,
        maximal_access: AccessMask::FILE_ALL,
    };
    Ok(HandlerResponse::success(response).with_assigned_id(AssignedId::Tree(tree.id())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_names_are_parsed_or_refused() {
        assert_eq!(share_name(r"\\server\Data"), Ok("Data"));
        assert_eq!(share_name(r"\\10.0.0.1\IPC$"), Ok("IPC$"));
        let malformed = Err(NtStatus::INVALID_PARAMETER);
        for bad in ["", r"\\", r"\\server", r"\\server\", r"server\data", r"\\s\a\b", r"\\\a"] {
            assert_eq!(share_name(bad), malformed, "{bad}");
        }
        for bad in [r"\\s\a*", "\\\\s\\a\u{1f}", r"\\s\a/b"] {
            assert_eq!(share_name(bad), malformed, "{bad}");
        }
        let path = |server: usize, share: usize| {
            format!(r"\\{}\{}", "s".repeat(server), "x".repeat(share))
        };
        assert!(share_name(&path(255, 80)).is_ok());
        assert_eq!(share_name(&path(255, 81)), malformed);
        assert_eq!(share_name(&path(256, 80)), malformed);
    }
}
