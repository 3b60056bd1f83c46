//! Lists open files for administrators, and closes them ([MS-SRVS] 3.1.4.2, 3.1.4.4).

use std::collections::BTreeMap;

use holdfast_cluster::state::Open;
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::rpc::srvsvc::{FileEnumRequest, FileEnumResponse, FileInfo};
use holdfast_proto::types::{FileKey, OpenId, Sid};
use holdfast_vfs::foreign_names;

use super::{Facts, principals, srvsvc};
use crate::limits::PIPE_BUFFER_MAX;

/// Filters for a path or a user must be shorter than this, in UTF-16 units ([MS-SRVS] 3.1.4.2).
const FILTER_MAX: usize = 1024;

/// Lists the open files that match a request.
pub(super) fn enumerate(request: &FileEnumRequest, facts: &Facts<'_>) -> FileEnumResponse {
    let level = request.level;
    if let Err(status) = check(request, facts) {
        let entries = Vec::new();
        let resume_handle = request.resume_handle;
        return FileEnumResponse { level, entries, total_entries: 0, resume_handle, status };
    }
    // The pipe has no room for more. A client that wants the rest calls again.
    let mut room = (request.preferred_maximum_length as usize).min(PIPE_BUFFER_MAX / 2);
    let mut owners = BTreeMap::new();
    let mut entries = Vec::new();
    let mut total_entries = 0;
    let mut next = None;
    let begin = request.resume_handle.unwrap_or(0) as usize;
    for (index, (key, open)) in facts.state.opens().enumerate().skip(begin) {
        let owner = owners.entry(&open.owner).or_insert_with(|| name_of(facts, &open.owner));
        let file = info(facts, key, open, owner);
        if !is_meant(&file, request) {
            continue;
        }
        total_entries += 1;
        match room.checked_sub(file.size(level)).filter(|_| next.is_none()) {
            Some(left) => {
                room = left;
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

fn check(request: &FileEnumRequest, facts: &Facts<'_>) -> Result<(), NetStatus> {
    let filters = [&request.base_path, &request.user_name];
    let is_long = |filter: &String| filter.encode_utf16().count() >= FILTER_MAX;
    if !FileEnumResponse::supports(request.level) {
        return Err(NetStatus::INVALID_LEVEL);
    }
    if !facts.caller.holds(&Sid::administrators()) {
        return Err(NetStatus::ACCESS_DENIED);
    }
    match filters.into_iter().flatten().any(is_long) {
        true => Err(NetStatus::INVALID_PARAMETER),
        false => Ok(()),
    }
}

fn is_meant(file: &FileInfo, request: &FileEnumRequest) -> bool {
    let begins = |base: &String| file.path.to_lowercase().starts_with(&base.to_lowercase());
    let is_user = |user: &String| file.user.eq_ignore_ascii_case(user);
    request.base_path.as_ref().is_none_or(begins) && request.user_name.as_ref().is_none_or(is_user)
}

/// The user's name. That of a domain user has the domain in front, because the cluster may have a user of the same name.
fn name_of(facts: &Facts<'_>, owner: &Sid) -> String {
    if let Some(name) = facts.state.domain_user(owner) {
        return name.to_owned();
    }
    principals::by_sid(facts, owner).map_or_else(|| owner.to_string(), |known| known.name)
}

fn info(facts: &Facts<'_>, key: FileKey, open: &Open, user: &str) -> FileInfo {
    FileInfo {
        id: number(open.id),
        permissions: open.access,
        locks: facts.state.lock_count(key, open.id),
        path: path(facts, open),
        user: user.to_owned(),
    }
}

/// Path of an open file. Its share is shown as a folder of a drive.
fn path(facts: &Facts<'_>, open: &Open) -> String {
    let (share, below) = facts.state.share_path(open);
    let Some(share) = share else { return below.to_owned() };
    let share = srvsvc::path_of(share);
    let below = foreign_names::client_path(below);
    if below.is_empty() { share } else { format!("{share}\\{below}") }
}

/// Finds the open that a client wants to close ([MS-SRVS] 3.1.4.4).
pub(super) fn to_close(id: u32, facts: &Facts<'_>) -> Result<OpenId, NetStatus> {
    if !facts.caller.holds(&Sid::administrators()) {
        return Err(NetStatus::ACCESS_DENIED);
    }
    let mut meant = facts.state.opens().map(|(_, open)| open.id).filter(|open| number(*open) == id);
    match (meant.next(), meant.next()) {
        (Some(open), None) => Ok(open),
        // Several opens may have the same number. None is closed then, because it could be the wrong one.
        _ => Err(NetStatus::FILE_ID_NOT_FOUND),
    }
}

/// The number by which clients know an open. It has half as many bits as the open's id.
fn number(open: OpenId) -> u32 {
    open.0 as u32
}
