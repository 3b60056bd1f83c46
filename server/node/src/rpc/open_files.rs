//! Lists open files for administrators, and closes them ([MS-SRVS] 3.1.4.2, 3.1.4.4).

use std::collections::BTreeMap;

use holdfast_cluster::state::Open;
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::rpc::srvsvc::{FileEnumRequest, FileEnumResponse, FileInfo};
use holdfast_proto::types::{FileKey, OpenId, Sid};
use holdfast_vfs::name_translation;

use super::{PipeCall, RpcContext, principals, srvsvc};
use crate::limits::PIPE_BUFFER_MAX;
use crate::open_files::{self, CloseOpenError};

/// Filters for a path or a user must be shorter than this, in UTF-16 units ([MS-SRVS] 3.1.4.2).
const FILTER_MAX: usize = 1024;

/// Lists the open files that match a request.
pub(super) fn enumerate(request: &FileEnumRequest, context: &RpcContext<'_>) -> FileEnumResponse {
    let level = request.level;
    if let Err(status) = check(request, context) {
        let entries = Vec::new();
        let resume_handle = request.resume_handle;
        return FileEnumResponse { level, entries, total_entries: 0, resume_handle, status };
    }
    // The pipe has no room for more. A client that wants the rest calls again.
    let mut remaining = (request.preferred_maximum_length as usize).min(PIPE_BUFFER_MAX / 2);
    let mut owners = BTreeMap::new();
    let mut entries = Vec::new();
    let mut total_entries = 0;
    let mut next = None;
    let start = request.resume_handle.unwrap_or(0) as usize;
    for (index, (key, open)) in context.state.opens().enumerate().skip(start) {
        let owner = owners.entry(&open.owner).or_insert_with(|| name_of(context, &open.owner));
        let file = info(context, key, open, owner);
        if !matches_filters(&file, request) {
            continue;
        }
        total_entries += 1;
        match remaining.checked_sub(file.size(level)).filter(|_| next.is_none()) {
            Some(rest) => {
                remaining = rest;
                entries.push(file);
            }
            None => next = next.or(u32::try_from(index).ok()),
        }
    }
    let status = match next {
        None => NetStatus::SUCCESS,
        Some(_) if entries.is_empty() => NetStatus::BUF_TOO_SMALL,
        Some(_) => NetStatus::MORE_DATA,
    };
    let resume_handle = request.resume_handle.map(|_| next.unwrap_or(0));
    FileEnumResponse { level, entries, total_entries, resume_handle, status }
}

fn check(request: &FileEnumRequest, context: &RpcContext<'_>) -> Result<(), NetStatus> {
    let filters = [&request.base_path, &request.user_name];
    let is_long = |filter: &String| filter.encode_utf16().count() >= FILTER_MAX;
    if !FileEnumResponse::supports(request.level) {
        return Err(NetStatus::INVALID_LEVEL);
    }
    if !context.caller.contains_sid(&Sid::administrators()) {
        return Err(NetStatus::ACCESS_DENIED);
    }
    match filters.into_iter().flatten().any(is_long) {
        true => Err(NetStatus::INVALID_PARAMETER),
        false => Ok(()),
    }
}

fn matches_filters(file: &FileInfo, request: &FileEnumRequest) -> bool {
    let has_prefix = |base: &String| file.path.to_lowercase().starts_with(&base.to_lowercase());
    let is_user = |user: &String| file.user.eq_ignore_ascii_case(user);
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
    let open = call.with_context(|context| find_open_to_close(id, context))?;
    call.request.pending.announce_wait();
    open_files::close(call.node, open).await.map_err(|error| match error {
        CloseOpenError::NotFound => NetStatus::FILE_ID_NOT_FOUND,
        CloseOpenError::OldVersion => NetStatus::NOT_SUPPORTED,
        CloseOpenError::OutcomeUnknown => NetStatus::TIMEOUT,
    })
}

/// Finds the open that a client wants to close ([MS-SRVS] 3.1.4.4).
fn find_open_to_close(id: u32, context: &RpcContext<'_>) -> Result<OpenId, NetStatus> {
    if !context.caller.contains_sid(&Sid::administrators()) {
        return Err(NetStatus::ACCESS_DENIED);
    }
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
