//! FSCTL_QUERY_FILE_REGIONS ([MS-FSA] 2.1.5.10.24). On Linux, unwritten space reads as zeros, so
//! the valid data length of a file is always its size.

use bytes::Bytes;
use holdfast_node::opens::file_access;
use holdfast_node::request::{HandlerResult, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::file_regions::{VALID_CACHED_DATA, VALID_NONCACHED_DATA};
use holdfast_proto::fsctl::{FileRegion, FileRegions, FsctlPayload};
use holdfast_proto::msg::ioctl::IoctlRequest;

use super::ioctl::reply;
use super::read::check_range;

/// Reveals only the size of the file, which needs no access right.
pub(super) async fn query(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    let requested = match request.input.is_empty() {
        true => FileRegion { offset: 0, length: i64::MAX as u64, usage: VALID_CACHED_DATA },
        false => FileRegion::decode(&request.input).map_err(|_| NtStatus::BUFFER_TOO_SMALL)?,
    };
    let end = check_range(requested.offset, requested.length)?;
    let usage = requested.usage & (VALID_CACHED_DATA | VALID_NONCACHED_DATA);
    if open.directory || requested.length == 0 || usage == 0 {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    let size = file_access::stat(&ctx.node, open).await?.len;
    let length = end.min(size).saturating_sub(requested.offset);
    let region = FileRegion { length, usage: if length == 0 { 0 } else { usage }, ..requested };
    let output = FileRegions { total_count: 1, regions: vec![region] }.to_bytes();
    if output.len() > request.max_output_response as usize {
        return Err(NtStatus::BUFFER_TOO_SMALL.into());
    }
    let is_beyond_end = length == 0 && requested.offset > 0;
    Ok(reply(open, request, if is_beyond_end { Bytes::new() } else { output }))
}
