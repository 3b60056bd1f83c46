//! IOCTL ([MS-SMB2] 3.3.5.15) on a share of files.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_node::change_notify;
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::CtlCode;
use holdfast_proto::msg::FileId;
use holdfast_proto::msg::ioctl::{IoctlFlags, IoctlRequest, IoctlResponse};

use super::{
    audit, compression, duplicate_extents, enumerate_snapshots, file_regions, integrity, object_id,
    offload, reparse_point, resiliency, server_copy, sparse, trim,
};

/// Serves an IOCTL of a file, directory or tree connect.
pub async fn handle(
    ctx: RequestContext,
    open: Option<Arc<LocalOpen>>,
    request: IoctlRequest,
) -> HandlerResult {
    if !request.flags.contains(IoctlFlags::IS_FSCTL) {
        return Err(NtStatus::NOT_SUPPORTED.into());
    }
    // Controls that need no open are served by the dispatcher.
    let open = open.ok_or(NtStatus::FILE_CLOSED)?;
    let result = match request.ctl_code {
        CtlCode::LMR_REQUEST_RESILIENCY => resiliency::handle(&ctx, &open, &request).await,
        CtlCode::SRV_REQUEST_RESUME_KEY => server_copy::resume_key(&open, &request),
        CtlCode::SRV_COPYCHUNK | CtlCode::SRV_COPYCHUNK_WRITE => {
            server_copy::copy(&ctx, &open, &request).await
        }
        CtlCode::SRV_ENUMERATE_SNAPSHOTS => {
            enumerate_snapshots::enumerate(&ctx, &open, &request).await
        }
        CtlCode::SET_SPARSE => sparse::set(&ctx, &open, &request).await,
        CtlCode::SET_ZERO_DATA => sparse::zero(&ctx, &open, &request).await,
        CtlCode::QUERY_ALLOCATED_RANGES => sparse::allocated_ranges(&ctx, &open, &request).await,
        CtlCode::FILE_LEVEL_TRIM => trim::handle(&ctx, &open, &request).await,
        CtlCode::DUPLICATE_EXTENTS_TO_FILE | CtlCode::DUPLICATE_EXTENTS_TO_FILE_EX => {
            duplicate_extents::handle(&ctx, &open, &request).await
        }
        CtlCode::GET_INTEGRITY_INFORMATION => integrity::get(&ctx, &open, &request).await,
        CtlCode::SET_INTEGRITY_INFORMATION | CtlCode::SET_INTEGRITY_INFORMATION_EX => {
            integrity::set(&ctx, &open, &request).await
        }
        CtlCode::QUERY_FILE_REGIONS => file_regions::query(&ctx, &open, &request).await,
        CtlCode::OFFLOAD_READ => offload::read(&ctx, &open, &request).await,
        CtlCode::OFFLOAD_WRITE => offload::write(&ctx, &open, &request).await,
        CtlCode::GET_REPARSE_POINT => reparse_point::get(&ctx, &open, &request).await,
        CtlCode::SET_REPARSE_POINT => reparse_point::set(&ctx, &open, &request).await,
        CtlCode::DELETE_REPARSE_POINT => reparse_point::delete(&ctx, &open, &request).await,
        CtlCode::GET_COMPRESSION => compression::get_compression(&open, &request),
        CtlCode::SET_COMPRESSION => compression::set_compression(&open, &request),
        CtlCode::CREATE_OR_GET_OBJECT_ID | CtlCode::GET_OBJECT_ID => {
            object_id::get_object_id(&ctx, &open, &request)
        }
        code => Err(unsupported_control_status(code).into()),
    };
    change_notify::schedule_report(&ctx.node, &open);
    audit::record_control(&ctx, &open, request.ctl_code, &result);
    result
}

/// Status for a control that is not served (3.3.5.15.8). One that [MS-FSCC] defines is refused as
/// by the storage, and an unknown one before it gets there.
pub(crate) fn unsupported_control_status(code: CtlCode) -> NtStatus {
    match CtlCode::ALL.contains(&code) {
        true => NtStatus::INVALID_DEVICE_REQUEST,
        false => NtStatus::NOT_SUPPORTED,
    }
}

/// Builds the response to a control of an open.
pub(super) fn reply(open: &LocalOpen, request: &IoctlRequest, output: Bytes) -> HandlerResponse {
    HandlerResponse::success(IoctlResponse {
        ctl_code: request.ctl_code,
        file_id: FileId { persistent: open.persistent_id(), volatile: open.volatile },
        output,
        ..IoctlResponse::default()
    })
}
