//! A storage call that does not return. Clients that need its open wait, and no node reports
//! itself. Work that is requested repeatedly is done once.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{ClusterCommand, Command, FenceProof, NodeIncarnation};
use holdfast_cluster::outcome::BrokenLease;
use holdfast_node::Node;
use holdfast_node::caching::break_wait;
use holdfast_node::gate::{IoKind, IoPermit};
use holdfast_node::ports::Cluster;
use holdfast_node::testing;
use holdfast_node::testing::{PASSWORD, SingleNodeCluster, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{
    CreateContexts, DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
    ImpersonationLevel,
};
use holdfast_proto::msg::{CreateRequest, FileId, Response};
use holdfast_proto::types::{AccessMask, CreateDisposition, Guid, NodeId, SessionId};
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::tests::helpers::{SHARE_ALL, node, wait_until};
use crate::wire_client::WireClient;

fn open_with_disposition(create_disposition: CreateDisposition) -> CreateRequest {
    CreateRequest {
        impersonation_level: ImpersonationLevel::IMPERSONATION,
        desired_access: AccessMask::FILE_ALL,
        share_access: SHARE_ALL,
        create_disposition,
        name: "f".to_owned(),
        ..CreateRequest::default()
    }
}

pub(super) fn persistent_request() -> CreateRequest {
    let durable = DurableHandleRequestV2 {
        timeout: 0,
        flags: DurableHandleFlags::PERSISTENT,
        create_guid: Guid([9; 16]),
    };
    let contexts =
        CreateContexts { durable_request_v2: Some(durable), ..CreateContexts::default() };
    CreateRequest { contexts, ..open_with_disposition(CreateDisposition::OPEN_IF) }
}

pub(super) fn reconnect_request(file_id: FileId) -> CreateRequest {
    let reconnect = DurableHandleReconnectV2 {
        file_id,
        create_guid: Guid([9; 16]),
        flags: DurableHandleFlags::PERSISTENT,
    };
    let contexts =
        CreateContexts { durable_reconnect_v2: Some(reconnect), ..CreateContexts::default() };
    CreateRequest { contexts, ..open_with_disposition(CreateDisposition::OPEN) }
}

/// A client has opened a file persistently, and its connection is gone. The storage is still
/// carrying out an operation of that open.
async fn with_hung_operation(node: &Arc<Node>) -> (SessionId, FileId, IoPermit) {
    let mut client = WireClient::on_share(node, "data").await;
    let (header, response) = client.call(persistent_request()).await;
    let Response::Create(created) = response else { panic!("{:?}", header.status) };
    let session = node.sessions.get(client.session).expect("a session");
    let local = session.file_opens().pop().expect("an open");
    let permit =
        node.gate.enter(local.open_ref, local.file, &IoKind::Other).await.expect("entered");
    drop(client);
    while session.connection().is_some() {
        sleep(Duration::from_millis(1)).await;
    }
    (session.id, created.file_id, permit)
}

/// Moves the node's clock in steps, each as long as a request takes that gets no reply. Returns
/// the highest number of tasks after a step.
async fn advance_clock(steps: u32, step: Duration, request_timeout: Duration) -> usize {
    let mut tasks = 0;
    for _ in 0..steps {
        testing::advance_clocks(step);
        sleep(request_timeout).await;
        tasks = tasks.max(Handle::current().metrics().num_alive_tasks());
    }
    tasks
}

#[tokio::test]
async fn a_logon_that_replaces_a_session_with_hung_storage_waits_for_it() {
    let (node, cluster) = node();
    let (previous, _, permit) = with_hung_operation(&node).await;
    let mut second = WireClient::connect(&node);
    second.negotiate().await;
    let logon = tokio::spawn(async move { second.log_on(USER, PASSWORD, previous).await });
    let request_timeout = Duration::from_millis(1_100);
    let before = advance_clock(2, Duration::from_secs(2), request_timeout).await;
    let after = advance_clock(3, Duration::from_secs(2), request_timeout).await;
    assert_eq!(cluster.reported_stuck(), []);
    assert!(after <= before, "each question left a task: {before}, then {after}");
    assert!(!logon.is_finished());
    drop(permit);
    assert_eq!(logon.await.expect("no panic"), NtStatus::SUCCESS);
    assert!(cluster.state().session(previous).is_none());
}

#[tokio::test]
async fn a_reconnect_to_an_open_with_hung_storage_waits_for_it() {
    let (node, cluster) = node();
    let (_, file_id, permit) = with_hung_operation(&node).await;
    let mut second = WireClient::on_share(&node, "data").await;
    let reclaim =
        tokio::spawn(async move { second.call(reconnect_request(file_id)).await.0.status });
    let request_timeout = Duration::from_millis(400);
    advance_clock(7, Duration::from_secs(2), request_timeout).await;
    assert_eq!(cluster.reported_stuck(), []);
    assert!(!reclaim.is_finished(), "the call may still write");
    drop(permit);
    assert_eq!(reclaim.await.expect("no panic"), NtStatus::SUCCESS);
}

fn incarnation_of(cluster: &SingleNodeCluster, node: NodeId) -> NodeIncarnation {
    let state = cluster.state();
    state.node(node).expect("it has joined").node_incarnation(node)
}

#[tokio::test]
async fn a_node_that_does_not_confirm_a_lease_break_is_reported() {
    let (node, cluster) = node();
    cluster.join(NodeId(2));
    let silent = incarnation_of(&cluster, NodeId(2));
    let notifier = Some(silent);
    let broken =
        BrokenLease { client_guid: Guid([1; 16]), key: Guid([2; 16]).into(), epoch: 2, notifier };
    let waits = tokio::spawn({
        let node = node.clone();
        async move { break_wait::wait_until_breaks_sent(&node, 1, &[broken]).await }
    });
    for (millis, reported) in [(4_500, vec![]), (1_000, vec![silent])] {
        for _ in 0..millis / 500 {
            testing::advance_clocks(Duration::from_millis(500));
            sleep(Duration::from_millis(50)).await;
        }
        wait_until(|| cluster.reported_stuck() == reported).await;
    }
    assert!(!waits.is_finished());
    let proof = FenceProof::ProcessEnded { pid: 1, lock_dropped: true };
    cluster.apply(Command::Cluster(ClusterCommand::FenceNode {
        incarnation: silent,
        proof,
        volumes: Vec::new(),
    }));
    waits.await.expect("no panic");
}
