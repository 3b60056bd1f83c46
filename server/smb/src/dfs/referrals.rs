//! FSCTL_DFS_GET_REFERRALS and FSCTL_DFS_GET_REFERRALS_EX ([MS-SMB2] 3.3.5.15.2, [MS-DFSC] 3.2.5),
//! on any tree connect.

use bytes::Bytes;
use holdfast_cluster::state::{ClusterState, ShareRecord};
use holdfast_host::audit::{AuditEvent, AuditKind};
use holdfast_node::home_directories;
use holdfast_node::request::{HandlerResponse, HandlerResult, SessionContext};
use holdfast_node::session::{audit_mask, maximal_access};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::dfs_get_referrals::{
    DfsGetReferralsExRequest, DfsReferral, ReferralVersion,
};
use holdfast_proto::fsctl::{CtlCode, DfsGetReferralsRequest, FsctlPayload};
use holdfast_proto::msg::FileId;
use holdfast_proto::msg::ioctl::{IoctlFlags, IoctlRequest, IoctlResponse};
use holdfast_proto::types::AccessMask;

use super::{DfsNamespace, is_capable, split_share};

/// How long clients may use a referral, and so the old targets of a link that was changed.
const TIME_TO_LIVE_SECONDS: u32 = 300;
/// The longest request in bytes. PathConsumed cannot count more.
const REQUEST_MAX: usize = u16::MAX as usize;

/// Serves a request for a root or link referral.
pub async fn handle(context: SessionContext, request: IoctlRequest) -> HandlerResult {
    if !request.flags.contains(IoctlFlags::IS_FSCTL) {
        return Err(NtStatus::NOT_SUPPORTED.into());
    }
    let state = context.node.cluster.state();
    if !is_capable(&state) {
        return Err(NtStatus::FS_DRIVER_REQUIRED.into());
    }
    let query = decode(&request).ok_or(NtStatus::INVALID_PARAMETER)?;
    let version =
        ReferralVersion::for_level(query.max_referral_level).ok_or(NtStatus::INVALID_PARAMETER)?;
    let referral = find_referral(&context, &state, &query.request_file_name)?;
    let (status, output) =
        match referral.encode_within(version, request.max_output_response as usize) {
            Some(output) => (NtStatus::SUCCESS, output),
            None => (NtStatus::BUFFER_OVERFLOW, Bytes::new()),
        };
    let response = IoctlResponse {
        ctl_code: request.ctl_code,
        file_id: FileId::ANY,
        output,
        ..IoctlResponse::default()
    };
    Ok(HandlerResponse::success(response).with_status(status))
}

/// The client's site is ignored: targets have the order that the administrator has given them.
fn decode(request: &IoctlRequest) -> Option<DfsGetReferralsRequest> {
    if request.input.len() > REQUEST_MAX {
        return None;
    }
    if request.ctl_code == CtlCode::DFS_GET_REFERRALS_EX {
        return Some(DfsGetReferralsExRequest::decode(&request.input).ok()?.request);
    }
    DfsGetReferralsRequest::decode(&request.input).ok()
}

fn find_referral(
    context: &SessionContext,
    state: &ClusterState,
    dfs_path: &str,
) -> Result<DfsReferral, NtStatus> {
    // 3.2.5.2, 3.2.5.3: shorter paths ask a domain controller for domains and their controllers.
    let (share_name, path) = split_share(dfs_path).ok_or(NtStatus::INVALID_PARAMETER)?;
    let share = home_directories::share_for(state, share_name, &context.session.user)
        .filter(|share| !share.settings.policy.dfs_links.is_empty())
        .ok_or(NtStatus::NOT_FOUND)?;
    let link = DfsNamespace::of_share(state, share.id).link_on(path.split('\\'));
    let link_name = link.map_or("", |link| &link.name);
    if !may_use(context, share) {
        audit(context, state, share, AuditKind::Refusals, link_name);
        return Err(NtStatus::ACCESS_DENIED);
    }
    audit(context, state, share, AuditKind::Opens, link_name);
    let depth = link_name.split_terminator('/').count();
    let unconsumed = path.splitn(depth + 1, '\\').nth(depth).unwrap_or_default();
    let consumed = dfs_path[..dfs_path.len() - unconsumed.len()].trim_end_matches('\\');
    let to_wire = |target: &str| format!("\\{}", target.trim_start_matches('\\'));
    Ok(DfsReferral {
        path: consumed.to_owned(),
        is_root: link.is_none(),
        time_to_live_seconds: TIME_TO_LIVE_SECONDS,
        targets: match link {
            Some(link) => link.targets.iter().map(|target| to_wire(target)).collect(),
            // The root is wherever the client has found the cluster.
            None => vec![to_wire(consumed)],
        },
    })
}

/// Only those to whom a share is open learn where its links lead.
fn may_use(context: &SessionContext, share: &ShareRecord) -> bool {
    let session = &context.session;
    !session.is_anonymous()
        && maximal_access(&share.settings, &share.access, session.token()) != AccessMask::NONE
        && share.settings.policy.admits(context.connection.client_address())
}

fn audit(
    context: &SessionContext,
    state: &ClusterState,
    share: &ShareRecord,
    kind: AuditKind,
    link_name: &str,
) {
    if audit_mask(state, share) & kind.bit() == 0 {
        return;
    }
    context.node.audit.record(AuditEvent {
        kind,
        event: "referral",
        time: context.node.clock.wall(),
        user: context.session.user.clone(),
        client: context.connection.peer.clone(),
        share: share.settings.name.clone(),
        path: link_name.to_owned(),
        detail: String::new(),
    });
}
