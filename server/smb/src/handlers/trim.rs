//! FSCTL_FILE_LEVEL_TRIM ([MS-FSA] 2.1.5.10.6): a client reports which ranges of a file it does not
//! need any more, as it would to a disk. They then read as zeros. If the file is sparse, they
//! occupy no space.

use std::ops::Range;

use bytes::Bytes;
use holdfast_node::request::{HandlerResult, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{FileLevelTrim, FileLevelTrimOutput, FsctlPayload};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::AccessMask;

use super::ioctl::reply;
use super::sparse::zero_range;

/// Only whole pages are trimmed.
const PAGE_SIZE: u64 = 4096;

pub(super) async fn handle(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    let requested = plan(open, request)?;
    let mut response = FileLevelTrimOutput::default();
    for range in requested {
        if !range.is_empty() {
            zero_range(ctx, open, range).await?;
            response.ranges_processed += 1;
        }
    }
    if response.ranges_processed == 0 {
        return Err(NtStatus::NO_RANGES_PROCESSED.into());
    }
    let output = match request.max_output_response {
        0 => Bytes::new(),
        _ => response.to_bytes(),
    };
    Ok(reply(open, request, output))
}

/// The whole pages within each requested range.
fn plan(open: &LocalOpen, request: &IoctlRequest) -> Result<Vec<Range<u64>>, NtStatus> {
    if open.directory {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    // The control code itself demands this access.
    if !open.access.contains(AccessMask::WRITE_DATA) {
        return Err(NtStatus::ACCESS_DENIED);
    }
    let capacity = request.max_output_response as usize;
    if capacity != 0 && capacity < FileLevelTrimOutput::default().to_bytes().len() {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    let requested =
        FileLevelTrim::decode(&request.input).map_err(|_| NtStatus::INVALID_PARAMETER)?;
    // A key other than zero would ignore byte-range locks.
    if requested.ranges.is_empty() || requested.key != 0 {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    let pages = requested.ranges.iter().map(|range| {
        let bytes = range.bytes()?;
        Some(bytes.start.next_multiple_of(PAGE_SIZE)..bytes.end / PAGE_SIZE * PAGE_SIZE)
    });
    pages.collect::<Option<_>>().ok_or(NtStatus::INTEGER_OVERFLOW)
}
