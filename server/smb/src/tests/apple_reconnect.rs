//! What a node does so that the one try of a Mac's reconnect succeeds.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command, FenceProof};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::planned_stop::StopScope;
use holdfast_node::testing::{PASSWORD, USER};
use holdfast_node::{Node, service};
use holdfast_proto::NtStatus;
use holdfast_proto::header::{Header, HeaderFlags};
use holdfast_proto::info::directory::DirectoryClass;
use holdfast_proto::msg::create::{AppleCapabilities, DurableHandleFlags, DurableHandleRequestV2};
use holdfast_proto::msg::{
    EchoRequest, FileId, NegotiateRequest, QueryDirectoryRequest, Response, WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{AccessMask, CreateDisposition, Dialect, Guid, NodeId, SessionId};
use tokio::time::timeout;

use crate::tests::apple::negotiate;
use crate::tests::helpers::{
    close, expect_created, log_on_at_new_node, node, open_request, status_of, wait_until,
};
use crate::wire_client::WireClient;

const MAC: Guid = Guid([0xA1; 16]);

/// Sends the NEGOTIATE of a Mac's reconnect.
async fn begin_reconnect(node: &Arc<Node>) -> WireClient {
    let mut client = WireClient::connect(node);
    let header = Header { credits: 0, credit_charge: 0, ..client.header(Opcode::NEGOTIATE) };
    let request = NegotiateRequest {
        client_guid: MAC,
        dialects: vec![Dialect::SMB_3_1_1],
        ..WireClient::negotiate_request()
    };
    client.send(vec![(header, request.into())]).await;
    client
}

async fn assert_unanswered(client: &mut WireClient) {
    let received = timeout(Duration::from_millis(100), client.receive()).await;
    assert!(received.is_err(), "{received:?}");
}

async fn assert_answered(client: &mut WireClient) {
    assert_eq!(client.receive().await.expect("a response").0.status, NtStatus::SUCCESS);
}

async fn begin_drain(node: &Arc<Node>) {
    assert!(!service::withdraw(node, Duration::ZERO).await);
}

fn is_awaited(node: &Node, reason: &str) -> bool {
    node.planned_stops.progress().awaited_clients.iter().any(|client| client.contains(reason))
}

#[tokio::test]
async fn a_mac_may_skip_a_message_id_before_its_logon() {
    let (node, _) = node();
    let mut mac = begin_reconnect(&node).await;
    assert_answered(&mut mac).await;
    mac.skip_ids(1);
    assert_eq!(mac.log_on(USER, PASSWORD, SessionId(0)).await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn only_a_mac_waits_at_negotiate_for_a_quorum() {
    let (node, cluster) = node();
    cluster.set_leaderless(true);
    let mut mac = begin_reconnect(&node).await;
    WireClient::negotiated(&node, Dialect::SMB_3_1_1).await;
    assert_unanswered(&mut mac).await;
    cluster.set_leaderless(false);
    assert_answered(&mut mac).await;
}

#[tokio::test]
async fn a_negotiate_that_cannot_succeed_ends_with_its_connection_and_no_response() {
    let (node, cluster) = node();
    cluster.set_leaderless(true);
    assert!(begin_reconnect(&node).await.receive().await.is_none());
    wait_until(|| node.connections().is_empty()).await;
}

#[tokio::test]
async fn a_mac_waits_at_negotiate_for_the_fence_of_its_node() {
    let (node, cluster) = node();
    let (incarnation, _) = log_on_at_new_node(&cluster, NodeId(2), MAC);
    let suspicion = ClusterCommand::SuspectNode { incarnation, fencer: NodeId(1) };
    assert_eq!(cluster.apply(Command::Cluster(suspicion)), Outcome::Done);
    let mut mac = begin_reconnect(&node).await;
    assert_unanswered(&mut mac).await;
    let proof = FenceProof::Command { exit_status: 0 };
    let fence = ClusterCommand::FenceNode { incarnation, proof, volumes: Vec::new() };
    assert_eq!(cluster.apply(Command::Cluster(fence)), Outcome::Done);
    assert_answered(&mut mac).await;
}

#[tokio::test]
async fn a_stop_waits_for_a_reconnect_that_has_begun_and_admits_no_other() {
    let (node, _) = node();
    let mut mac = begin_reconnect(&node).await;
    assert_answered(&mut mac).await;
    begin_drain(&node).await;
    wait_until(|| is_awaited(&node, "reconnecting")).await;
    let mut late_mac = begin_reconnect(&node).await;
    assert_unanswered(&mut late_mac).await;
    assert_eq!(mac.log_on(USER, PASSWORD, SessionId(0)).await, NtStatus::SUCCESS);
    assert_eq!(mac.tree_connect("data").await, NtStatus::SUCCESS);
    assert!(!node.are_clients_at_rest(StopScope::Node));
    assert_eq!(status_of(&mut mac, EchoRequest).await, NtStatus::SUCCESS);
    wait_until(|| node.are_clients_at_rest(StopScope::Node)).await;
    assert_eq!(node.planned_stops.progress().cut_off_clients, [""; 0]);
}

#[tokio::test]
async fn a_stop_leaves_a_mac_only_requests_after_which_time_machine_reconnects() {
    let (node, _) = node();
    let mut mac = WireClient::on_share(&node, "data").await;
    negotiate(&mut mac, AppleCapabilities::NONE).await;
    let band = |number: u8| {
        let mut request = open_request(&format!("band{number}"));
        request.create_disposition = CreateDisposition::CREATE;
        request.desired_access = AccessMask::WRITE_DATA;
        request.contexts.durable_request_v2 = Some(DurableHandleRequestV2 {
            timeout: 0,
            flags: DurableHandleFlags::PERSISTENT,
            create_guid: Guid([number; 16]),
        });
        request
    };
    let file_id = expect_created(&mut mac, band(1)).await.file_id;
    begin_drain(&node).await;
    wait_until(|| is_awaited(&node, "does not fall silent")).await;
    let write = WriteRequest { file_id, data: "x".into(), ..WriteRequest::default() };
    let header = mac.header(Opcode::WRITE);
    mac.send(vec![(header, write.into())]).await;
    let next_band = expect_created(&mut mac, band(2)).await.file_id;
    close(&mut mac, next_band).await;
    wait_until(|| node.are_clients_at_rest(StopScope::Node)).await;
    assert_unanswered(&mut mac).await;
    assert_eq!(node.planned_stops.progress().cut_off_clients, [""; 0]);
}

#[tokio::test]
async fn a_stop_ends_the_listings_of_a_mac_between_two_of_them() {
    let (node, _) = node();
    let mut mac = WireClient::on_share(&node, "data").await;
    negotiate(&mut mac, AppleCapabilities::NONE).await;
    let query = |file_id| QueryDirectoryRequest {
        file_information_class: DirectoryClass::IdBoth.class().0,
        file_id,
        file_name: "*".to_owned(),
        output_buffer_length: 4096,
        ..QueryDirectoryRequest::default()
    };
    let listing = async {
        loop {
            let create = (mac.header(Opcode::CREATE), open_request("").into());
            let mut related = mac.header(Opcode::QUERY_DIRECTORY);
            related.flags |= HeaderFlags::RELATED_OPERATIONS;
            mac.send(vec![create, (related, query(FileId::ANY).into())]).await;
            let Some((_, Response::Create(directory))) = mac.receive().await else { panic!() };
            assert_answered(&mut mac).await;
            let end = status_of(&mut mac, query(directory.file_id)).await;
            assert_eq!(end, NtStatus::NO_MORE_FILES);
            close(&mut mac, directory.file_id).await;
        }
    };
    begin_drain(&node).await;
    tokio::select! {
        biased;
        () = wait_until(|| node.are_clients_at_rest(StopScope::Node)) => {}
        () = listing => {}
    }
    assert!(node.sessions.all().iter().all(|session| session.file_opens().is_empty()));
    assert_eq!(node.planned_stops.progress().cut_off_clients, [""; 0]);
}
