//! CREATEs that fail between the cluster's decision and the response, and what they leave behind.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_cluster::command::Command;
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::state::LeaseId;
use holdfast_node::Node;
use holdfast_node::ports::{Cluster, Vfs};
use holdfast_node::tasks::reconciler::WorkReconciler;
use holdfast_node::testing;
use holdfast_node::testing::{PASSWORD, SingleNodeCluster, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{
    CreateContexts, DurableHandleFlags, DurableHandleReconnectV2, DurableHandleRequestV2,
    ImpersonationLevel, LeaseContext, LeaseFlags, LeaseV2, QueryMaximalAccess,
};
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, EchoRequest, FileId, Request, Response, WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, Dialect, FileAttributes, FileTime, Guid,
    LeaseState, OplockLevel, SessionId, ShareAccess, VolumeId,
};
use holdfast_vfs::VfsError;
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, StorageOperation,
    SubmittedOperation,
};
use parking_lot::Mutex;

use crate::tests::helpers::{SHARE_ALL, close, expect_open, rename_request, status_of, wait_until};
use crate::wire_client::WireClient;

/// A storage that can run out of file descriptors, and on which operations of opens can fail.
#[derive(Default)]
struct ExhaustibleStorage {
    world: ImmediateEnvironment,
    exhausted: AtomicBool,
    /// Descriptors run out only for opens, not for what the node does by itself.
    spares_node: AtomicBool,
    failing: Mutex<Option<VfsError>>,
    /// While a signal is set, operations of opens that are submitted end only after it is raised.
    held: Mutex<Option<Arc<OnceSignal>>>,
}

impl StorageEnvironment for ExhaustibleStorage {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        let held = self.held.lock().clone().filter(|_| operation.issuer.open.is_some());
        let applied = self.world.submit(operation, apply);
        match held {
            Some(held) => Box::pin(async move { held.wait().await }),
            None => applied,
        }
    }

    fn fault(&self, operation: &SubmittedOperation) -> Option<VfsError> {
        let opens = matches!(operation.operation, StorageOperation::Open { .. });
        if opens {
            let is_spared =
                operation.issuer.open.is_none() && self.spares_node.load(Ordering::Relaxed);
            if is_spared {
                return None;
            }
            return self.exhausted.load(Ordering::Relaxed).then_some(VfsError::TooManyOpenFiles);
        }
        let of_an_open = operation.issuer.open.is_some();
        of_an_open.then(|| self.failing.lock().clone()).flatten()
    }
}

fn node() -> (Arc<Node>, Arc<SingleNodeCluster>, Arc<ExhaustibleStorage>) {
    let world = Arc::<ExhaustibleStorage>::default();
    let volume: Arc<dyn Vfs> =
        Arc::new(MemoryVolume::with_environment(VolumeId(1), 1 << 30, world.clone()));
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    (node, cluster, world)
}

fn open_with_disposition(name: &str, create_disposition: CreateDisposition) -> CreateRequest {
    CreateRequest {
        security_flags: 0,
        requested_oplock_level: OplockLevel::NONE,
        impersonation_level: ImpersonationLevel::IMPERSONATION,
        desired_access: AccessMask::FILE_ALL,
        file_attributes: FileAttributes::NONE,
        share_access: SHARE_ALL,
        create_disposition,
        create_options: CreateOptions::NONE,
        name: name.to_owned(),
        contexts: Default::default(),
    }
}

const OPEN: CreateDisposition = CreateDisposition::OPEN;
const OPEN_IF: CreateDisposition = CreateDisposition::OPEN_IF;

/// Sends a CREATE over another connection of the client's session. The connection is closed without
/// a response.
async fn stays_unanswered(node: &Arc<Node>, session: &WireClient, request: CreateRequest) {
    let mut further = WireClient::connect(node);
    further.negotiate().await;
    assert_eq!(further.bind(session, USER, PASSWORD).await, NtStatus::SUCCESS);
    assert!(further.try_call(request).await.is_none(), "the connection is closed");
}

#[tokio::test]
async fn a_failed_open_deletes_no_file_and_leaves_no_open() {
    let (node, cluster, storage) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = expect_open(&mut client, open_with_disposition("f", OPEN_IF)).await;
    close(&mut client, file).await;
    storage.exhausted.store(true, Ordering::Relaxed);
    let deleting = CreateRequest {
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..open_with_disposition("f", OPEN)
    };
    let failed = status_of(&mut client, deleting).await;
    assert_eq!(failed, NtStatus::INSUFFICIENT_RESOURCES);
    assert_eq!(cluster.state().open_count(), 0);
    assert_eq!(cluster.state().duties().count(), 0);
    storage.exhausted.store(false, Ordering::Relaxed);
    assert_eq!(status_of(&mut client, open_with_disposition("f", OPEN)).await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_create_that_has_changed_the_storage_succeeds_without_a_descriptor() {
    let (node, _cluster, storage) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    storage.spares_node.store(true, Ordering::Relaxed);
    storage.exhausted.store(true, Ordering::Relaxed);
    let max_access = Some(QueryMaximalAccess::default());
    for disposition in [CreateDisposition::CREATE, CreateDisposition::OVERWRITE] {
        let request = CreateRequest {
            // With this access, the descriptor with which the file was made is not kept.
            desired_access: AccessMask::FILE_GENERIC_READ,
            contexts: CreateContexts { max_access, ..CreateContexts::default() },
            ..open_with_disposition("f", disposition)
        };
        assert_eq!(status_of(&mut client, request).await, NtStatus::SUCCESS, "{disposition:?}");
    }
    assert_eq!(
        status_of(&mut client, open_with_disposition("f", OPEN)).await,
        NtStatus::INSUFFICIENT_RESOURCES
    );
}

fn persistent_request(name: &str) -> CreateRequest {
    let durable = DurableHandleRequestV2 {
        timeout: 0,
        flags: DurableHandleFlags::PERSISTENT,
        create_guid: Guid([9; 16]),
    };
    let contexts =
        CreateContexts { durable_request_v2: Some(durable), ..CreateContexts::default() };
    CreateRequest { contexts, ..open_with_disposition(name, OPEN_IF) }
}

fn reconnect_request(name: &str, file_id: FileId) -> CreateRequest {
    let reconnect = DurableHandleReconnectV2 {
        file_id,
        create_guid: Guid([9; 16]),
        flags: DurableHandleFlags::PERSISTENT,
    };
    let contexts =
        CreateContexts { durable_reconnect_v2: Some(reconnect), ..CreateContexts::default() };
    CreateRequest { contexts, ..open_with_disposition(name, OPEN) }
}

#[tokio::test]
async fn a_reconnect_that_failed_can_be_sent_again() {
    let (node, _cluster, storage) = node();
    let mut first = WireClient::on_share(&node, "data").await;
    let file = expect_open(&mut first, persistent_request("f")).await;
    first.disconnect().await;
    wait_until(|| node.sessions.is_empty()).await;
    let mut second = WireClient::on_share(&node, "data").await;
    *storage.failing.lock() = Some(VfsError::TooManyOpenFiles);
    let failed = status_of(&mut second, reconnect_request("f", file)).await;
    assert_eq!(failed, NtStatus::FILE_NOT_AVAILABLE);
    *storage.failing.lock() = None;
    // On the same session the reconnect succeeds, but not a second time.
    assert_eq!(status_of(&mut second, reconnect_request("f", file)).await, NtStatus::SUCCESS);
    assert_eq!(
        status_of(&mut second, reconnect_request("f", file)).await,
        NtStatus::OBJECT_NAME_NOT_FOUND
    );
    second.disconnect().await;
    wait_until(|| node.sessions.is_empty()).await;
    // On another session, while the first one still exists.
    let mut third = WireClient::on_share(&node, "data").await;
    *storage.failing.lock() = Some(VfsError::TooManyOpenFiles);
    let failed = status_of(&mut third, reconnect_request("f", file)).await;
    assert_eq!(failed, NtStatus::FILE_NOT_AVAILABLE);
    *storage.failing.lock() = None;
    let mut fourth = WireClient::on_share(&node, "data").await;
    assert_eq!(status_of(&mut fourth, reconnect_request("f", file)).await, NtStatus::SUCCESS);
    assert_eq!(
        status_of(&mut third, reconnect_request("f", file)).await,
        NtStatus::OBJECT_NAME_NOT_FOUND
    );
}

#[tokio::test]
async fn a_reconnect_needs_no_descriptor() {
    let (node, _cluster, storage) = node();
    let mut first = WireClient::on_share(&node, "data").await;
    let file_id = expect_open(&mut first, persistent_request("f")).await;
    first.disconnect().await;
    wait_until(|| node.sessions.is_empty()).await;
    storage.exhausted.store(true, Ordering::Relaxed);
    let mut second = WireClient::on_share(&node, "data").await;
    let file_id = expect_open(&mut second, reconnect_request("f", file_id)).await;
    let write = WriteRequest { file_id, data: Bytes::from_static(b"x"), ..Default::default() };
    let (header, _) = second.call(write.clone()).await;
    assert_eq!(header.status, NtStatus::INSUFFICIENT_RESOURCES);
    storage.exhausted.store(false, Ordering::Relaxed);
    assert_eq!(second.call(write).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_reconnect_whose_answer_failed_can_be_sent_again() {
    let (node, _cluster, storage) = node();
    let mut first = WireClient::on_share(&node, "data").await;
    let file = expect_open(&mut first, persistent_request("f")).await;
    first.disconnect().await;
    wait_until(|| node.sessions.is_empty()).await;
    let mut second = WireClient::on_share(&node, "data").await;
    *storage.failing.lock() = Some(VfsError::Unavailable);
    stays_unanswered(&node, &second, reconnect_request("f", file)).await;
    *storage.failing.lock() = None;
    assert_eq!(status_of(&mut second, reconnect_request("f", file)).await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_node_fenced_by_its_storage_ends_its_incarnation() {
    let (node, cluster, storage) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = expect_open(&mut client, open_with_disposition("f", OPEN_IF)).await;
    *storage.failing.lock() = Some(VfsError::Fenced);
    let data = Bytes::from_static(b"late");
    let header = client.header(Opcode::WRITE);
    let request = WriteRequest { file_id, data, ..WriteRequest::default() };
    client.send(vec![(header, request.into())]).await;
    assert!(client.receive().await.is_none(), "no response concerns the open");
    assert!(cluster.node_lease().is_fenced());
}

#[tokio::test]
async fn a_fenced_node_sends_no_responses() {
    let (node, cluster, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    cluster.node_lease().set_fenced();
    let header = client.header(Opcode::ECHO);
    client.send(vec![(header, EchoRequest.into())]).await;
    assert!(client.receive().await.is_none(), "a response that concerns no open");
}

#[tokio::test]
async fn the_reconciler_ends_a_session_whose_logon_reached_the_log_late() {
    let (node, cluster, _) = node();
    let client = WireClient::on_share(&node, "data").await;
    let late = SessionId(client.session.0 + 1);
    cluster.apply(Command::LogOn {
        incarnation: cluster.incarnation(),
        session: late,
        user: USER.to_owned(),
        client_guid: client.client_guid,
        dialect: Dialect::SMB_3_1_1.0,
        path: None,
        domain_sid: None,
    });
    assert!(cluster.state().session(late).is_some());
    let mut reconciler = WorkReconciler::default();
    reconciler.scan(&node);
    reconciler.scan(&node);
    wait_until(|| cluster.state().session(late).is_none()).await;
    assert!(cluster.state().session(client.session).is_some());
}

#[tokio::test]
async fn the_reconciler_finishes_decisions_of_abandoned_requests() {
    let (node, cluster, _) = node();
    let mut leftovers = WorkReconciler::default();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = expect_open(&mut client, open_with_disposition("f", OPEN_IF)).await;
    close(&mut client, file).await;
    let late = async |request: CreateRequest| {
        cluster.set_late(true);
        stays_unanswered(&node, &client, request).await;
        cluster.apply_late();
        cluster.set_late(false);
    };
    // An intent, which would block its name until the incarnation ends.
    late(open_with_disposition("new", OPEN_IF)).await;
    assert_eq!(cluster.state().intents().count(), 1);
    leftovers.scan(&node);
    tokio::task::yield_now().await;
    assert_eq!(cluster.state().intents().count(), 1, "its request may be about to take it up");
    leftovers.scan(&node);
    wait_until(|| cluster.state().intents().count() == 0).await;
    // An open, which would keep other clients out.
    late(open_with_disposition("f", OPEN)).await;
    assert_eq!(cluster.state().open_count(), 1);
    leftovers.scan(&node);
    leftovers.scan(&node);
    wait_until(|| cluster.state().open_count() == 0).await;
    // A deletion that the end of a session has caused.
    let deleting = CreateRequest {
        create_options: CreateOptions::DELETE_ON_CLOSE,
        ..open_with_disposition("f", OPEN)
    };
    let mut other = WireClient::on_share(&node, "data").await;
    expect_open(&mut other, deleting).await;
    cluster.set_late(true);
    let session = other.session;
    other.disconnect().await;
    wait_until(|| {
        cluster.apply_late();
        cluster.state().session(session).is_none()
    })
    .await;
    cluster.set_late(false);
    wait_until(|| node.sessions.get(session).is_none()).await;
    assert_eq!(cluster.state().duties().count(), 1);
    leftovers.scan(&node);
    leftovers.scan(&node);
    wait_until(|| cluster.state().duties().count() == 0).await;
    let mut client = WireClient::on_share(&node, "data").await;
    assert_eq!(
        status_of(&mut client, open_with_disposition("f", OPEN)).await,
        NtStatus::OBJECT_NAME_NOT_FOUND
    );
}

#[tokio::test]
async fn a_write_waits_until_the_current_lease_is_broken() {
    let (node, cluster, _) = node();
    let mut reader = WireClient::on_share(&node, "data").await;
    let mut writer = WireClient::connect(&node);
    writer.client_guid = Guid([0xC2; 16]);
    writer.negotiate().await;
    assert_eq!(writer.log_on(USER, PASSWORD, SessionId(0)).await, NtStatus::SUCCESS);
    assert_eq!(writer.tree_connect("data").await, NtStatus::SUCCESS);
    let written = expect_open(&mut writer, open_with_disposition("f", OPEN_IF)).await;
    let lease = LeaseContext {
        lease_key: Guid([7; 16]),
        lease_state: LeaseState::READ,
        flags: LeaseFlags::NONE,
        v2: Some(LeaseV2::default()),
    };
    let id = LeaseId { client_guid: reader.client_guid, key: lease.lease_key.into() };
    // Each time the lease is a new one, whose epochs begin with the same number.
    for _ in 0..8 {
        let contexts = CreateContexts { lease: Some(lease), ..CreateContexts::default() };
        let request = CreateRequest {
            requested_oplock_level: OplockLevel::LEASE,
            contexts,
            ..open_with_disposition("f", OPEN)
        };
        let read = expect_open(&mut reader, request).await;
        assert_eq!(cluster.state().lease(id).unwrap().1.state, LeaseState::READ);
        let data = Bytes::from_static(b"new");
        let request = WriteRequest { file_id: written, data, ..WriteRequest::default() };
        assert_eq!(writer.call(request).await.0.status, NtStatus::SUCCESS);
        assert!(!cluster.state().lease(id).unwrap().1.has_unsent_read_break());
        let (_, broken) = reader.receive().await.unwrap();
        assert!(matches!(broken, Response::OplockBreak(_)), "{broken:?}");
        close(&mut reader, read).await;
    }
}

/// 3.3.5.9.10: an open can be found again by its CreateGuid if it is persistent or has access to
/// data.
#[tokio::test]
async fn an_open_without_replay_is_closed_if_its_response_fails() {
    let (node, cluster, storage) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = expect_open(&mut client, open_with_disposition("f", OPEN_IF)).await;
    close(&mut client, file).await;
    let mut looking =
        CreateRequest { desired_access: AccessMask::READ_ATTRIBUTES, ..persistent_request("f") };
    let durable = looking.contexts.durable_request_v2.as_mut().expect("it asks for that");
    durable.flags = DurableHandleFlags::NONE;
    *storage.failing.lock() = Some(VfsError::Unavailable);
    stays_unanswered(&node, &client, looking).await;
    wait_until(|| cluster.state().open_count() == 0).await;
}

#[tokio::test]
async fn an_abandoned_persistent_open_waits_for_its_client_as_usual() {
    let (node, cluster, storage) = node();
    let mut leftovers = WorkReconciler::default();
    let client = WireClient::on_share(&node, "data").await;
    let mut request = persistent_request("f");
    for attempt in ["to make it", "to have it back"] {
        *storage.failing.lock() = Some(VfsError::Unavailable);
        stays_unanswered(&node, &client, request).await;
        *storage.failing.lock() = None;
        let is_away = || {
            cluster
                .state()
                .opens()
                .all(|(_, open_with_disposition)| open_with_disposition.is_disconnected())
        };
        leftovers.scan(&node);
        leftovers.scan(&node);
        tokio::task::yield_now().await;
        assert!(!is_away(), "{attempt}: its client may be about to ask again");
        for _ in 0..20 {
            leftovers.scan(&node);
        }
        wait_until(is_away).await;
        let persistent = cluster.state().opens().next().expect("an open").1.id.0;
        request = reconnect_request("f", FileId { persistent, volatile: 0 });
    }
    cluster.advance_time(Duration::from_secs(170));
    assert_eq!(cluster.state().open_count(), 1);
    cluster.advance_time(Duration::from_secs(20));
    assert_eq!(cluster.state().open_count(), 0);
}

/// The session continues over another connection, whose client never gets the FileId.
#[tokio::test]
async fn an_open_whose_answer_is_lost_with_its_connection_is_closed() {
    let (node, cluster, storage) = node();
    let mut first = WireClient::on_share(&node, "data").await;
    let file = expect_open(&mut first, open_with_disposition("f", OPEN_IF)).await;
    close(&mut first, file).await;
    let mut second = WireClient::connect(&node);
    second.negotiate().await;
    assert_eq!(second.bind(&first, USER, PASSWORD).await, NtStatus::SUCCESS);
    let held = Arc::<OnceSignal>::default();
    *storage.held.lock() = Some(Arc::clone(&held));
    let deleting = CreateRequest {
        create_options: CreateOptions::DELETE_ON_CLOSE,
        share_access: ShareAccess::NONE,
        ..open_with_disposition("f", OPEN)
    };
    let header = first.header(Opcode::CREATE);
    first.send(vec![(header, deleting.into())]).await;
    wait_until(|| cluster.state().open_count() == 1).await;
    first.disconnect().await;
    held.raise();
    wait_until(|| cluster.state().open_count() == 0).await;
    assert_eq!(status_of(&mut second, open_with_disposition("f", OPEN)).await, NtStatus::SUCCESS);
}

/// On an overloaded node, a request can get its turn seconds after the cluster's decision.
#[tokio::test]
async fn a_late_create_succeeds_also_after_the_reconciler_has_withdrawn_its_intent() {
    let (node, cluster, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    for name in ["new", "base:stream"] {
        let turn = cluster.delay_next_outcome();
        let overtake = async {
            wait_until(|| cluster.state().intents().count() == 1).await;
            let mut reconciler = WorkReconciler::default();
            reconciler.scan(&node);
            reconciler.scan(&node);
            tokio::time::sleep(Duration::from_millis(20)).await;
            assert_eq!(cluster.state().intents().count(), 1, "its request has not given up");
            for _ in 0..20 {
                reconciler.scan(&node);
            }
            wait_until(|| cluster.state().intents().count() == 0).await;
            turn.raise();
        };
        let (file, ()) = tokio::join!(
            expect_open(&mut client, open_with_disposition(name, CreateDisposition::CREATE)),
            overtake
        );
        close(&mut client, file).await;
    }
}

/// Delays the storage step of a request while its client logs on again. Returns the steps that are left at the logon.
async fn steps_left_at_next_logon(
    node: &Arc<Node>,
    cluster: &SingleNodeCluster,
    mut client: WireClient,
    request: Request,
) -> usize {
    let steps = || cluster.state().intents().count() + cluster.state().duties().count();
    let previous = client.session;
    let turn = cluster.delay_next_outcome();
    let call = tokio::spawn(async move { client.try_call(request).await });
    wait_until(|| steps() == 1).await;
    let mut second = WireClient::connect(node);
    second.negotiate().await;
    let logon = async { (second.log_on(USER, PASSWORD, previous).await, steps()) };
    let continue_step = async {
        wait_until(|| cluster.state().session(previous).is_none()).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        turn.raise();
    };
    let ((status, steps_left), ()) = tokio::join!(logon, continue_step);
    assert_eq!(status, NtStatus::SUCCESS);
    call.abort();
    steps_left
}

#[tokio::test]
async fn a_logon_waits_for_a_create_of_its_previous_session() {
    let (node, cluster, _) = node();
    let client = WireClient::on_share(&node, "data").await;
    let create = open_with_disposition("new", OPEN_IF).into();
    assert_eq!(steps_left_at_next_logon(&node, &cluster, client, create).await, 0);
}

#[tokio::test]
async fn a_logon_waits_for_a_rename_of_its_previous_session() {
    let (node, cluster, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = expect_open(&mut client, open_with_disposition("old", OPEN_IF)).await;
    wait_until(|| cluster.state().intents().count() == 0).await;
    let rename = rename_request(file, "new").into();
    assert_eq!(steps_left_at_next_logon(&node, &cluster, client, rename).await, 0);
}

#[tokio::test]
async fn a_logon_waits_for_a_deletion_of_its_previous_session() {
    let (node, cluster, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let create_options = CreateOptions::DELETE_ON_CLOSE;
    let create = CreateRequest { create_options, ..open_with_disposition("old", OPEN_IF) };
    let file_id = expect_open(&mut client, create).await;
    wait_until(|| cluster.state().intents().count() == 0).await;
    let close = CloseRequest { file_id, ..CloseRequest::default() }.into();
    assert_eq!(steps_left_at_next_logon(&node, &cluster, client, close).await, 0);
}

#[tokio::test]
async fn a_late_rename_gets_the_result_of_the_reconciler() {
    let (node, cluster, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file = expect_open(&mut client, open_with_disposition("old", OPEN_IF)).await;
    let turn = cluster.delay_next_outcome();
    let overtake = async {
        wait_until(|| cluster.state().duties().count() == 1).await;
        let mut reconciler = WorkReconciler::default();
        reconciler.scan(&node);
        reconciler.scan(&node);
        wait_until(|| cluster.state().duties().count() == 0).await;
        turn.raise();
    };
    let (response, ()) = tokio::join!(client.try_call(rename_request(file, "new")), overtake);
    assert!(!cluster.node_lease().is_fenced(), "the node has ended itself");
    assert_eq!(response.expect("a response").0.status, NtStatus::SUCCESS);
    assert_eq!(status_of(&mut client, open_with_disposition("new", OPEN)).await, NtStatus::SUCCESS);
}
