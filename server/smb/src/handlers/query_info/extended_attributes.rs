//! FileFullEaInformation ([MS-SMB2] 3.3.5.20.1, [MS-FSA] 2.1.5.12.12): returns all attributes of a
//! file over several requests, those from an index on, or those with given names.

use holdfast_node::request::RequestFailure;
use holdfast_proto::NtStatus;
use holdfast_proto::info::Information;
use holdfast_proto::info::file::{EaEntry, FileFullEaInformation, FileGetEaInformation};
use holdfast_proto::msg::query_info::{QueryInfoFlags, QueryInfoRequest};
use holdfast_proto::wire::{Reader, Writer};
use holdfast_vfs::VfsFile;

use super::QueryOutput;
use crate::handlers::query_info::LocalOpen;

pub(super) async fn query(
    open: &LocalOpen,
    file: &dyn VfsFile,
    request: &QueryInfoRequest,
) -> Result<QueryOutput, RequestFailure> {
    let mut all = all(file).await?;
    let scans =
        request.input.is_empty() && !request.flags.contains(QueryInfoFlags::INDEX_SPECIFIED);
    let mut selected = if !request.input.is_empty() {
        select_by_name(&all, request)?
    } else {
        let first = if scans { scan_position(open, request) } else { index(&all, request)? };
        all.split_off(first.min(all.len()))
    };
    if request.flags.contains(QueryInfoFlags::RETURN_SINGLE_ENTRY) {
        selected.truncate(1);
    }
    let (result, count) = encode_within_buffer(selected, request)?;
    if scans {
        open.state.lock().eas_returned += count;
    }
    Ok(result)
}

async fn all(file: &dyn VfsFile) -> Result<Vec<EaEntry>, RequestFailure> {
    let attributes = file.extended_attributes().await?;
    let entries = attributes.into_iter().map(|(name, value)| EaEntry {
        flags: 0,
        name: name.into_bytes(),
        value: value.to_vec(),
    });
    Ok(entries.collect())
}

/// EaList: returns the attributes with the given names, in this order. One that the file does not
/// have is returned without a value: clients expect as many entries as they have requested.
fn select_by_name(
    all: &[EaEntry],
    request: &QueryInfoRequest,
) -> Result<Vec<EaEntry>, RequestFailure> {
    let names = FileGetEaInformation::decode(&mut Reader::of(&request.input));
    let names = names.map_err(|_| NtStatus::EA_LIST_INCONSISTENT)?;
    let mut found = Vec::new();
    let mut total_size = 0;
    for name in names.0 {
        let entry = all.iter().find(|entry| entry.name.eq_ignore_ascii_case(&name)).cloned();
        let entry = entry.unwrap_or(EaEntry { flags: 0, name, value: Vec::new() });
        total_size += entry.name.len() + entry.value.len();
        found.push(entry);
        if total_size > request.output_buffer_length as usize {
            // A request may repeat one name many times, so nothing is collected that does not fit.
            break;
        }
    }
    Ok(found)
}

/// Number of entries before EaIndex, which begins with 1.
fn index(all: &[EaEntry], request: &QueryInfoRequest) -> Result<usize, RequestFailure> {
    let index = request.additional_information as usize;
    if index == 0 || index > all.len() {
        return Err(NtStatus::NONEXISTENT_EA_ENTRY.into());
    }
    Ok(index - 1)
}

/// Number of entries before Open.CurrentEaIndex.
fn scan_position(open: &LocalOpen, request: &QueryInfoRequest) -> usize {
    let mut state = open.state.lock();
    if request.flags.contains(QueryInfoFlags::RESTART_SCAN) {
        state.eas_returned = 0;
    }
    state.eas_returned
}

/// Encodes as many whole entries as the client's buffer has room for. Also returns their number.
fn encode_within_buffer(
    entries: Vec<EaEntry>,
    request: &QueryInfoRequest,
) -> Result<(QueryOutput, usize), RequestFailure> {
    if entries.is_empty() {
        return Err(NtStatus::NO_EAS_ON_FILE.into());
    }
    let list = FileFullEaInformation(entries);
    let mut w = Writer::new();
    let count = list.encode_within(&mut w, request.output_buffer_length as usize);
    let status = match count {
        0 => return Err(NtStatus::BUFFER_TOO_SMALL.into()),
        count if count < list.0.len() => NtStatus::BUFFER_OVERFLOW,
        _ => NtStatus::SUCCESS,
    };
    Ok((QueryOutput { status, output: w.into_bytes() }, count))
}
