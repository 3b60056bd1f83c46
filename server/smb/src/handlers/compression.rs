//! FSCTL_GET_COMPRESSION and FSCTL_SET_COMPRESSION ([MS-FSA] 2.1.5.10.9, 2.1.5.10.30): no file is
//! compressed, and none can be. ReFS behaves the same (<130>).

use bytes::Bytes;
use holdfast_node::request::HandlerResult;
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{CompressionFormat, CompressionState, FsctlPayload};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::AccessMask;

use super::ioctl::reply;

/// Returns how a file is compressed.
pub(super) fn get_compression(open: &LocalOpen, request: &IoctlRequest) -> HandlerResult {
    let output = CompressionState { format: CompressionFormat::NONE }.to_bytes();
    if output.len() > request.max_output_response as usize {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    Ok(reply(open, request, output))
}

/// Accepts only the request to leave a file uncompressed.
pub(super) fn set_compression(open: &LocalOpen, request: &IoctlRequest) -> HandlerResult {
    // The control code also names read access, but [MS-FSA] does not demand it.
    if !open.access.contains(AccessMask::WRITE_DATA) {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    let requested = CompressionState::decode(&request.input);
    match requested.map_err(|_| NtStatus::INVALID_PARAMETER)?.format {
        CompressionFormat::NONE => Ok(reply(open, request, Bytes::new())),
        CompressionFormat::DEFAULT | CompressionFormat::LZNT1 => {
            Err(NtStatus::NOT_SUPPORTED.into())
        }
        _ => Err(NtStatus::INVALID_PARAMETER.into()),
    }
}
