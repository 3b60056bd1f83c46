//! The server service: describes the server and its shares, and passes on the calls about sessions
//! and open files ([MS-SRVS] 3.1.4).

use std::collections::BTreeMap;

use holdfast_cluster::command::ShareSettings;
use holdfast_cluster::state::ShareRecord;
use holdfast_node::access;
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::rpc::pdu::FaultStatus;
use holdfast_proto::rpc::srvsvc::{
    ConnectionInfo, PageRequest, Request, ServerGetInfoResponse, ServerInfo, ServerType,
    SessionInfo, Share1005Flags, ShareEnumRequest, ShareEnumResponse, ShareGetInfoRequest,
    ShareGetInfoResponse, ShareInfo, ShareSetInfoRequest, ShareType, status_only, time_of_day,
};
use holdfast_proto::types::{AccessMask, ShareId};

use super::{
    CallResult, IPC_SHARE, PipeCall, RpcContext, cluster_sessions, open_files, paging, sessions,
    share_permissions,
};

/// Version that the server reports. Samba reports the same one.
pub(super) const VERSION: (u32, u32) = (6, 1);

/// Carries out one call.
pub(super) async fn handle_call(call: &PipeCall<'_>) -> CallResult {
    let request = Request::decode(call.opnum, call.stub).map_err(|_| FaultStatus::BAD_STUB_DATA)?;
    let status = |result: Result<(), NetStatus>| result.err().unwrap_or(NetStatus::SUCCESS);
    Ok(match request {
        Request::FileEnum(request) => open_files::enumerate(call, &request).await.encode(),
        Request::FileClose(request) => {
            status_only(status(open_files::close(call, request.file_id).await))
        }
        Request::SessionEnum(request) => {
            let sessions = sessions::list(call, &request).await;
            paging::page(request.page, sessions, SessionInfo::size).encode()
        }
        Request::SessionDel(filter) => status_only(status(sessions::close(call, &filter).await)),
        Request::ConnectionEnum(request) => {
            let connections = sessions::list_connections(call, &request).await;
            paging::page(request.page, connections, ConnectionInfo::size).encode()
        }
        Request::ShareEnum(request) => list_shares(call, &request).await.encode(),
        Request::ShareGetInfo(request) => get_share(call, &request).await.encode(),
        Request::ShareSetInfo(request) => request.results(status(set_share(call, &request).await)),
        Request::ServerGetInfo(request) => {
            let info = Ok(call.with_context(server_info));
            ServerGetInfoResponse { level: request.level, info }.encode()
        }
        Request::RemoteTod => call.with_context(|context| time_of_day(context.now)),
        Request::Unknown(_) => return Err(FaultStatus::OP_RANGE_ERROR),
    })
}

fn server_info(context: &RpcContext<'_>) -> ServerInfo {
    let mut server_type =
        ServerType::WORKSTATION | ServerType::SERVER | ServerType::NT | ServerType::SERVER_NT;
    if context.state.domain_info().is_some() {
        server_type |= ServerType::DOMAIN_MEMBER;
    }
    ServerInfo {
        name: context.identity.names.netbios.clone(),
        version_major: VERSION.0,
        version_minor: VERSION.1,
        server_type,
        comment: String::new(),
    }
}

/// Lists shares in the order of their names, IPC$ last.
async fn list_shares(call: &PipeCall<'_>, request: &ShareEnumRequest) -> ShareEnumResponse {
    let ShareEnumRequest { level, resume_handle, .. } = *request;
    if !ShareEnumResponse::supports(level) {
        return ShareEnumResponse::failed(level, resume_handle, NetStatus::INVALID_LEVEL);
    }
    let view = ShareView::new(call, level).await;
    // The response is as long as the pipe allows, so that clients rarely have to resume.
    let page = PageRequest { level, preferred_maximum_length: u32::MAX, resume_handle };
    call.with_context(|context| {
        let listed = context.state.shares().filter(|share| {
            view.is_administrative || !share.settings.policy.unlisted && may_use(context, share)
        });
        let shares = listed.map(|share| view.share(context, share)).chain([view.ipc()]);
        paging::page(page, Ok(shares), ShareInfo::size)
    })
}

async fn get_share(call: &PipeCall<'_>, request: &ShareGetInfoRequest) -> ShareGetInfoResponse {
    let view = ShareView::new(call, request.level).await;
    let share = call.with_context(|context| {
        if request.net_name.eq_ignore_ascii_case(IPC_SHARE) {
            return Some(view.ipc());
        }
        let share = context.state.share_by_name(&request.net_name)?;
        let is_visible = context.caller.is_administrator() || may_use(context, share);
        is_visible.then(|| view.share(context, share))
    });
    ShareGetInfoResponse { level: request.level, share: share.ok_or(NetStatus::NET_NAME_NOT_FOUND) }
}

/// Changes the permissions of a share. Clients send its other properties along, which must stay.
async fn set_share(call: &PipeCall<'_>, request: &ShareSetInfoRequest) -> Result<(), NetStatus> {
    let name = &request.net_name;
    paging::check_filter(name)?;
    call.require_administrator(share_permissions::CHANGE_EVENT, name)?;
    let update = request.update.clone()?;
    if name.is_empty() || name.eq_ignore_ascii_case(IPC_SHARE) {
        return Err(NetStatus::INVALID_PARAMETER);
    }
    call.node.cluster.read_index().await.map_err(|_| NetStatus::TIMEOUT)?;
    let state = call.node.cluster.state();
    let settings = &state.share_by_name(name).ok_or(NetStatus::NET_NAME_NOT_FOUND)?.settings;
    let current = info(settings, state.is_continuously_available(settings));
    if update.remark.is_some_and(|remark| remark != current.remark)
        || update.max_uses.is_some_and(|max_uses| max_uses != current.max_uses)
        || update.flags.is_some_and(|flags| flags != current.flags)
    {
        return Err(NetStatus::NOT_SUPPORTED);
    }
    match update.security_descriptor {
        Some(descriptor) => share_permissions::replace(call, &current.name, &descriptor).await,
        None => Ok(()),
    }
}

fn may_use(context: &RpcContext<'_>, share: &ShareRecord) -> bool {
    access::granted_by_share(&share.access, context.caller) != AccessMask::NONE
}

/// What a caller gets to see of shares.
struct ShareView {
    /// An administrator requests a level that management tools use. The response then has all
    /// shares, with their permissions and numbers of connections.
    is_administrative: bool,
    /// Numbers of tree connects in the cluster. `None` stands for IPC$.
    uses: BTreeMap<Option<ShareId>, u32>,
}

impl ShareView {
    async fn new(call: &PipeCall<'_>, level: u32) -> ShareView {
        let is_administrative = matches!(level, 2 | 502) && call.caller().is_administrator();
        let mut uses = BTreeMap::new();
        // Shares stay manageable while a node is silent or too old. Their numbers are 0 then.
        if is_administrative && let Ok(sessions) = cluster_sessions::list(call.node).await {
            for tree in sessions.iter().flat_map(|(_, session)| &session.trees) {
                *uses.entry(tree.share.map(ShareId)).or_default() += 1;
            }
        }
        ShareView { is_administrative, uses }
    }

    fn share(&self, context: &RpcContext<'_>, share: &ShareRecord) -> ShareInfo {
        let available = context.state.is_continuously_available(&share.settings);
        let mut info = info(&share.settings, available);
        if self.is_administrative {
            info.current_uses = self.uses.get(&Some(share.id)).copied().unwrap_or(0);
            info.security_descriptor = share_permissions::descriptor(context, &share.access);
        }
        info
    }

    fn ipc(&self) -> ShareInfo {
        ShareInfo {
            name: IPC_SHARE.to_owned(),
            share_type: ShareType::IPC | ShareType::SPECIAL,
            remark: "IPC service".to_owned(),
            max_uses: u32::MAX,
            current_uses: self.uses.get(&None).copied().unwrap_or(0),
            ..ShareInfo::default()
        }
    }
}

fn info(settings: &ShareSettings, available: bool) -> ShareInfo {
    let mut flags = Share1005Flags::NONE;
    if available {
        flags |= Share1005Flags::ENABLE_CA;
    }
    if settings.hide_unreadable {
        flags |= Share1005Flags::ACCESS_BASED_DIRECTORY_ENUM;
    }
    if !settings.policy.dfs_links.is_empty() {
        flags |= Share1005Flags::DFS | Share1005Flags::DFS_ROOT;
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
        security_descriptor: Vec::new(),
    }
}

/// Path of a share for clients, which expect one on a drive. The real path is not disclosed.
pub(super) fn path_of(share: &str) -> String {
    format!("C:\\{share}")
}
