//! Administration of clients' sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::peer::{PeerReply, PeerRequest};
use holdfast_cluster::state::{NodeStatus, SessionRecord, State};
use holdfast_node::doctor::answering;
use holdfast_proto::types::{NodeId, SessionId};
use tonic::Status;

use super::nodes::live_nodes;
use super::pb;

/// How long a node may take to list its clients.
const LIST_WAIT: Duration = Duration::from_millis(500);
/// How long the end of a session may take. Its files are closed first.
const CLOSE_WAIT: Duration = Duration::from_secs(20);

/// What the nodes report about their clients.
#[derive(Debug, Default)]
pub(super) struct Clients {
    /// The address of the client of each session.
    pub(super) addresses: BTreeMap<u64, String>,
    /// The nodes with which clients have registered, by the client's address and the node that it uses.
    witnesses: BTreeMap<(String, u64), NodeId>,
}

/// Asks all nodes for their clients. Nodes that do not answer in time are left out.
pub(super) async fn clients(cluster: &dyn Cluster) -> Clients {
    let live: Vec<NodeId> = live_nodes(&cluster.state()).collect();
    let asked = live.into_iter().map(async |node| {
        let question = PeerRequest::Examine(answering::list_clients());
        let answer = match cluster.ask(node, question, LIST_WAIT).await {
            Ok(PeerReply::Examined(answer)) => answering::clients(&answer).unwrap_or_default(),
            Ok(_) | Err(_) => Default::default(),
        };
        (node, answer)
    });
    let mut found = Clients::default();
    for (node, answer) in join_all(asked).await {
        let sessions = answer.clients.into_iter();
        found.addresses.extend(sessions.map(|it| (it.session, host_of(&it.address))));
        let registered = answer.registered.into_iter();
        found.witnesses.extend(registered.map(|it| ((it.address, it.node), node)));
    }
    found
}

/// An address without its port. Text that is no address stays as it is.
fn host_of(address: &str) -> String {
    let parsed = address.parse::<std::net::SocketAddr>();
    parsed.map_or_else(|_| address.to_owned(), |socket| socket.ip().to_canonical().to_string())
}

/// Every session, by id.
pub(super) fn list(state: &State, clients: &Clients) -> Vec<pb::Session> {
    let session = |(id, record): (SessionId, &SessionRecord)| {
        let address = clients.addresses.get(&id.0).cloned().unwrap_or_default();
        let node = record.life.node.0;
        let witness = clients.witnesses.get(&(address.clone(), node));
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

/// Asks the client of a session to use another node. Only a client that has registered with a node can be asked.
pub(super) async fn move_to(cluster: &dyn Cluster, id: u64, to: NodeId) -> Result<(), Status> {
    let state = cluster.state();
    let from = record_of(&state, id)?.life.node;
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
    let address = clients(cluster).await.addresses.remove(&id).and_then(|text| text.parse().ok());
    let Some(address) = address else {
        return Err(Status::unavailable(format!(
            "node {} does not know the client's address",
            from.0
        )));
    };
    let asked = live_nodes(&state).map(async |node| {
        let question = PeerRequest::Examine(answering::move_client(address, from, to));
        match cluster.ask(node, question, LIST_WAIT).await {
            Ok(PeerReply::Examined(answer)) => answering::moved_registrations(&answer),
            Ok(_) | Err(_) => None,
        }
    });
    match join_all(asked).await.into_iter().flatten().sum::<u64>() {
        0 => Err(Status::failed_precondition(format!(
            "the client of session {id} has not registered with the witness service of another node, and cannot be \
             asked to move: `holdfast session list --json` shows which clients have"
        ))),
        _ => Ok(()),
    }
}

fn record_of(state: &State, id: u64) -> Result<&SessionRecord, Status> {
    state.session(SessionId(id)).ok_or_else(|| {
        Status::not_found(format!("there is no session {id}: `holdfast session list` lists them"))
    })
}

/// Ends a session on the node that serves it, and closes all of its files.
pub(super) async fn close(cluster: &dyn Cluster, id: u64) -> Result<(), Status> {
    let node = record_of(&cluster.state(), id)?.life.node;
    let question = PeerRequest::Examine(answering::close_session(SessionId(id)));
    match cluster.ask(node, question, CLOSE_WAIT).await {
        Ok(PeerReply::Examined(answer)) if answering::is_session_closed(&answer) => Ok(()),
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

    use holdfast_node::testing;
    use holdfast_smb::wire_client::WireClient;

    use super::*;

    #[tokio::test]
    async fn sessions_are_listed_with_their_clients_and_can_be_closed() {
        let (node, cluster) = testing::node(BTreeMap::new());
        let client = WireClient::logged_on(&node).await;
        let clients = clients(&*cluster).await;
        let listed = list(&cluster.state(), &clients);
        assert_eq!((listed.len(), listed[0].id), (1, client.session.0));
        assert!(!listed[0].address.is_empty(), "{listed:?}");
        close(&*cluster, client.session.0).await.unwrap();
        assert_eq!(cluster.state().sessions().count(), 0);
        assert!(close(&*cluster, client.session.0).await.is_err());
        assert_eq!(host_of("[::ffff:192.0.2.1]:50000"), "192.0.2.1");
    }
}
