//! Sessions that end or take over their opens while the log is busy with those of many others.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::state::limits::TAKEOVER_OPENS;
use holdfast_node::Node;
use holdfast_node::ports::{Cluster, PeerReply, PeerRequest};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::Guid;
use tokio::time::sleep;

use crate::tests::helpers::{client_with_guid, expect_open, node, status_of, wait_until};
use crate::tests::hung_storage::{persistent_request, reconnect_request};
use crate::wire_client::WireClient;

/// Time for tasks that have nothing else to wait for.
const SETTLING_TIME: Duration = Duration::from_millis(50);

/// A client that has lost `count` persistent opens with its connection and is back, and its reconnect to the last one.
async fn returning_client(node: &Arc<Node>, guid: u8, count: usize) -> (WireClient, CreateRequest) {
    let mut client = client_with_guid(node, guid).await;
    let mut reconnect = CreateRequest::default();
    for number in 0..count {
        let name = format!("{guid}-{number}");
        let create_guid = Guid((number as u128 + 1).to_le_bytes());
        let mut request = CreateRequest { name: name.as_str().into(), ..persistent_request() };
        request.contexts.durable_request_v2.as_mut().expect("persistent").create_guid = create_guid;
        let file_id = expect_open(&mut client, request).await;
        reconnect = CreateRequest { name: name.as_str().into(), ..reconnect_request(file_id) };
        reconnect.contexts.durable_reconnect_v2.as_mut().expect("a reconnect").create_guid =
            create_guid;
    }
    disconnect(node, client).await;
    (client_with_guid(node, guid).await, reconnect)
}

async fn disconnect(node: &Node, client: WireClient) {
    let session = client.session;
    client.disconnect().await;
    wait_until(|| node.sessions.get(session).is_none()).await;
}

#[tokio::test]
async fn a_client_that_gives_up_its_reconnect_leaves_the_queue_of_takeovers() {
    let (node, cluster) = node();
    let (mut first, first_reconnect) = returning_client(&node, 1, TAKEOVER_OPENS).await;
    let (mut second, second_reconnect) = returning_client(&node, 2, 2).await;
    let turn = cluster.delay_next_outcome();
    let give_up = async {
        wait_until(|| cluster.state().takeovers().count() == 1).await;
        let header = second.header(Opcode::CREATE);
        second.send(vec![(header, second_reconnect.into())]).await;
        sleep(SETTLING_TIME).await;
        assert_eq!(cluster.state().takeovers().count(), 1, "the second one is queued");
        disconnect(&node, second).await;
        turn.raise();
        cluster.applied_index()
    };
    let (status, index) = tokio::join!(status_of(&mut first, first_reconnect), give_up);
    assert_eq!(status, NtStatus::SUCCESS);
    sleep(SETTLING_TIME).await;
    assert_eq!(cluster.applied_index(), index, "nothing is submitted for the second client");
}

#[tokio::test]
async fn a_node_is_not_silent_while_the_end_of_a_session_waits_for_the_log() {
    let (node, cluster) = node();
    let client = WireClient::on_share(&node, "data").await;
    let request = PeerRequest::EndSession { session: client.session };
    let own_id = cluster.incarnation().node;
    let ask = || cluster.request_peer(own_id, request.clone(), Duration::from_secs(10));
    let turn = cluster.delay_next_outcome();
    assert_eq!(ask().await, Ok(PeerReply::NotNow));
    turn.raise();
    assert_eq!(ask().await, Ok(PeerReply::Done));
}
