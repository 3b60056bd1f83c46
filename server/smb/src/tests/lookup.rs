//! What a request may take from the lookup of its path, while other clients change the tree.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use holdfast_cluster::command::{Command, FileLocation};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::Node;
use holdfast_node::opens::end::end_open;
use holdfast_node::ports::Cluster;
use holdfast_node::testing::{self, SingleNodeCluster};
use holdfast_proto::NtStatus;
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::msg::create::{DurableHandleFlags, DurableHandleRequestV2};
use holdfast_proto::msg::{CloseRequest, CreateRequest, EchoRequest, Request, Response};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileTime, Guid, LeaseState, VolumeId,
};
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, SubmittedOperation,
};
use holdfast_vfs::{Vfs, VfsError};
use parking_lot::Mutex;

use super::alternative_names::names;
use super::breaks::leased;
use super::compound::{read_attributes, send_related};
use crate::tests::helpers::{
    SHARE_ALL, client_with_guid, expect_created, expect_open, final_response, open_file,
    open_request, open_with, rename_request, replace_request, shared_request, status_of, write,
};
use crate::wire_client::WireClient;

/// A storage that counts its operations.
#[derive(Default)]
struct CountingStorage {
    world: ImmediateEnvironment,
    operations: AtomicUsize,
    /// Runs after the next operation was applied, and before its issuer gets the result.
    after_next_operation: Mutex<Option<BoxFuture<'static, ()>>>,
    after_each_operation: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// The error of the next operation.
    next_fault: Mutex<Option<VfsError>>,
}

impl CountingStorage {
    /// Like `after_next_operation`, but `skipped` operations pass first.
    fn after_later_operation(self: Arc<Self>, skipped: usize, interlude: BoxFuture<'static, ()>) {
        let storage = Arc::clone(&self);
        *self.after_next_operation.lock() = Some(match skipped {
            0 => interlude,
            _ => Box::pin(async move { storage.after_later_operation(skipped - 1, interlude) }),
        });
    }
}

impl StorageEnvironment for CountingStorage {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        self.operations.fetch_add(1, Ordering::Relaxed);
        let applied = self.world.submit(operation, apply);
        if let Some(hook) = self.after_each_operation.get() {
            hook();
        }
        let interlude = self.after_next_operation.lock().take();
        Box::pin(async move {
            applied.await;
            if let Some(interlude) = interlude {
                interlude.await;
            }
        })
    }

    fn fault(&self, _: &SubmittedOperation) -> Option<VfsError> {
        self.next_fault.lock().take()
    }
}

fn node_with_storage() -> (Arc<CountingStorage>, Arc<Node>, Arc<SingleNodeCluster>) {
    let storage = Arc::new(CountingStorage::default());
    let volume: Arc<dyn Vfs> =
        Arc::new(MemoryVolume::with_environment(VolumeId(1), 1 << 30, storage.clone()));
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    (storage, node, cluster)
}

/// The storage and two clients. The second one has the file "f" open.
async fn set_up() -> (Arc<CountingStorage>, WireClient, WireClient) {
    let (storage, node, _) = node_with_storage();
    let reader = WireClient::on_share(&node, "data").await;
    let mut holder = WireClient::on_share(&node, "data").await;
    open_file(&mut holder, "f").await;
    storage.operations.store(0, Ordering::Relaxed);
    (storage, reader, holder)
}

#[tokio::test]
async fn the_lookup_of_the_name_answers_queries_for_attributes() {
    let (storage, mut reader, _holder) = set_up().await;
    let mut requests = read_attributes("f", AccessMask::READ_ATTRIBUTES);
    assert_eq!(send_related(&mut reader, requests.clone()).await, [NtStatus::SUCCESS; 3]);
    assert_eq!(storage.operations.swap(0, Ordering::Relaxed), 1);

    let Request::QueryInfo(query) = &mut requests[1] else { panic!("no query") };
    query.file_info_class = FileInformationClass::STREAM.0;
    assert_eq!(send_related(&mut reader, requests).await, [NtStatus::SUCCESS; 3]);
    assert!(storage.operations.load(Ordering::Relaxed) > 1, "streams are not in the entry");
}

#[tokio::test]
async fn a_lookup_answers_nothing_if_the_state_has_changed_meanwhile() {
    let (storage, mut reader, mut holder) = set_up().await;
    let counter = Arc::clone(&storage);
    *storage.after_next_operation.lock() = Some(Box::pin(async move {
        open_file(&mut holder, "g").await;
        counter.operations.store(0, Ordering::Relaxed);
    }));
    let requests = read_attributes("f", AccessMask::READ_ATTRIBUTES);
    assert_eq!(send_related(&mut reader, requests).await, [NtStatus::SUCCESS; 3]);
    assert!(storage.operations.load(Ordering::Relaxed) > 0, "the file was not looked at again");
}

/// Creates the directory "d", which `mover` renames after the storage has carried out its next
/// operation.
async fn move_directory_after_lookup(storage: &CountingStorage, mut mover: WireClient) {
    let request = CreateRequest {
        desired_access: AccessMask::DELETE,
        share_access: SHARE_ALL,
        create_disposition: CreateDisposition::CREATE,
        create_options: CreateOptions::DIRECTORY_FILE,
        ..open_request("d")
    };
    let (header, response) = mover.call(request).await;
    let Response::Create(directory) = response else { panic!("{:?}", header.status) };
    *storage.after_next_operation.lock() = Some(Box::pin(async move {
        let (header, _) = mover.call(rename_request(directory.file_id, "moved")).await;
        assert_eq!(header.status, NtStatus::SUCCESS);
        let close = CloseRequest { file_id: directory.file_id, ..Default::default() };
        assert_eq!(mover.call(close).await.0.status, NtStatus::SUCCESS);
    }));
}

#[tokio::test]
async fn a_create_finds_no_path_if_its_directory_moves_after_the_lookup() {
    let (storage, mut client, mover) = set_up().await;
    move_directory_after_lookup(&storage, mover).await;
    let request =
        CreateRequest { create_disposition: CreateDisposition::OPEN_IF, ..open_request("d\\g") };
    assert_eq!(client.call(request).await.0.status, NtStatus::OBJECT_PATH_NOT_FOUND);
}

#[tokio::test]
async fn a_rename_finds_no_path_if_its_destination_moves_after_the_lookup() {
    let (storage, mut client, mover) = set_up().await;
    let file_id = open_file(&mut client, "g").await;
    move_directory_after_lookup(&storage, mover).await;
    let (header, _) = client.call(rename_request(file_id, "d\\g")).await;
    assert_eq!(header.status, NtStatus::OBJECT_PATH_NOT_FOUND);
}

#[tokio::test]
async fn a_rename_keeps_its_spelling_if_the_file_to_replace_moves_after_the_lookup() {
    let (storage, mut client, mut mover) = set_up().await;
    let options = CreateOptions::NON_DIRECTORY_FILE;
    let source = open_with(&mut client, "g", AccessMask::DELETE, options).await;
    let target = open_with(&mut mover, "B", AccessMask::DELETE, options).await;
    *storage.after_next_operation.lock() = Some(Box::pin(async move {
        let (header, _) = mover.call(rename_request(target, "moved")).await;
        assert_eq!(header.status, NtStatus::SUCCESS);
    }));
    assert_eq!(client.call(replace_request(source, "b")).await.0.status, NtStatus::SUCCESS);
    assert_eq!(names(&mut client, "b").await, ["b"]);
}

#[tokio::test]
async fn a_lease_key_is_not_refused_for_a_file_that_was_created_with_it_after_the_lookup() {
    let (storage, mut client, mut other) = set_up().await;
    let request = leased("g", LeaseState::READ, true);
    let first = request.clone();
    *storage.after_next_operation.lock() = Some(Box::pin(async move {
        assert_eq!(other.call(first).await.0.status, NtStatus::SUCCESS);
    }));
    assert_eq!(client.call(request).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn an_overwrite_breaks_no_lease_of_a_file_that_moves_after_the_lookup() {
    let (storage, mut client, mut mover) = set_up().await;
    let file_id = expect_created(&mut mover, leased("a", LeaseState::RH, true)).await.file_id;
    let (sender, receiver) = tokio::sync::oneshot::channel();
    *storage.after_next_operation.lock() = Some(Box::pin(async move {
        assert_eq!(mover.call(rename_request(file_id, "b")).await.0.status, NtStatus::SUCCESS);
        assert!(sender.send(mover).is_ok());
    }));
    let create_disposition = CreateDisposition::OVERWRITE_IF;
    expect_created(&mut client, CreateRequest { create_disposition, ..shared_request("a") }).await;

    let mut mover = receiver.await.unwrap();
    let echo = mover.header(Opcode::ECHO);
    mover.send(vec![(echo, EchoRequest.into())]).await;
    let (header, response) = mover.receive().await.unwrap();
    assert_eq!(header.command, Opcode::ECHO, "{response:?}");
}

#[tokio::test]
async fn a_create_succeeds_although_a_delegation_ends_during_each_lookup() {
    let (storage, node, cluster) = node_with_storage();
    let mut client = WireClient::on_share(&node, "data").await;
    open_file(&mut client, "f").await;
    let dir = cluster.state().opens().next().unwrap().1.location.parent;
    let delegate_and_return = move || {
        let location = FileLocation { parent: dir, ..FileLocation::default() };
        assert_eq!(cluster.apply(Command::Delegate { dir, location }), Outcome::Done);
        cluster.apply(Command::RecordFiles { files: Vec::new(), returned_directory: Some(dir) });
    };
    assert!(storage.after_each_operation.set(Box::new(delegate_and_return)).is_ok());
    let request =
        CreateRequest { desired_access: AccessMask::READ_ATTRIBUTES, ..open_request("f") };
    expect_created(&mut client, request).await;
    assert!(node.cluster.state().name_version().replicated > 1);
}

#[tokio::test]
async fn a_rename_takes_nothing_from_a_lookup_during_which_its_open_has_ended() {
    for target in ["taken", "missing\\f"] {
        let (storage, node, _) = node_with_storage();
        let mut client = WireClient::on_share(&node, "data").await;
        let file_id = open_file(&mut client, "f").await;
        let session = node.sessions.get(client.session).expect("a session");
        let open = session.file_opens()[0].open_ref;
        open_file(&mut client, "taken").await;
        *storage.after_next_operation.lock() =
            Some(Box::pin(async move { end_open(&node, Some(&session), open).await }));
        let status = status_of(&mut client, rename_request(file_id, target)).await;
        assert_eq!(status, NtStatus::FILE_CLOSED, "{target}");
    }
}

#[tokio::test]
async fn a_rename_whose_lookup_is_fenced_gets_no_response_although_its_open_has_ended() {
    let (storage, node, cluster) = node_with_storage();
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let open = node.sessions.get(client.session).expect("a session").file_opens()[0].open_ref;
    *storage.next_fault.lock() = Some(VfsError::Fenced);
    *storage.after_next_operation.lock() = Some(Box::pin(async move { node.gate.seal(open) }));

    let header = client.header(Opcode::SET_INFO);
    client.send(vec![(header, rename_request(file_id, "g").into())]).await;
    assert!(client.receive().await.is_none());
    assert!(cluster.node_lease().is_fenced());
}

#[tokio::test]
async fn a_create_does_not_report_a_size_together_with_a_later_lease() {
    let (storage, mut opener, mut writer) = set_up().await;
    let request = |state| leased("f", state, true);
    let file_id = expect_open(&mut writer, request(LeaseState::READ)).await;
    let operations_of_create = storage.operations.load(Ordering::Relaxed);
    let write_and_upgrade = async move {
        assert_eq!(write(&mut writer, file_id, 0, b"data").await, NtStatus::SUCCESS);
        expect_open(&mut writer, request(LeaseState::RH)).await;
    };
    storage.after_later_operation(operations_of_create - 1, Box::pin(write_and_upgrade));

    let response = expect_created(&mut opener, request(LeaseState::READ)).await;
    assert_eq!(response.contexts.lease.expect("a lease").lease_state, LeaseState::RH);
    assert_eq!(response.end_of_file, 4);
}

#[tokio::test]
async fn a_replay_in_its_own_session_does_not_report_a_lease_that_was_broken_meanwhile() {
    let (storage, node, _) = node_with_storage();
    let mut writer = client_with_guid(&node, 0xC2).await;
    let file_id = open_file(&mut writer, "f").await;
    let mut client = WireClient::on_share(&node, "data").await;
    let mut request = leased("f", LeaseState::READ, true);
    let flags = DurableHandleFlags::PERSISTENT;
    request.contexts.durable_request_v2 =
        Some(DurableHandleRequestV2 { timeout: 0, flags, create_guid: Guid([9; 16]) });
    expect_open(&mut client, request.clone()).await;
    let mut replay = async || {
        let mut header = client.header(Opcode::CREATE);
        header.flags |= HeaderFlags::REPLAY_OPERATION;
        client.send(vec![(header, request.clone().into())]).await;
        loop {
            match final_response(&mut client).await {
                (_, Response::OplockBreak(_)) => {}
                (_, Response::Create(created)) => break created,
                (header, _) => panic!("{:?}", header.status),
            }
        }
    };
    storage.operations.store(0, Ordering::Relaxed);
    assert_eq!(replay().await.contexts.lease.expect("a lease").lease_state, LeaseState::READ);
    let operations_of_replay = storage.operations.load(Ordering::Relaxed);
    let change = async move {
        assert_eq!(write(&mut writer, file_id, 0, b"data").await, NtStatus::SUCCESS);
    };
    storage.after_later_operation(operations_of_replay - 1, Box::pin(change));

    let response = replay().await;
    assert_eq!(response.contexts.lease.expect("a lease").lease_state, LeaseState::NONE);
    assert_eq!(response.end_of_file, 4);
}
