//! The opcodes that IPC$ supports ([MS-SMB2] 3.3.5.9 to 3.3.5.20, as far as they concern pipes).

use std::sync::Arc;

use bytes::Bytes;
use holdfast_node::request::{
    AssignedId, HandlerResponse, HandlerResult, PipeContext, RequestFailure,
};
use holdfast_node::session::PipeOpen;
use holdfast_node::session::SessionOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::CtlCode;
use holdfast_proto::msg::create::ImpersonationLevel;
use holdfast_proto::msg::ioctl::IoctlFlags;
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::write::WriteFlags;
use holdfast_proto::msg::{
    CloseRequest, CloseResponse, CreateRequest, CreateResponse, FileId, FlushRequest,
    FlushResponse, IoctlRequest, IoctlResponse, QueryInfoRequest, QueryInfoResponse, ReadRequest,
    ReadResponse, WriteRequest, WriteResponse,
};
use holdfast_proto::types::{CreateAction, FileAttributes};
use holdfast_proto::wire::Writer;
use holdfast_rpc::channel::PipeChannel;
use tokio::sync::MutexGuard;

use crate::handlers::ioctl::unsupported_control_status;
use crate::handlers::write::check_offset_and_channel;

/// STATUS_PIPE_EMPTY ([MS-ERREF] 2.3.1).
const PIPE_EMPTY: NtStatus = NtStatus(0xC000_00D9);
/// FileStandardInformation, which some clients request for pipes.
const FILE_STANDARD_INFORMATION: u8 = 5;
/// AllocationSize that pipes report.
const PIPE_ALLOCATION: u64 = 4096;

/// Opens a pipe by name.
pub async fn create(context: PipeContext, request: CreateRequest) -> HandlerResult {
    if !context.connection.allows_named_pipes() {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    // 3.3.5.9: delegation is not supported.
    if request.impersonation_level.0 >= ImpersonationLevel::DELEGATE.0 {
        return Err(NtStatus::BAD_IMPERSONATION_LEVEL.into());
    }
    let volatile = context.node.next_volatile_id();
    let pipe = PipeChannel::open(&request.name, volatile, context.tree)
        .ok_or(NtStatus::OBJECT_NAME_NOT_FOUND)?;
    let file_id = FileId { persistent: pipe.persistent.0, volatile };
    let open = SessionOpen::Pipe(Arc::new(pipe));
    let inserted = context.session.insert_open(volatile, context.tree, open);
    inserted.map_err(|_| NtStatus::INSUFFICIENT_RESOURCES)?;
    let response = CreateResponse {
        create_action: CreateAction::Opened,
        allocation_size: PIPE_ALLOCATION,
        file_attributes: FileAttributes::NORMAL,
        file_id,
        ..CreateResponse::default()
    };
    Ok(HandlerResponse::success(response).with_assigned_id(AssignedId::Open(file_id)))
}

/// Closes a pipe.
pub async fn close(
    context: PipeContext,
    pipe: Arc<PipeOpen>,
    _request: CloseRequest,
) -> HandlerResult {
    context.session.remove_open(pipe.volatile);
    Ok(HandlerResponse::success(CloseResponse::default()))
}

/// Serves a FLUSH. A pipe stores nothing that could be flushed.
pub async fn flush(
    _context: PipeContext,
    _pipe: Arc<PipeOpen>,
    _request: FlushRequest,
) -> HandlerResult {
    Ok(HandlerResponse::success(FlushResponse))
}

/// Writes packets of a remote procedure call to the pipe.
pub async fn write(
    context: PipeContext,
    pipe: Arc<PipeOpen>,
    request: WriteRequest,
) -> HandlerResult {
    check_offset_and_channel(&request)?;
    // 3.3.5.13: pipes do not support these flags.
    if request.flags.intersects(WriteFlags::WRITE_THROUGH | WriteFlags::WRITE_UNBUFFERED) {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    drop(write_and_process(&context, &pipe, &request.data).await?);
    let count = request.data.len() as u32;
    Ok(HandlerResponse::success(WriteResponse { count, remaining: 0 }))
}

/// Reads the next response from the pipe, or a part of it.
pub async fn read(
    _context: PipeContext,
    pipe: Arc<PipeOpen>,
    request: ReadRequest,
) -> HandlerResult {
    let fetched = PipeChannel::lock(&pipe).await.read(request.length as usize);
    let (data, more) = fetched.ok_or(PIPE_EMPTY)?;
    let reply = HandlerResponse::success(ReadResponse { data, ..ReadResponse::default() });
    Ok(if more { reply.with_status(NtStatus::BUFFER_OVERFLOW) } else { reply })
}

/// Serves FSCTL_PIPE_TRANSCEIVE, and controls that need no open.
pub async fn ioctl(
    context: PipeContext,
    pipe: Option<Arc<PipeOpen>>,
    request: IoctlRequest,
) -> HandlerResult {
    if !request.flags.contains(IoctlFlags::IS_FSCTL) {
        return Err(NtStatus::NOT_SUPPORTED.into());
    }
    match (request.ctl_code, pipe) {
        (CtlCode::PIPE_TRANSCEIVE, Some(pipe)) => {
            let mut channel = write_and_process(&context, &pipe, &request.input).await?;
            let fetched = channel.read(request.max_output_response as usize);
            let (output, more) = fetched.unwrap_or_default();
            let reply = ioctl_reply(&request, output);
            Ok(if more { reply.with_status(NtStatus::BUFFER_OVERFLOW) } else { reply })
        }
        (CtlCode::PIPE_WAIT, _) => Ok(ioctl_reply(&request, Bytes::new())),
        (code, _) => Err(unsupported_control_status(code).into()),
    }
}

/// Serves the only information class that clients request for a pipe.
pub async fn query_info(
    _context: PipeContext,
    _pipe: Arc<PipeOpen>,
    request: QueryInfoRequest,
) -> HandlerResult {
    if request.info_type != InfoType::FILE {
        return Err(NtStatus::NOT_SUPPORTED.into());
    }
    if request.file_info_class != FILE_STANDARD_INFORMATION {
        return Err(NtStatus::INVALID_INFO_CLASS.into());
    }
    let mut w = Writer::new();
    w.u64(PIPE_ALLOCATION);
    w.u64(0);
    w.u32(1);
    // Other servers set DeletePending for pipes, too. Directory and padding follow.
    w.u8(1);
    w.zeros(3);
    let output = w.into_bytes();
    if (request.output_buffer_length as usize) < output.len() {
        return Err(RequestFailure::info_length_mismatch());
    }
    Ok(HandlerResponse::success(QueryInfoResponse { output }))
}

/// Carries out the calls that `bytes` complete. Returns the pipe still locked, with their results.
async fn write_and_process<'a>(
    context: &PipeContext,
    pipe: &'a PipeOpen,
    bytes: &[u8],
) -> Result<MutexGuard<'a, PipeChannel>, RequestFailure> {
    let mut channel = PipeChannel::lock(pipe).await;
    if let Err(error) = channel.write(bytes, context).await {
        tracing::debug!(%error, "a named pipe is broken");
        return Err(NtStatus::PIPE_DISCONNECTED.into());
    }
    Ok(channel)
}

fn ioctl_reply(request: &IoctlRequest, output: Bytes) -> HandlerResponse {
    HandlerResponse::success(IoctlResponse {
        ctl_code: request.ctl_code,
        file_id: request.file_id,
        input: Bytes::new(),
        output,
        flags: 0,
    })
}
