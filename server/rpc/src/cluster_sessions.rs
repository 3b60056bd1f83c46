//! The sessions of the whole cluster. Only its own node has a session's tree connects and times.

use std::sync::Arc;

use futures::future::try_join_all;
use holdfast_cluster::command::SessionEndReason;
use holdfast_cluster::peer::EXAMINE_BYTES_MAX;
use holdfast_node::Node;
use holdfast_node::opens::end::end_session;
use holdfast_proto::pb::doctor::{self as pb, reply, request};
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::types::{NodeId, SessionId};
use prost::Message;

use super::peer_calls;

/// A session, and the node that serves it.
pub(super) type ClusterSession = (NodeId, pb::SessionActivity);

/// The sessions of all live nodes, in the order of their ids. Fails rather than leaving a node out.
pub(super) async fn list(node: &Node) -> Result<Vec<ClusterSession>, NetStatus> {
    let peers = peer_calls::live_peers(node).into_iter().map(|peer| list_peer(node, peer));
    let mut sessions = try_join_all(peers).await?.concat();
    let own = node.cluster.incarnation().node;
    sessions.extend(local_sessions(node, 0).map(|session| (own, session)));
    sessions.sort_by_key(|(_, session)| session.session);
    Ok(sessions)
}

async fn list_peer(node: &Node, peer: NodeId) -> Result<Vec<ClusterSession>, NetStatus> {
    let mut sessions = Vec::new();
    let mut next = Some(0);
    while let Some(start) = next {
        let request = request::Kind::DescribeSessions(pb::DescribeSessions { start });
        let Some(reply::Kind::SessionPage(page)) = peer_calls::send(node, peer, request).await
        else {
            return Err(NetStatus::TIMEOUT);
        };
        sessions.extend(page.sessions.into_iter().map(|session| (peer, session)));
        next = page.next;
    }
    Ok(sessions)
}

fn local_sessions(node: &Node, start: u64) -> impl Iterator<Item = pb::SessionActivity> {
    let now = node.clock.boot();
    let sessions = node.sessions.all().into_iter().filter(move |session| session.id.0 >= start);
    sessions.filter_map(move |session| session.activity(now))
}

/// This node's sessions from the id `start` on, as many as fit into a reply to another node.
pub fn local_page(node: &Node, start: u64) -> pb::SessionPage {
    let mut page = pb::SessionPage::default();
    let mut bytes = 0;
    for session in local_sessions(node, start) {
        bytes += session.encoded_len();
        if bytes > EXAMINE_BYTES_MAX / 2 && !page.sessions.is_empty() {
            page.next = Some(session.session);
            break;
        }
        page.sessions.push(session);
    }
    page
}

/// Ends a session and closes all its opens, as `holdfast session close` does.
pub(super) async fn close(node: &Arc<Node>, owner: NodeId, session: u64) -> Result<(), NetStatus> {
    if let Some(local) = node.sessions.get(SessionId(session)) {
        end_session(node, &local, SessionEndReason::Closed).await;
        return Ok(());
    }
    let request = request::Kind::CloseSession(pb::CloseSession { session });
    match peer_calls::send(node, owner, request).await {
        Some(reply::Kind::SessionClosed(_)) => Ok(()),
        _ => Err(NetStatus::TIMEOUT),
    }
}
