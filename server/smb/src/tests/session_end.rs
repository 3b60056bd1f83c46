//! The end of a session reaches the log.

use std::collections::BTreeMap;

use holdfast_cluster::command::SessionEndReason;
use holdfast_node::ports::Cluster;
use holdfast_node::session::end_session;
use holdfast_node::testing;

use crate::wire_client::WireClient;

#[tokio::test]
async fn a_forgotten_end_of_a_session_is_submitted_again() {
    let (node, cluster) = testing::node(BTreeMap::new());
    let client = WireClient::logged_on(&node).await;
    let session = node.sessions.get(client.session).expect("a session");
    cluster.forget_next_outcome();
    end_session(&node, &session, SessionEndReason::ConnectionLost).await;
    assert!(cluster.state().session(session.id).is_none(), "it stays bound to this node");
}
