//! Durable and persistent opens, and how clients reconnect to them ([MS-SMB2] 3.3.5.9.6, 3.3.5.9.7,
//! 3.3.5.9.10, 3.3.5.9.12): which contexts count, and what the responses contain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings};
use holdfast_cluster::signal::OnceSignal;
use holdfast_node::Node;
use holdfast_node::ports::Vfs;
use holdfast_node::testing;
use holdfast_node::testing::{PASSWORD, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::msg::create::{
    AppInstanceId, DurableHandleFlags, DurableHandleReconnect, DurableHandleReconnectV2,
    DurableHandleRequest, DurableHandleRequestV2, DurableHandleResponseV2, LeaseContext,
    LeaseFlags, LeaseV2, QueryOnDiskId,
};
use holdfast_proto::msg::{
    CloseRequest, CreateContexts, CreateRequest, FileId, FlushRequest, ReadRequest, Response,
    WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{
    CreateDisposition, CreateOptions, Dialect, FileTime, Guid, LeaseState, OplockLevel, SessionId,
    VolumeId,
};
use holdfast_vfs::VfsError;
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, StorageOperation,
    SubmittedOperation,
};

use crate::tests::helpers::{
    expect_created, node, open_file, rename_request, shared_request, status_of,
};
use crate::wire_client::WireClient;

fn request(name: &str, level: OplockLevel, contexts: CreateContexts) -> CreateRequest {
    CreateRequest { requested_oplock_level: level, contexts, ..shared_request(name) }
}

fn persistent_context(timeout: u32, guid: u8) -> DurableHandleRequestV2 {
    let flags = DurableHandleFlags::PERSISTENT;
    DurableHandleRequestV2 { timeout, flags, create_guid: Guid([guid; 16]) }
}

fn reconnect_context(file_id: FileId, guid: u8) -> DurableHandleReconnectV2 {
    let flags = DurableHandleFlags::PERSISTENT;
    DurableHandleReconnectV2 { file_id, create_guid: Guid([guid; 16]), flags }
}

/// Closes the client's connection, and connects the client again.
async fn reconnect_client(node: &Arc<Node>, client: WireClient) -> WireClient {
    client.disconnect().await;
    while !node.sessions.is_empty() {
        tokio::task::yield_now().await;
    }
    WireClient::on_share(node, "data").await
}

#[tokio::test]
async fn durable_handles_of_version_1_need_a_batch_oplock_on_a_file() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let durable = || CreateContexts {
        durable_request: Some(DurableHandleRequest),
        ..CreateContexts::default()
    };
    for (name, level, options, expected) in [
        ("a", OplockLevel::BATCH, CreateOptions::NONE, true),
        ("b", OplockLevel::EXCLUSIVE, CreateOptions::NONE, false),
        ("c", OplockLevel::BATCH, CreateOptions::DIRECTORY_FILE, false),
    ] {
        let request = CreateRequest { create_options: options, ..request(name, level, durable()) };
        let created = expect_created(&mut client, request).await;
        assert_eq!(created.contexts.durable.is_some(), expected, "{name}");
        assert!(created.contexts.durable_v2.is_none());
        if !expected {
            let file_id = created.file_id;
            client.call(CloseRequest { file_id, ..Default::default() }).await;
            continue;
        }
        let write =
            WriteRequest { file_id: created.file_id, data: "x".into(), ..Default::default() };
        client.call(write).await;
        client = reconnect_client(&node, client).await;
        // In a reconnect, neither the request for durability nor the name counts.
        let reconnect = DurableHandleReconnect { file_id: created.file_id };
        let contexts = CreateContexts { durable_reconnect: Some(reconnect), ..durable() };
        let reconnect = self::request("whatever", level, contexts);
        let found = expect_created(&mut client, reconnect.clone()).await;
        assert_eq!(found.file_id.persistent, created.file_id.persistent);
        assert_eq!(found.oplock_level, OplockLevel::BATCH);
        let read = ReadRequest { file_id: found.file_id, length: 9, ..Default::default() };
        assert!(matches!(client.call(read).await.1, Response::Read(read) if read.data == b"x"[..]));
        // The open has a client now.
        assert_eq!(client.call(reconnect).await.0.status, NtStatus::OBJECT_NAME_NOT_FOUND);
    }
}

#[tokio::test]
async fn a_replayed_create_returns_the_same_durable_timeout() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    for (guid, requested, expected) in [(1, 0, 180_000), (2, 1_000, 1_000), (3, 900_000, 300_000)] {
        let contexts = CreateContexts {
            durable_request_v2: Some(persistent_context(requested, guid)),
            ..CreateContexts::default()
        };
        let request = request("f", OplockLevel::NONE, contexts);
        let granted =
            DurableHandleResponseV2 { timeout: expected, flags: persistent_context(0, 0).flags };
        let created = expect_created(&mut client, request.clone()).await;
        assert_eq!(created.contexts.durable_v2, Some(granted));
        let repeated = client.call(request.clone()).await.0.status;
        assert_eq!(repeated, NtStatus::DUPLICATE_OBJECTID);
        let mut header = client.header(Opcode::CREATE);
        header.flags |= HeaderFlags::REPLAY_OPERATION;
        client.send(vec![(header, request.into())]).await;
        let (_, response) = client.receive().await.expect("a response");
        let Response::Create(replayed) = response else { panic!("{response:?}") };
        assert_eq!(replayed.file_id, created.file_id);
        assert_eq!(replayed.contexts.durable_v2, Some(granted));
    }
}

#[tokio::test]
async fn a_replayed_create_finds_its_open_after_the_file_was_renamed() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let other_open = open_file(&mut client, "f").await;
    let open_with_guid = |guid| {
        let durable_request_v2 = Some(persistent_context(0, guid));
        let contexts = CreateContexts { durable_request_v2, ..CreateContexts::default() };
        CreateRequest {
            create_disposition: CreateDisposition::OPEN,
            ..request("f", OplockLevel::NONE, contexts)
        }
    };
    let opened = expect_created(&mut client, open_with_guid(1)).await;
    assert_eq!(status_of(&mut client, rename_request(other_open, "g")).await, NtStatus::SUCCESS);
    for (guid, expected) in [(1, Ok(opened.file_id)), (2, Err(NtStatus::OBJECT_NAME_NOT_FOUND))] {
        let mut header = client.header(Opcode::CREATE);
        header.flags |= HeaderFlags::REPLAY_OPERATION;
        client.send(vec![(header, open_with_guid(guid).into())]).await;
        let replayed = match client.receive().await.expect("a response") {
            (_, Response::Create(replayed)) => Ok(replayed.file_id),
            (header, _) => Err(header.status),
        };
        assert_eq!(replayed, expected);
    }
}

#[tokio::test]
async fn durable_contexts_that_exclude_each_other() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = FileId { persistent: 1, volatile: 1 };
    let v1 = DurableHandleRequest;
    let v1_again = DurableHandleReconnect { file_id };
    let v2 = persistent_context(0, 1);
    let v2_again = reconnect_context(file_id, 1);
    for (durable_request, durable_reconnect, durable_request_v2, durable_reconnect_v2) in [
        (Some(v1), None, Some(v2), None),
        (None, Some(v1_again), Some(v2), None),
        (None, None, Some(v2), Some(v2_again)),
        (Some(v1), None, None, Some(v2_again)),
        (None, Some(v1_again), None, Some(v2_again)),
    ] {
        let contexts = CreateContexts {
            durable_request,
            durable_reconnect,
            durable_request_v2,
            durable_reconnect_v2,
            ..CreateContexts::default()
        };
        let request = request("f", OplockLevel::BATCH, contexts);
        assert_eq!(client.call(request.clone()).await.0.status, NtStatus::INVALID_PARAMETER);
    }
}

#[tokio::test]
async fn a_reconnect_returns_the_lease_of_the_open() {
    let (node, _) = node();
    for v2 in [true, false] {
        let parent = Guid([8; 16]);
        let lease = LeaseContext {
            lease_key: Guid([7; 16]),
            lease_state: LeaseState::RWH,
            flags: if v2 { LeaseFlags::PARENT_LEASE_KEY_SET } else { LeaseFlags::NONE },
            v2: v2.then_some(LeaseV2 { parent_lease_key: parent, epoch: 4 }),
        };
        let mut client = WireClient::on_share(&node, "data").await;
        let guid = if v2 { 1 } else { 2 };
        let contexts = CreateContexts {
            durable_request_v2: Some(persistent_context(0, guid)),
            lease: Some(lease),
            ..CreateContexts::default()
        };
        let created = expect_created(&mut client, request("f", OplockLevel::LEASE, contexts)).await;
        let granted = created.contexts.lease.expect("a lease");
        assert_eq!((granted.lease_key, granted.lease_state), (lease.lease_key, LeaseState::RWH));
        assert_eq!(granted.flags, lease.flags);
        assert_eq!(granted.v2, lease.v2.map(|v2| LeaseV2 { epoch: 5, ..v2 }));

        client = reconnect_client(&node, client).await;
        let contexts = CreateContexts {
            durable_reconnect_v2: Some(reconnect_context(created.file_id, guid)),
            // Of the requested lease only the key counts.
            lease: Some(LeaseContext { lease_state: LeaseState::NONE, ..lease }),
            query_on_disk_id: Some(QueryOnDiskId),
            ..CreateContexts::default()
        };
        let found = expect_created(&mut client, request("f", OplockLevel::LEASE, contexts)).await;
        assert_eq!(found.file_id.persistent, created.file_id.persistent);
        assert_eq!(found.contexts.lease, Some(granted));
        assert_eq!(found.contexts.query_on_disk_id, None);
        client.call(CloseRequest { file_id: found.file_id, ..Default::default() }).await;
        client.disconnect().await;
    }
}

/// Linux clients send a FLUSH before they reclaim the open, and `fsync` fails if it is refused.
#[tokio::test]
async fn a_flush_may_come_before_its_open_is_reclaimed() {
    let (node, _) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    let contexts = CreateContexts {
        durable_request_v2: Some(persistent_context(0, 1)),
        ..CreateContexts::default()
    };
    let kept =
        expect_created(&mut client, request("kept", OplockLevel::NONE, contexts)).await.file_id;
    let other =
        expect_created(&mut client, request("other", OplockLevel::NONE, Default::default())).await;
    client = reconnect_client(&node, client).await;
    let flush = |file_id| FlushRequest { file_id, ..Default::default() };
    assert_eq!(client.call(flush(kept)).await.0.status, NtStatus::SUCCESS);
    let contexts = CreateContexts {
        durable_reconnect_v2: Some(reconnect_context(kept, 1)),
        ..CreateContexts::default()
    };
    let found =
        expect_created(&mut client, request("kept", OplockLevel::NONE, contexts)).await.file_id;
    for (file_id, expected) in [
        (kept, NtStatus::SUCCESS),
        (found, NtStatus::SUCCESS),
        (other.file_id, NtStatus::FILE_CLOSED),
    ] {
        assert_eq!(client.call(flush(file_id)).await.0.status, expected);
    }
    client.call(CloseRequest { file_id: found, ..Default::default() }).await;
    assert_eq!(client.call(flush(kept)).await.0.status, NtStatus::FILE_CLOSED);
}

/// 3.3.5.9.8, 3.3.5.9.11.
#[tokio::test]
async fn a_lease_of_version_2_needs_dialect_3_0() {
    let (node, _) = node();
    for (dialect, v2, expected) in [
        (Dialect::SMB_2_1, false, Some(LeaseState::RH)),
        (Dialect::SMB_2_1, true, None),
        (Dialect::SMB_3_0, true, Some(LeaseState::RH)),
    ] {
        let mut client = WireClient::logged_on_with_dialect(&node, dialect).await;
        assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
        let lease = LeaseContext {
            lease_key: Guid([7; 16]),
            lease_state: LeaseState::RH,
            flags: LeaseFlags::NONE,
            v2: v2.then(LeaseV2::default),
        };
        let contexts = CreateContexts { lease: Some(lease), ..CreateContexts::default() };
        let created = expect_created(&mut client, request("f", OplockLevel::LEASE, contexts)).await;
        assert_eq!(created.contexts.lease.map(|lease| lease.lease_state), expected, "{dialect}");
        let level = if expected.is_some() { OplockLevel::LEASE } else { OplockLevel::NONE };
        assert_eq!(created.oplock_level, level);
        client.disconnect().await;
    }
}

/// 3.3.5.9.13: only a new open closes what its application has open at other clients.
#[tokio::test]
async fn a_reconnect_closes_no_other_open_of_the_application() {
    let (node, _) = node();
    let app_instance_id = Some(AppInstanceId { app_instance_id: Guid([5; 16]) });
    let with = |durable_request_v2, durable_reconnect_v2| CreateContexts {
        durable_request_v2,
        durable_reconnect_v2,
        app_instance_id,
        ..CreateContexts::default()
    };
    let mut client = WireClient::on_share(&node, "data").await;
    let contexts = with(Some(persistent_context(0, 1)), None);
    let first = expect_created(&mut client, request("f", OplockLevel::NONE, contexts)).await;
    let mut client = reconnect_client(&node, client).await;
    let mut other = WireClient::connect(&node);
    other.client_guid = Guid([0xC2; 16]);
    other.negotiate().await;
    assert_eq!(other.log_on(USER, PASSWORD, SessionId(0)).await, NtStatus::SUCCESS);
    assert_eq!(other.tree_connect("data").await, NtStatus::SUCCESS);
    let contexts = with(Some(persistent_context(0, 2)), None);
    let second = expect_created(&mut other, request("g", OplockLevel::NONE, contexts)).await;
    let contexts = with(None, Some(reconnect_context(first.file_id, 1)));
    expect_created(&mut client, request("g", OplockLevel::NONE, contexts)).await;
    let write = WriteRequest { file_id: second.file_id, data: "x".into(), ..Default::default() };
    assert_eq!(other.call(write).await.0.status, NtStatus::SUCCESS);
}

/// A storage on which no sync ends before `written` is raised.
#[derive(Default)]
struct SlowDisk {
    world: ImmediateEnvironment,
    written: Arc<OnceSignal>,
}

impl StorageEnvironment for SlowDisk {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        if !matches!(operation.operation, StorageOperation::Sync { .. }) {
            return self.world.submit(operation, apply);
        }
        let written = Arc::clone(&self.written);
        Box::pin(async move {
            written.wait().await;
            apply();
        })
    }
}

/// Writes to a new file on a share whose writes are not stable, through a durable open.
async fn with_unsynced_write(disk: Arc<dyn StorageEnvironment>) -> (Arc<Node>, WireClient, FileId) {
    let volume: Arc<dyn Vfs> = Arc::new(MemoryVolume::with_environment(VolumeId(1), 1 << 30, disk));
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let settings =
        ShareSettings { name: "fast".to_owned(), volume: VolumeId(1), ..ShareSettings::default() };
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    let mut client = WireClient::on_share(&node, "fast").await;
    let durable_request = Some(DurableHandleRequest);
    let contexts = CreateContexts { durable_request, ..CreateContexts::default() };
    let file_id =
        expect_created(&mut client, request("f", OplockLevel::BATCH, contexts)).await.file_id;
    let write = WriteRequest { file_id, data: "x".into(), ..Default::default() };
    assert_eq!(client.call(write).await.0.status, NtStatus::SUCCESS);
    (node, client, file_id)
}

/// Logs on again and reconnects to the open.
async fn reconnected(node: Arc<Node>, previous: SessionId, file_id: FileId) -> FileId {
    let mut client = WireClient::connect(&node);
    client.negotiate().await;
    assert_eq!(client.log_on(USER, PASSWORD, previous).await, NtStatus::SUCCESS);
    assert_eq!(client.tree_connect("fast").await, NtStatus::SUCCESS);
    let durable_reconnect = Some(DurableHandleReconnect { file_id });
    let contexts = CreateContexts { durable_reconnect, ..CreateContexts::default() };
    expect_created(&mut client, request("f", OplockLevel::BATCH, contexts)).await.file_id
}

/// A storage that does not complete the first syncs.
#[derive(Default)]
struct UnreachableStorage {
    world: ImmediateEnvironment,
    syncs: AtomicUsize,
}

impl StorageEnvironment for UnreachableStorage {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        self.world.submit(operation, apply)
    }

    fn fault(&self, operation: &SubmittedOperation) -> Option<VfsError> {
        let is_sync = matches!(operation.operation, StorageOperation::Sync { .. });
        let is_lost = is_sync && self.syncs.fetch_add(1, Ordering::Relaxed) < 3;
        is_lost.then_some(VfsError::Unavailable)
    }
}

#[tokio::test]
async fn a_durable_open_outlives_a_storage_that_does_not_answer_for_a_moment() {
    let disk = Arc::<UnreachableStorage>::default();
    let (node, first, file_id) = with_unsynced_write(disk.clone()).await;
    let previous = first.session;
    first.disconnect().await;
    let again = reconnected(node, previous, file_id).await;
    assert_eq!(again.persistent, file_id.persistent);
    assert!(disk.syncs.load(Ordering::Relaxed) > 3, "the data was synced in the end");
}

/// The open is still being synced for its old session. The client waits until that is done, whether
/// it names the old session or not.
#[tokio::test]
async fn a_reconnect_waits_until_the_old_session_has_synced_its_data() {
    for names_session in [true, false] {
        let disk = Arc::<SlowDisk>::default();
        let (node, first, file_id) = with_unsynced_write(disk.clone()).await;
        let previous = if names_session { first.session } else { SessionId(0) };
        first.disconnect().await;

        let back = tokio::spawn(reconnected(node, previous, file_id));
        for _ in 0..4 {
            testing::advance_clocks(Duration::from_secs(5));
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
        assert!(!back.is_finished(), "it has to wait");
        disk.written.raise();
        assert_eq!(back.await.expect("an open").persistent, file_id.persistent);
    }
}
