//! Lists sessions and tree connects for administrators, and ends sessions ([MS-SRVS] 3.1.4.1,
//! 3.1.4.5, 3.1.4.6).

use futures::future::join_all;
use holdfast_host::audit::AuditKind;
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::rpc::srvsvc::{
    ConnectionEnumRequest, ConnectionEnumResponse, ConnectionInfo, SessionEnumRequest,
    SessionEnumResponse, SessionFilter, SessionInfo, ShareType,
};
use holdfast_proto::types::{FoldedName, ShareId};

use super::cluster_sessions::{self, ClusterSession};
use super::{IPC_SHARE, PipeCall, paging};

/// What comes before the name of a computer.
const COMPUTER_PREFIX: &str = r"\\";

/// Lists the sessions that match a request.
pub(super) async fn list(
    call: &PipeCall<'_>,
    request: &SessionEnumRequest,
) -> Result<Vec<SessionInfo>, NetStatus> {
    if !SessionEnumResponse::supports(request.page.level) {
        return Err(NetStatus::INVALID_LEVEL);
    }
    call.require_administrator("list sessions", "")?;
    let info = |(node, session): ClusterSession| SessionInfo {
        client: session.client,
        user: session.user,
        opens: session.trees.iter().map(|tree| tree.opens).sum(),
        connected_seconds: session.connected_seconds,
        idle_seconds: session.idle_seconds,
        transport: format!("node {}", node.0),
    };
    Ok(find(call, &request.filter).await?.into_iter().map(info).collect())
}

/// Ends the sessions of a computer, of a user, or of a user at a computer.
pub(super) async fn close(call: &PipeCall<'_>, filter: &SessionFilter) -> Result<(), NetStatus> {
    call.require_administrator("close session", "")?;
    if filter.client.is_empty() && filter.user.is_empty() {
        return Err(NetStatus::INVALID_PARAMETER);
    }
    let sessions = find(call, filter).await.map_err(|status| match status {
        NetStatus::INVALID_COMPUTER | NetStatus::USER_NOT_FOUND => NetStatus::CLIENT_NAME_NOT_FOUND,
        other => other,
    })?;
    let mut closes = Vec::new();
    for (owner, session) in sessions {
        let detail = format!("{} at {}", session.user, session.client);
        call.audit(AuditKind::Administration, "close session", "", &detail);
        closes.push(cluster_sessions::close(call.node, owner, session.session));
    }
    join_all(closes).await.into_iter().collect()
}

async fn find(
    call: &PipeCall<'_>,
    filter: &SessionFilter,
) -> Result<Vec<ClusterSession>, NetStatus> {
    paging::check_filter(&filter.client)?;
    paging::check_filter(&filter.user)?;
    let mut sessions = cluster_sessions::list(call.node).await?;
    if !filter.client.is_empty() {
        let client =
            filter.client.strip_prefix(COMPUTER_PREFIX).ok_or(NetStatus::INVALID_COMPUTER)?;
        sessions.retain(|(_, session)| session.client.eq_ignore_ascii_case(client));
        if sessions.is_empty() {
            return Err(NetStatus::CLIENT_NAME_NOT_FOUND);
        }
    }
    if !filter.user.is_empty() {
        let user = FoldedName::new(&filter.user);
        sessions.retain(|(_, session)| FoldedName::new(&session.user) == user);
        if sessions.is_empty() {
            return Err(NetStatus::USER_NOT_FOUND);
        }
    }
    Ok(sessions)
}

/// Lists the tree connects to a share, or those of a computer.
pub(super) async fn list_connections(
    call: &PipeCall<'_>,
    request: &ConnectionEnumRequest,
) -> Result<Vec<ConnectionInfo>, NetStatus> {
    let qualifier = request.qualifier.as_str();
    if !ConnectionEnumResponse::supports(request.page.level) {
        return Err(NetStatus::INVALID_LEVEL);
    }
    call.require_administrator("list connections", "")?;
    paging::check_filter(qualifier)?;
    if qualifier.is_empty() {
        return Err(NetStatus::INVALID_PARAMETER);
    }
    let sessions = cluster_sessions::list(call.node).await?;
    let state = call.node.cluster.state();
    let computer = qualifier.strip_prefix(COMPUTER_PREFIX);
    let wanted_share = FoldedName::new(qualifier);
    let trees = sessions
        .iter()
        .flat_map(|(_, session)| session.trees.iter().map(move |tree| (session, tree)));
    // No call takes the id of a connection, so that its position serves as one.
    let connections = trees.zip(1..).filter_map(|((session, tree), id)| {
        let (share, share_type) = match tree.share {
            Some(id) => (state.share(ShareId(id))?.settings.name.as_str(), ShareType::DISKTREE),
            None => (IPC_SHARE, ShareType::IPC),
        };
        let net_name = match computer {
            Some(computer) => session.client.eq_ignore_ascii_case(computer).then_some(share),
            None => (FoldedName::new(share) == wanted_share).then_some(session.client.as_str()),
        };
        Some(ConnectionInfo {
            id,
            share_type,
            net_name: net_name?.to_owned(),
            opens: tree.opens,
            connected_seconds: tree.connected_seconds,
            user: session.user.clone(),
        })
    });
    Ok(connections.collect())
}
