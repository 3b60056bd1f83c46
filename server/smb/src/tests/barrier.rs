//! Grants that cannot take effect yet, because an operation on the file has not ended.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use futures::poll;
use holdfast_cluster::command::{ClusterCommand, Command, FenceProof, NodeIncarnation};
use holdfast_cluster::outcome::{GrantBarrier, Outcome};
use holdfast_node::Node;
use holdfast_node::caching::barrier::{self, BarrierOutcome};
use holdfast_node::gate::{IoKind, IoPermit};
use holdfast_node::opens::file_access;
use holdfast_node::ports::Cluster;
use holdfast_node::testing;
use holdfast_node::testing::{PASSWORD, SingleNodeCluster, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::header::{Header, HeaderFlags};
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::info::file::FileDispositionInformation;
use holdfast_proto::msg::create::{LeaseContext, LeaseFlags, LeaseV2};
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::{
    CancelRequest, CloseRequest, CreateContexts, CreateRequest, FileId, Request, Response,
    WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{AccessMask, CreateOptions, Guid, LeaseState, NodeId, OplockLevel};
use tokio::time::{sleep, timeout};

use super::duties::create_terms;
use crate::tests::helpers::{
    SHARE_ALL, assert_status_after, client_with_guid, encoded, expect_open, final_response,
    lock_request, log_on_at_new_node, node, open_file, open_request, read, set_info_request,
    shared_request,
};
use crate::wire_client::WireClient;

const TIMEOUT: Duration = Duration::from_secs(3);

/// Another client has the file open, and the storage is carrying out one of its operations.
async fn with_read_in_flight(node: &Arc<Node>) -> (WireClient, IoPermit) {
    with_io_in_flight(node, IoKind::Read(0..1)).await
}

async fn with_io_in_flight(node: &Arc<Node>, io: IoKind) -> (WireClient, IoPermit) {
    let mut other = WireClient::on_share(node, "data").await;
    open_file(&mut other, "f").await;
    let session = node.sessions.get(other.session).expect("a session");
    let open = session.file_opens().pop().expect("an open");
    let permit = node.gate.enter(open.open_ref, open.file, &io).await.expect("entered");
    (other, permit)
}

/// Opens the only open file once more, through a node that never replies.
fn open_on_silent_node(cluster: &SingleNodeCluster) -> NodeIncarnation {
    const OTHER: NodeId = NodeId(2);
    let client_guid = Guid([0xC2; 16]);
    let (incarnation, session) = log_on_at_new_node(cluster, OTHER, client_guid);
    let state = cluster.state();
    let (file, open) = state.opens().next().expect("an open");
    let terms = create_terms(session, client_guid, open.share);
    let directory = state.file(file).unwrap().is_directory();
    let open_file = Command::OpenFile { terms, file, location: open.location.clone(), directory };
    assert!(matches!(cluster.apply_as(OTHER, open_file), Outcome::Granted(_)));
    incarnation
}

/// A CREATE of the same file, with a lease that lets its client cache data.
fn leased() -> CreateRequest {
    let lease = LeaseContext {
        lease_key: Guid([7; 16]),
        lease_state: LeaseState::READ,
        flags: LeaseFlags::NONE,
        v2: Some(LeaseV2::default()),
    };
    CreateRequest {
        desired_access: AccessMask::FILE_GENERIC_READ,
        share_access: SHARE_ALL,
        requested_oplock_level: OplockLevel::LEASE,
        contexts: CreateContexts { lease: Some(lease), ..CreateContexts::default() },
        ..open_request("f")
    }
}

/// Sends a request that has to wait, and returns the header of its interim response.
pub(super) async fn send_until_pending(
    client: &mut WireClient,
    request: impl Into<Request>,
) -> Header {
    let request = request.into();
    let header = client.header(request.opcode());
    client.send(vec![(header, request)]).await;
    let (interim, _) = client.receive().await.expect("an interim response");
    assert_eq!(interim.status, NtStatus::PENDING);
    interim
}

/// Sends a request, and cancels it as soon as the interim response comes.
pub(super) async fn send_and_cancel(client: &mut WireClient, request: impl Into<Request>) {
    let mut cancel = send_until_pending(client, request).await;
    cancel.command = Opcode::CANCEL;
    cancel.flags = HeaderFlags::ASYNC_COMMAND;
    client.send(vec![(cancel, CancelRequest.into())]).await;
}

#[tokio::test]
async fn a_deletion_that_others_have_seen_is_not_cancelled() {
    let (node, _cluster) = node();
    let (mut other, permit) = with_read_in_flight(&node).await;
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "f").await;
    let information = FileDispositionInformation { delete_pending: true };
    let request = set_info_request(file, FileInformationClass::DISPOSITION, encoded(&information));
    send_and_cancel(&mut client, request).await;
    let (header, _) = other.call(open_request("f")).await;
    assert_eq!(header.status, NtStatus::DELETE_PENDING);
    drop(permit);
    let (header, _) = client.receive().await.expect("a response");
    assert_eq!(header.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_close_that_deletes_a_directory_waits_for_its_other_nodes() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let create_options = CreateOptions::DELETE_ON_CLOSE | CreateOptions::DIRECTORY_FILE;
    let file_id =
        expect_open(&mut client, CreateRequest { create_options, ..shared_request("f") }).await;

    let incarnation = open_on_silent_node(&cluster);
    send_until_pending(&mut client, CloseRequest { file_id, ..Default::default() }).await;
    let proof = FenceProof::Command { exit_status: 0 };
    cluster.apply(Command::Cluster(ClusterCommand::FenceNode {
        incarnation,
        proof,
        volumes: Vec::new(),
    }));
    assert_eq!(final_response(&mut client).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_lock_that_others_have_seen_is_not_cancelled() {
    let (node, _cluster) = node();
    let (mut other, permit) = with_read_in_flight(&node).await;
    let other_file = open_file(&mut other, "f").await;
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "f").await;
    send_and_cancel(&mut client, lock_request(file, LockFlags::EXCLUSIVE_LOCK)).await;
    let (echo, _) = client.call(holdfast_proto::msg::EchoRequest).await;
    assert_eq!(echo.command, Opcode::ECHO);
    let flags = LockFlags::EXCLUSIVE_LOCK | LockFlags::FAIL_IMMEDIATELY;
    // The refusal waits for the same read as the lock that causes it.
    let request = lock_request(other_file, flags).into();
    assert_status_after(other, request, NtStatus::LOCK_NOT_GRANTED, || drop(permit)).await;
    let (header, _) = client.receive().await.expect("a response");
    assert_eq!(header.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_shared_lock_waits_for_a_write_of_its_own_open() {
    let (node, _) = node();
    let (mut client, permit) = with_io_in_flight(&node, IoKind::Write(0..1)).await;
    let open = node.sessions.get(client.session).unwrap().file_opens().pop().unwrap();
    let file = FileId { persistent: open.open_ref.open.0, volatile: open.volatile };
    send_until_pending(&mut client, lock_request(file, LockFlags::SHARED_LOCK)).await;
    drop(permit);
    assert_eq!(client.receive().await.expect("a response").0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_create_cancelled_during_its_barrier_keeps_its_lease() {
    let (node, _cluster) = node();
    let (_other, permit) = with_read_in_flight(&node).await;
    let mut client = WireClient::on_share(&node, "data").await;
    send_and_cancel(&mut client, leased()).await;
    let (echo, _) = client.call(holdfast_proto::msg::EchoRequest).await;
    assert_eq!(echo.command, Opcode::ECHO);
    drop(permit);
    let Some((_, Response::Create(created))) = client.receive().await else {
        panic!("the CREATE fails")
    };
    assert!(created.contexts.lease.unwrap().lease_state.contains(LeaseState::READ));
}

#[tokio::test]
async fn a_silent_node_costs_a_create_its_lease_and_makes_a_lock_wait_for_the_fence() {
    let (node, cluster) = node();
    let mut locker = WireClient::on_share(&node, "data").await;
    let locked = open_file(&mut locker, "f").await;
    let incarnation = open_on_silent_node(&cluster);
    let mut client = WireClient::on_share(&node, "data").await;
    let mut request = leased();
    request.contexts.durable_request = Some(Default::default());
    request.contexts.lease.as_mut().unwrap().lease_state = LeaseState::RH;
    send_until_pending(&mut client, request).await;
    testing::advance_clocks(barrier::WITHDRAW_LEASE_AFTER);
    let (header, response) = final_response(&mut client).await;
    let Response::Create(created) = response else { panic!("{:?}", header.status) };
    let granted = created.contexts.lease.map(|lease| lease.lease_state);
    assert!(granted.is_none_or(|state| state == LeaseState::NONE), "{granted:?}");
    assert_eq!(created.contexts.durable, None, "durability needs HANDLE caching");

    send_until_pending(&mut locker, lock_request(locked, LockFlags::EXCLUSIVE_LOCK)).await;
    testing::advance_clocks(barrier::WITHDRAW_LEASE_AFTER);
    assert!(timeout(Duration::from_millis(1_100), locker.receive()).await.is_err());
    let proof = FenceProof::Command { exit_status: 0 };
    cluster.apply(Command::Cluster(ClusterCommand::FenceNode {
        incarnation,
        proof,
        volumes: Vec::new(),
    }));
    assert_eq!(final_response(&mut locker).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_compound_that_loses_its_connection_closes_what_it_opened() {
    let (node, cluster) = node();
    let (_other, permit) = with_read_in_flight(&node).await;
    let first = WireClient::on_share(&node, "data").await;
    let mut second = WireClient::connect(&node);
    second.negotiate().await;
    assert_eq!(second.bind(&first, USER, PASSWORD).await, NtStatus::SUCCESS);
    let create = second.header(Opcode::CREATE);
    let mut close = second.header(Opcode::CLOSE);
    close.flags |= HeaderFlags::RELATED_OPERATIONS;
    let any = CloseRequest { file_id: FileId::ANY, ..Default::default() };
    second.send(vec![(create, leased().into()), (close, any.into())]).await;
    assert_eq!(second.receive().await.expect("an interim response").0.status, NtStatus::PENDING);
    second.disconnect().await;
    assert_eq!(cluster.state().open_count(), 2, "its session goes on");
    drop(permit);
    let closed = async {
        while cluster.state().open_count() > 1 {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, closed).await.expect("the CLOSE is carried out");
}

/// Operations that locks and leases do not concern may take any time.
#[tokio::test]
async fn a_long_sync_holds_up_no_lock() {
    let (node, _) = node();
    let (_other, permit) = with_io_in_flight(&node, IoKind::Other).await;
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "f").await;
    let locked = timeout(TIMEOUT, client.call(lock_request(file, LockFlags::EXCLUSIVE_LOCK))).await;
    assert_eq!(locked.expect("no wait").0.status, NtStatus::SUCCESS);
    drop(permit);
}

#[tokio::test]
async fn a_lock_waits_for_slow_storage_and_nobody_is_reported() {
    let (node, cluster) = node();
    let (_other, permit) = with_read_in_flight(&node).await;
    let mut client = WireClient::on_share(&node, "data").await;
    let file = open_file(&mut client, "f").await;
    let locking = tokio::spawn(async move {
        client.call(lock_request(file, LockFlags::EXCLUSIVE_LOCK)).await.0.status
    });
    for _ in 0..4 {
        testing::advance_clocks(Duration::from_secs(30));
        sleep(Duration::from_millis(1_050)).await;
    }
    assert_eq!(cluster.reported_stuck(), []);
    drop(permit);
    assert_eq!(locking.await.expect("no panic"), NtStatus::SUCCESS);
}

/// All grants under a delegation have the index that the node has applied last.
#[tokio::test]
async fn a_barrier_waits_for_io_that_began_after_another_barrier_of_its_index() {
    let (node, cluster) = node();
    let (_reader, read) = with_read_in_flight(&node).await;
    let (file, _) = cluster.state().opens().next().expect("an open");
    let grant = GrantBarrier { file, index: 1, nodes: vec![cluster.incarnation()] };
    let mut first = pin!(barrier::wait_for_all_nodes(&node, &grant, Duration::MAX));
    assert!(poll!(&mut first).is_pending());
    let (_writer, write) = with_io_in_flight(&node, IoKind::Write(0..1)).await;
    let mut second = pin!(barrier::wait_for_all_nodes(&node, &grant, Duration::MAX));
    assert!(poll!(&mut second).is_pending());

    drop(read);
    assert_eq!(first.await, BarrierOutcome::Passed);
    assert!(poll!(&mut second).is_pending());
    drop(write);
    assert_eq!(second.await, BarrierOutcome::Passed);
}

#[tokio::test]
async fn a_create_that_a_waiting_lease_denies_its_oplock_waits_too() {
    let (node, _) = node();
    let (_writer, permit) = with_io_in_flight(&node, IoKind::Resize).await;
    let mut with_lease = leased();
    with_lease.contexts.lease.as_mut().unwrap().lease_state = LeaseState::RH;
    let with_oplock =
        CreateRequest { requested_oplock_level: OplockLevel::BATCH, ..shared_request("f") };
    let mut holder = WireClient::on_share(&node, "data").await;
    let mut contender = WireClient::on_share(&node, "data").await;
    send_until_pending(&mut holder, with_lease).await;
    send_until_pending(&mut contender, with_oplock).await;
    drop(permit);
    let (_, Response::Create(created)) = final_response(&mut contender).await else {
        panic!("the CREATE fails")
    };
    assert_eq!(created.oplock_level, OplockLevel::NONE);
}

#[tokio::test]
async fn an_append_ignores_a_lock_at_an_end_that_an_earlier_write_is_moving() {
    let (node, _) = node();
    let mut appender = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut appender, "f").await;
    let open = node.sessions.get(appender.session).unwrap().file_opens().pop().unwrap();
    let slow_write = file_access::enter(&node, &open, &IoKind::Write(0..10)).await.unwrap();
    let mut locker = WireClient::on_share(&node, "data").await;
    let locked = open_file(&mut locker, "f").await;
    send_until_pending(&mut locker, lock_request(locked, LockFlags::EXCLUSIVE_LOCK)).await;
    let append = WriteRequest { file_id, offset: u64::MAX, data: "!".into(), ..Default::default() };
    send_until_pending(&mut appender, append).await;

    slow_write.write_at(0, "0123456789".into(), false).await.unwrap();
    slow_write.leave().await.unwrap();
    assert_eq!(final_response(&mut locker).await.0.status, NtStatus::SUCCESS);
    assert_eq!(final_response(&mut appender).await.0.status, NtStatus::SUCCESS);
    assert_eq!(read(&mut locker, locked).await, "0123456789!");
}

#[tokio::test]
async fn no_grant_is_answered_while_a_call_hangs() {
    let (node, _) = node();
    let (_writer, hung_write) = with_io_in_flight(&node, IoKind::Write(100..101)).await;
    let mut locker = WireClient::on_share(&node, "data").await;
    let mut appender = WireClient::on_share(&node, "data").await;
    let mut opener = WireClient::on_share(&node, "data").await;
    let locked = open_file(&mut locker, "f").await;
    let file_id = open_file(&mut appender, "f").await;
    testing::advance_clocks(node.storage_health.timers().call);

    send_until_pending(&mut locker, lock_request(locked, LockFlags::EXCLUSIVE_LOCK)).await;
    let append = WriteRequest { file_id, offset: u64::MAX, data: "!".into(), ..Default::default() };
    send_until_pending(&mut appender, append).await;
    send_until_pending(&mut opener, leased()).await;
    let responses =
        select_all([&mut locker, &mut appender, &mut opener].map(|it| Box::pin(it.receive())));
    assert!(timeout(Duration::from_millis(1_100), responses).await.is_err());
    drop(hung_write);
    assert_eq!(final_response(&mut locker).await.0.status, NtStatus::SUCCESS);
    assert_eq!(final_response(&mut appender).await.0.status, NtStatus::FILE_LOCK_CONFLICT);
    assert_eq!(final_response(&mut opener).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_grant_stops_waiting_when_its_session_ends() {
    let (node, cluster) = node();
    let (_other, _permit) = with_read_in_flight(&node).await;
    let mut client = WireClient::on_share(&node, "data").await;
    send_until_pending(&mut client, leased()).await;
    let session = Arc::downgrade(&node.sessions.get(client.session).unwrap());
    client.disconnect().await;
    while session.strong_count() > 0 {
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(cluster.state().open_count(), 1);
}

#[tokio::test]
async fn a_break_follows_the_response_that_grants_its_lease_however_late_that_is() {
    let (node, _) = node();
    let (_other, permit) = with_read_in_flight(&node).await;
    let mut writer = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut writer, "f").await;
    let mut holder = client_with_guid(&node, 0xC2).await;
    let mut request = leased();
    request.contexts.lease.as_mut().unwrap().lease_state = LeaseState::RH;
    send_until_pending(&mut holder, request).await;
    send_until_pending(
        &mut writer,
        WriteRequest { file_id, data: "!".into(), ..Default::default() },
    )
    .await;
    assert!(timeout(Duration::from_secs(6), holder.receive()).await.is_err());
    drop(permit);
    for expected in [Opcode::CREATE, Opcode::OPLOCK_BREAK] {
        let message = timeout(TIMEOUT, holder.receive()).await.ok().flatten();
        assert_eq!(message.map(|(header, _)| header.command), Some(expected));
    }
    assert_eq!(final_response(&mut writer).await.0.status, NtStatus::SUCCESS);
}
