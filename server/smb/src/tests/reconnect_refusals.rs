//! Reconnects that differ from their CREATE, and failures on the way to them that must not make a client give up.

use std::sync::Arc;

use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings};
use holdfast_node::Node;
use holdfast_node::ports::Cluster;
use holdfast_node::testing::{PASSWORD, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2, LeaseContext, LeaseFlags,
    LeaseV2,
};
use holdfast_proto::msg::{CreateRequest, FileId, Response};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{CreateDisposition, Guid, LeaseState, OplockLevel, SessionId};

use super::helpers::{
    expect_created, expect_open, final_response, node, shared_request, status_of, wait_until, write,
};
use crate::wire_client::WireClient;

const CLIENT: Guid = Guid([0xC3; 16]);
const CREATE_GUID: Guid = Guid([1; 16]);
const PERSISTENT: DurableHandleFlags = DurableHandleFlags::PERSISTENT;

fn leased_request() -> CreateRequest {
    let mut request =
        CreateRequest { requested_oplock_level: OplockLevel::LEASE, ..shared_request("f") };
    request.contexts.lease = Some(LeaseContext {
        lease_key: Guid([2; 16]),
        lease_state: LeaseState::RWH,
        flags: LeaseFlags::NONE,
        v2: Some(LeaseV2 { parent_lease_key: Guid::ZERO, epoch: 0 }),
    });
    request
}

fn first_request() -> CreateRequest {
    let mut request = leased_request();
    request.contexts.durable_request_v2 =
        Some(DurableHandleRequestV2 { timeout: 0, flags: PERSISTENT, create_guid: CREATE_GUID });
    request
}

fn reconnect_request(file_id: FileId) -> CreateRequest {
    let mut request = leased_request();
    request.contexts.durable_reconnect_v2 =
        Some(DurableHandleReconnectV2 { file_id, create_guid: CREATE_GUID, flags: PERSISTENT });
    request
}

async fn log_on(node: &Arc<Node>) -> WireClient {
    let mut client = WireClient::connect(node);
    client.client_guid = CLIENT;
    client.negotiate().await;
    assert_eq!(client.log_on(USER, PASSWORD, SessionId(0)).await, NtStatus::SUCCESS);
    client
}

async fn connect(node: &Arc<Node>, share: &str) -> WireClient {
    let mut client = log_on(node).await;
    assert_eq!(client.tree_connect(share).await, NtStatus::SUCCESS);
    client
}

/// Opens the file `f`, writes to it, and loses the connection.
async fn leave_open(node: &Arc<Node>, share: &str) -> FileId {
    let mut client = connect(node, share).await;
    let file_id = expect_open(&mut client, first_request()).await;
    assert_eq!(write(&mut client, file_id, 0, b"x").await, NtStatus::SUCCESS);
    client.disconnect().await;
    wait_until(|| node.cluster.state().disconnected_opens(CLIENT).next().is_some()).await;
    file_id
}

fn put_share(settings: ShareSettings, replace: bool) -> Command {
    Command::Cluster(ClusterCommand::PutShare { settings, replace })
}

#[tokio::test]
async fn a_durable_open_is_reclaimed_with_the_flag_for_persistence() {
    let (node, cluster) = node();
    let data = cluster.state().share_by_name("data").expect("a share").settings.clone();
    let name = "scratch".to_owned();
    cluster.apply(put_share(ShareSettings { name, continuously_available: false, ..data }, false));
    let file_id = leave_open(&node, "scratch").await;
    assert!(cluster.state().opens().all(|(_, open)| !open.is_persistent()));
    let reclaimed =
        expect_open(&mut connect(&node, "scratch").await, reconnect_request(file_id)).await;
    assert_eq!(reclaimed.persistent, file_id.persistent);
}

#[tokio::test]
async fn a_lease_is_reclaimed_by_a_context_of_the_other_version() {
    let (node, _) = node();
    let mut request = reconnect_request(leave_open(&node, "data").await);
    request.contexts.lease.as_mut().expect("a lease").v2 = None;
    let reclaimed = expect_created(&mut connect(&node, "data").await, request).await;
    assert!(reclaimed.contexts.lease.is_some_and(|lease| lease.v2.is_some()));
}

#[tokio::test]
async fn an_open_that_is_found_by_its_create_guid_needs_no_lease_context_and_no_name() {
    let (node, _) = node();
    let file_id = leave_open(&node, "data").await;
    let mut client = connect(&node, "data").await;
    let mut request = reconnect_request(FileId { persistent: 9_999, ..file_id });
    request.contexts.lease.as_mut().expect("a lease").lease_key = Guid([3; 16]);
    assert_eq!(status_of(&mut client, request.clone()).await, NtStatus::OBJECT_NAME_NOT_FOUND);
    request.contexts.lease = None;
    request.name = "other".to_owned();
    assert_eq!(expect_open(&mut client, request).await.persistent, file_id.persistent);
}

/// Linux forgets that a CREATE was a reconnect when it sends the request again.
#[tokio::test]
async fn a_reconnect_that_is_repeated_as_a_replay_gets_its_open() {
    let (node, _) = node();
    let file_id = leave_open(&node, "data").await;
    let mut client = connect(&node, "data").await;
    let mut header = client.header(Opcode::CREATE);
    header.flags |= HeaderFlags::REPLAY_OPERATION;
    let request = CreateRequest { create_disposition: CreateDisposition::OPEN, ..first_request() };
    client.send(vec![(header, request.into())]).await;
    let (header, response) = final_response(&mut client).await;
    let Response::Create(reclaimed) = response else { panic!("{:?}", header.status) };
    assert_eq!(reclaimed.file_id.persistent, file_id.persistent);
}

#[tokio::test]
async fn a_share_whose_directory_is_missing_is_only_unavailable_to_a_client_with_opens() {
    let (node, cluster) = node();
    leave_open(&node, "data").await;
    let data = cluster.state().share_by_name("data").expect("a share").settings.clone();
    cluster.apply(put_share(ShareSettings { path: "missing".to_owned(), ..data }, true));
    assert_eq!(log_on(&node).await.tree_connect("data").await, NtStatus::SHARE_UNAVAILABLE);
    let mut stranger = WireClient::logged_on(&node).await;
    assert_eq!(stranger.tree_connect("data").await, NtStatus::BAD_NETWORK_NAME);
}

#[tokio::test]
async fn a_reconnect_that_meets_a_limit_gets_a_status_for_trying_again() {
    let (node, cluster) = node();
    let request = reconnect_request(leave_open(&node, "data").await);
    let mut client = connect(&node, "data").await;
    cluster.forget_next_outcome();
    assert_eq!(status_of(&mut client, request.clone()).await, NtStatus::FILE_NOT_AVAILABLE);
    expect_open(&mut client, request).await;
}
