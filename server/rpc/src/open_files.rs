//! Lists open files for administrators, and closes them ([MS-SRVS] 3.1.4.2, 3.1.4.4).

use std::collections::BTreeMap;

use holdfast_cluster::state::Open;
use holdfast_host::audit::AuditKind;
use holdfast_node::open_files::{self, CloseOpenError, SuspectedHolderPolicy};
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::rpc::srvsvc::{FileEnumRequest, FileEnumResponse, FileInfo, PageRequest};
use holdfast_proto::types::{FileKey, OpenId, Sid};
use holdfast_vfs::name_translation;

use super::{PipeCall, RpcContext, paging, principals, srvsvc};

/// Lists the open files that match a request.
pub(super) async fn enumerate(call: &PipeCall<'_>, request: &FileEnumRequest) -> FileEnumResponse {
    let FileEnumRequest { level, preferred_maximum_length, resume_handle, .. } = *request;
    let page = PageRequest { level, preferred_maximum_length, resume_handle };
    let prepared = prepare_list(call, request).await;
    call.with_context(|context| {
        let mut owners = BTreeMap::new();
        let files = context.state.opens().map(|(key, open)| {
            let owner = owners.entry(&open.owner).or_insert_with(|| name_of(context, &open.owner));
            info(context, key, open, owner)
        });
        let files = files.filter(|file| matches_filters(file, request));
        paging::page(page, prepared.map(|()| files), FileInfo::size)
    })
}

/// Checks the request, and has other nodes record the opens that only they know.
async fn prepare_list(call: &PipeCall<'_>, request: &FileEnumRequest) -> Result<(), NetStatus> {
    if !FileEnumResponse::supports(request.level) {
        return Err(NetStatus::INVALID_LEVEL);
    }
    call.require_administrator("list files", "")?;
    paging::check_filter(request.base_path.as_deref().unwrap_or_default())?;
    paging::check_filter(request.user_name.as_deref().unwrap_or_default())?;
    let recalled = open_files::recall_all_delegations(call.node, SuspectedHolderPolicy::Skip).await;
    recalled.map_err(|_| NetStatus::TIMEOUT)
}

fn matches_filters(file: &FileInfo, request: &FileEnumRequest) -> bool {
    let has_prefix = |base: &String| file.path.to_lowercase().starts_with(&base.to_lowercase());
    let is_user = |user: &String| user.is_empty() || file.user.eq_ignore_ascii_case(user);
    request.base_path.as_ref().is_none_or(has_prefix)
        && request.user_name.as_ref().is_none_or(is_user)
}

/// The user's name. That of a domain user has the domain in front, because the cluster may have a
/// user of the same name.
fn name_of(context: &RpcContext<'_>, owner: &Sid) -> String {
    if let Some(name) = context.state.domain_user(owner) {
        return name.to_owned();
    }
    principals::by_sid(context, owner).map_or_else(|| owner.to_string(), |known| known.name)
}

fn info(context: &RpcContext<'_>, key: FileKey, open: &Open, user: &str) -> FileInfo {
    FileInfo {
        id: file_id(open.id),
        permissions: open.access,
        locks: context.state.lock_count(key, open.id),
        path: path(context, open),
        user: user.to_owned(),
    }
}

/// Path of an open file. Its share is shown as a directory of a drive.
fn path(context: &RpcContext<'_>, open: &Open) -> String {
    let (share, below) = context.state.share_path(open);
    let Some(share) = share else { return below.to_owned() };
    let share = srvsvc::path_of(share);
    let below = name_translation::to_client_path(below);
    if below.is_empty() { share } else { format!("{share}\\{below}") }
}

/// Closes an open for good, whichever node serves it.
pub(super) async fn close(call: &PipeCall<'_>, id: u32) -> Result<(), NetStatus> {
    call.require_administrator("close file", "")?;
    let open = call.with_context(|context| find_open_to_close(id, context))?;
    let path = call.with_context(|context| Some(path(context, context.state.open(open)?)));
    call.audit(AuditKind::Administration, "close file", "", &path.unwrap_or_default());
    call.request.pending.announce_wait();
    open_files::close(call.node, open).await.map_err(|error| match error {
        CloseOpenError::NotFound => NetStatus::FILE_ID_NOT_FOUND,
        CloseOpenError::NoIncarnation => NetStatus::NOT_SUPPORTED,
        CloseOpenError::OutcomeUnknown => NetStatus::TIMEOUT,
    })
}

/// Finds the open that a client wants to close ([MS-SRVS] 3.1.4.4).
fn find_open_to_close(id: u32, context: &RpcContext<'_>) -> Result<OpenId, NetStatus> {
    let mut matching =
        context.state.opens().map(|(_, open)| open.id).filter(|open| file_id(*open) == id);
    match (matching.next(), matching.next()) {
        (Some(open), None) => Ok(open),
        // Several opens may have the same number. None is closed then, because it could be the
        // wrong one.
        _ => Err(NetStatus::FILE_ID_NOT_FOUND),
    }
}

/// The number by which clients know an open. It has half as many bits as the open's id.
fn file_id(open: OpenId) -> u32 {
    open.0 as u32
}
