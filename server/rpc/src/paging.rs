//! Rules that the lists of the server service share ([MS-SRVS] 3.1.4.1).

use holdfast_node::limits::PIPE_BUFFER_MAX;
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::rpc::srvsvc::{EnumerationResult, PageRequest};

/// Filters must be shorter than this, in UTF-16 units.
const FILTER_MAX: usize = 1024;
/// The most bytes of entries in one response. Headers and signatures need the rest of the pipe.
const PAGE_BYTES_MAX: usize = PIPE_BUFFER_MAX / 8 * 7;

/// Refuses a filter that is too long.
pub(super) fn check_filter(filter: &str) -> Result<(), NetStatus> {
    match filter.encode_utf16().count() < FILTER_MAX {
        true => Ok(()),
        false => Err(NetStatus::INVALID_PARAMETER),
    }
}

/// The requested part of a list. `size` is the number of bytes of an entry at a level.
pub(super) fn page<T>(
    request: PageRequest,
    list: Result<impl IntoIterator<Item = T>, NetStatus>,
    size: fn(&T, u32) -> usize,
) -> EnumerationResult<T> {
    let PageRequest { level, preferred_maximum_length, resume_handle } = request;
    let list = match list {
        Ok(list) => list,
        Err(status) => return EnumerationResult::failed(level, resume_handle, status),
    };
    let start = resume_handle.unwrap_or(0);
    let bytes_max = (preferred_maximum_length as usize).min(PAGE_BYTES_MAX);
    let mut bytes = 0;
    let mut entries = Vec::new();
    let mut total_entries = 0;
    for entry in list.into_iter().skip(start as usize) {
        total_entries += 1;
        bytes += size(&entry, level);
        if bytes <= bytes_max {
            entries.push(entry);
        }
    }
    let (status, next) = match entries.len() as u32 {
        count if count == total_entries => (NetStatus::SUCCESS, 0),
        0 => (NetStatus::BUF_TOO_SMALL, start),
        count => (NetStatus::MORE_DATA, start + count),
    };
    let resume_handle = resume_handle.map(|_| next);
    EnumerationResult { level, entries, total_entries, resume_handle, status }
}
