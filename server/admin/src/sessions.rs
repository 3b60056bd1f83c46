//! Administration of clients' sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::peer::{PeerReply, PeerRequest};
use holdfast_cluster::state::{ClusterState, NodeStatus, SessionRecord};
use holdfast_doctor::peer_requests;
use holdfast_proto::types::{NodeId, SessionId};
use tonic::Status;

use super::nodes::live_nodes;
use super::pb;

/// How long a node may take to list its clients.
const LIST_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the end of a session may take. Its files are closed first.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);

/// What the nodes report about their clients.
#[derive(Debug, Default)]
pub(super) struct ClientReports {
    /// The address of the client of each session.
    pub(super) addresses: BTreeMap<u64, String>,
    /// The witness node of each client, by the client's address and the node that serves it.
    witnesses: BTreeMap<(String, u64), NodeId>,
}

/// Collects the client reports of all live nodes that reply in time.
pub(super) async fn collect_client_reports(cluster: &dyn Cluster) -> ClientReports {
    let live: Vec<NodeId> = live_nodes(&cluster.state()).collect();
    let requests = live.into_iter().map(async |node| {
        let request = PeerRequest::Examine(peer_requests::list_clients_request());
        let reply = match cluster.request_peer(node, request, LIST_TIMEOUT).await {
            Ok(PeerReply::Examined(reply)) => {
                peer_requests::decode_clients(&reply).unwrap_or_default()
            }
            Ok(_) | Err(_) => Default::default(),
        };
        (node, reply)
    });
    let mut reports = ClientReports::default();
    for (node, reply) in join_all(requests).await {
        let sessions = reply.clients.into_iter();
        reports.addresses.extend(sessions.map(|it| (it.session, strip_port(&it.address))));
        let registered = reply.registered.into_iter();
        reports.witnesses.extend(registered.map(|it| ((it.address, it.node), node)));
    }
    reports
}

/// An address without its port. Text that is no address stays as it is.
fn strip_port(address: &str) -> String {
    let parsed = address.parse::<std::net::SocketAddr>();
    parsed.map_or_else(|_| address.to_owned(), |socket| socket.ip().to_canonical().to_string())
}

/// Every session, by id.
pub(super) fn list(state: &ClusterState, reports: &ClientReports) -> Vec<pb::Session> {
    let session = |(id, record): (SessionId, &SessionRecord)| {
        let address = reports.addresses.get(&id.0).cloned().unwrap_or_default();
        let node = record.incarnation.node.0;
        let witness = reports.witnesses.get(&(address.clone(), node));
        pb::Session {
            id: id.0,
            user: record.user.clone(),
            node,
            witness: witness.map(|node| node.0).unwrap_or_default(),
            address,
            dialect: record.dialect.into(),
            opens: state.session_opens(id).count() as u64,
        }
    };
    state.sessions().map(session).collect()
}

/// Asks the client of a session to move to another node. The client must be registered with a
/// witness.
pub(super) async fn move_to(cluster: &dyn Cluster, id: u64, to: NodeId) -> Result<(), Status> {
    let state = cluster.state();
    let from = session_record(&state, id)?.incarnation.node;
    if from == to {
        return Err(Status::failed_precondition(format!(
            "node {} serves session {id} already",
            to.0
        )));
    }
    let serves = state.node(to).is_some_and(|node| {
        node.status == NodeStatus::Live && !node.identity.smb_address.is_empty()
    });
    if !serves {
        return Err(Status::failed_precondition(format!("node {} serves no clients now", to.0)));
    }
    let address = collect_client_reports(cluster)
        .await
        .addresses
        .remove(&id)
        .and_then(|text| text.parse().ok());
    let Some(address) = address else {
        return Err(Status::unavailable(format!(
            "node {} does not know the client's address",
            from.0
        )));
    };
    let requests = live_nodes(&state).map(async |node| {
        let request = PeerRequest::Examine(peer_requests::move_client_request(address, from, to));
        match cluster.request_peer(node, request, LIST_TIMEOUT).await {
            Ok(PeerReply::Examined(reply)) => peer_requests::decode_moved_registrations(&reply),
            Ok(_) | Err(_) => None,
        }
    });
    match join_all(requests).await.into_iter().flatten().sum::<u64>() {
        0 => Err(Status::failed_precondition(format!(
            "the client of session {id} has not registered with the witness service of another node, and cannot be \
             asked to move: `holdfast session list --json` shows which clients have"
        ))),
        _ => Ok(()),
    }
}

fn session_record(state: &ClusterState, id: u64) -> Result<&SessionRecord, Status> {
    state.session(SessionId(id)).ok_or_else(|| {
        Status::not_found(format!("there is no session {id}: `holdfast session list` lists them"))
    })
}

/// Ends a session on the node that serves it, and closes all of its files.
pub(super) async fn close(cluster: &dyn Cluster, id: u64) -> Result<(), Status> {
    let node = session_record(&cluster.state(), id)?.incarnation.node;
    let request = PeerRequest::Examine(peer_requests::close_session_request(SessionId(id)));
    match cluster.request_peer(node, request, CLOSE_TIMEOUT).await {
        Ok(PeerReply::Examined(reply)) if peer_requests::is_session_closed(&reply) => Ok(()),
        Ok(_) => Err(Status::failed_precondition(format!(
            "node {} cannot close sessions: update its program",
            node.0
        ))),
        Err(_) => Err(Status::unavailable(format!(
            "node {} does not answer; the session may still be closed",
            node.0
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_doctor::testing;
    use holdfast_smb::wire_client::WireClient;

    use super::*;

    #[tokio::test]
    async fn sessions_are_listed_with_their_clients_and_can_be_closed() {
        let (node, cluster) = testing::node(BTreeMap::new());
        let client = WireClient::logged_on(&node).await;
        let clients = collect_client_reports(&*cluster).await;
        let listed = list(&cluster.state(), &clients);
        assert_eq!((listed.len(), listed[0].id), (1, client.session.0));
        assert!(!listed[0].address.is_empty(), "{listed:?}");
        close(&*cluster, client.session.0).await.unwrap();
        assert_eq!(cluster.state().sessions().count(), 0);
        assert!(close(&*cluster, client.session.0).await.is_err());
        assert_eq!(strip_port("[::ffff:192.0.2.1]:50000"), "192.0.2.1");
    }
}
