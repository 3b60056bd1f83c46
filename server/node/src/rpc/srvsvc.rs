//! The server service: lists shares and open files, and describes the server ([MS-SRVS] 3.1.4).

use holdfast_cluster::command::ShareSettings;
use holdfast_cluster::state::ShareRecord;
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::rpc::pdu::FaultStatus;
use holdfast_proto::rpc::srvsvc::{
    FileCloseRequest, Request, ServerGetInfoResponse, ServerInfo, ServerType, Share1005Flags,
    ShareEnumRequest, ShareEnumResponse, ShareGetInfoResponse, ShareInfo, ShareType, file_closed,
    time_of_day,
};
use holdfast_proto::types::AccessMask;

use super::{CallResult, IPC_SHARE, PipeCall, RpcContext, open_files};
use crate::access;

/// Version that the server reports. Samba reports the same one.
pub(super) const VERSION: (u32, u32) = (6, 1);

/// Carries out one call.
pub(super) async fn handle_call(call: &PipeCall<'_>) -> CallResult {
    let request = Request::decode(call.opnum, call.stub).map_err(|_| FaultStatus::BAD_STUB_DATA)?;
    if let Request::FileClose(FileCloseRequest { file_id, .. }) = request {
        let closed = open_files::close(call, file_id).await;
        return Ok(file_closed(closed.err().unwrap_or(NetStatus::SUCCESS)));
    }
    call.with_context(|context| results(request, context))
}

fn results(request: Request, context: &RpcContext<'_>) -> Result<Vec<u8>, FaultStatus> {
    match request {
        Request::FileEnum(request) => Ok(open_files::enumerate(&request, context).encode()),
        Request::RemoteTod => Ok(time_of_day(context.now)),
        Request::ShareEnum(request) => Ok(share_enum(&request, context).encode()),
        Request::ShareGetInfo(request) => {
            let found = shares(context)
                .into_iter()
                .find(|share| share.name.eq_ignore_ascii_case(&request.net_name));
            let share = match found {
                _ if !ShareGetInfoResponse::supports(request.level) => {
                    Err(NetStatus::INVALID_LEVEL)
                }
                Some(share) => Ok(share),
                None => Err(NetStatus::NET_NAME_NOT_FOUND),
            };
            Ok(ShareGetInfoResponse { level: request.level, share }.encode())
        }
        Request::ServerGetInfo(request) => {
            let info = ServerInfo {
                name: context.identity.names.netbios.clone(),
                version_major: VERSION.0,
                version_minor: VERSION.1,
                server_type: ServerType::WORKSTATION
                    | ServerType::SERVER
                    | ServerType::NT
                    | ServerType::SERVER_NT,
                comment: String::new(),
            };
            Ok(ServerGetInfoResponse { level: request.level, info: Ok(info) }.encode())
        }
        Request::FileClose(_) | Request::Unknown(_) => Err(FaultStatus::OP_RANGE_ERROR),
    }
}

fn share_enum(request: &ShareEnumRequest, context: &RpcContext<'_>) -> ShareEnumResponse {
    let level = request.level;
    if !ShareEnumResponse::supports(level) {
        return ShareEnumResponse {
            level,
            entries: Vec::new(),
            total_entries: 0,
            resume_handle: request.resume_handle,
            status: NetStatus::INVALID_LEVEL,
        };
    }
    let start = request.resume_handle.unwrap_or(0) as usize;
    let is_listed = |info: &ShareInfo| {
        context.state.share_by_name(&info.name).is_none_or(|share| !share.settings.policy.unlisted)
    };
    let shares: Vec<_> = shares(context).into_iter().filter(is_listed).skip(start).collect();
    ShareEnumResponse {
        level,
        total_entries: u32::try_from(shares.len()).unwrap_or(u32::MAX),
        entries: shares,
        // All shares are returned at once, so that there is nothing to resume.
        resume_handle: request.resume_handle.map(|_| 0),
        status: NetStatus::SUCCESS,
    }
}

/// The shares that the caller may use in the order of their names, IPC$ last.
fn shares(context: &RpcContext<'_>) -> Vec<ShareInfo> {
    let ipc = ShareInfo {
        name: IPC_SHARE.to_owned(),
        share_type: ShareType::IPC | ShareType::SPECIAL,
        remark: "IPC service".to_owned(),
        max_uses: u32::MAX,
        current_uses: 0,
        path: String::new(),
        flags: Share1005Flags::NONE,
    };
    let available = |share: &ShareSettings| context.state.is_continuously_available(share);
    let may_use = |share: &&ShareRecord| {
        access::granted_by_share(&share.access, context.caller) != AccessMask::NONE
    };
    let shares = context.state.shares().filter(may_use).map(|share| &share.settings);
    shares.map(|share| info(share, available(share))).chain([ipc]).collect()
}

fn info(settings: &ShareSettings, available: bool) -> ShareInfo {
    let mut flags = Share1005Flags::NONE;
    if available {
        flags |= Share1005Flags::ENABLE_CA;
    }
    if settings.hide_unreadable {
        flags |= Share1005Flags::ACCESS_BASED_DIRECTORY_ENUM;
    }
    if settings.encrypt {
        flags |= Share1005Flags::ENCRYPT_DATA;
    }
    ShareInfo {
        name: settings.name.clone(),
        share_type: ShareType::DISKTREE,
        remark: settings.comment.clone(),
        max_uses: u32::MAX,
        current_uses: 0,
        path: path_of(&settings.name),
        flags,
    }
}

/// Path of a share for clients, which expect one on a drive. The real path is not disclosed.
pub(super) fn path_of(share: &str) -> String {
    format!("C:\\{share}")
}
