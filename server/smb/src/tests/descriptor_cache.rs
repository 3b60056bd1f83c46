//! More opens than file descriptors. Clients must not notice that, whatever happens to a file while
//! its descriptor is closed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_node::Node;
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::FileDispositionInformation;
use holdfast_proto::msg::{CloseRequest, FileId, ReadRequest, Response, WriteRequest};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{FileTime, Incarnation, NodeId, VolumeId};
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, StorageOperation,
    SubmittedOperation,
};
use holdfast_vfs::{EntryRef, IoIssuer, Vfs, VfsError, VolumePath};

use crate::tests::helpers::{
    encoded, open_file, open_request, rename_request, set_info_request, status_of,
};
use crate::wire_client::WireClient;

/// A storage that counts how often files were opened for clients, and whose syncs can fail.
#[derive(Default)]
struct InstrumentedStorage {
    world: ImmediateEnvironment,
    opened: AtomicUsize,
    fails_syncs: AtomicBool,
    /// Operations of opens fail as if the storage were unreachable.
    is_unreachable: AtomicBool,
}

impl StorageEnvironment for InstrumentedStorage {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, submitted: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        if matches!(submitted.operation, StorageOperation::Open { .. })
            && submitted.issuer.open.is_some()
        {
            self.opened.fetch_add(1, Ordering::Relaxed);
        }
        Box::pin(async {
            tokio::task::yield_now().await;
            apply();
        })
    }

    fn fault(&self, submitted: &SubmittedOperation) -> Option<VfsError> {
        if self.is_unreachable.load(Ordering::Relaxed) && submitted.issuer.open.is_some() {
            return Some(VfsError::Unavailable);
        }
        let syncs = matches!(
            submitted.operation,
            StorageOperation::Sync { .. } | StorageOperation::Write { stable: true, .. }
        );
        let lost = syncs && self.fails_syncs.load(Ordering::Relaxed);
        lost.then(|| VfsError::SyncFailed("lost".to_owned()))
    }
}

fn node(descriptors: usize) -> (Arc<Node>, MemoryVolume, Arc<InstrumentedStorage>) {
    let world = Arc::<InstrumentedStorage>::default();
    let volume = MemoryVolume::with_environment(VolumeId(1), 1 << 30, world.clone());
    let port: Arc<dyn Vfs> = Arc::new(volume.clone());
    let (node, _) = testing::node_with(descriptors, BTreeMap::from([(VolumeId(1), port)]));
    (node, volume, world)
}

fn write_request(file_id: FileId, data: &str) -> WriteRequest {
    WriteRequest { file_id, data: Bytes::copy_from_slice(data.as_bytes()), ..Default::default() }
}

fn read_request(file_id: FileId) -> ReadRequest {
    ReadRequest { file_id, length: 100, ..Default::default() }
}

async fn try_read(client: &mut WireClient, file_id: FileId) -> Result<Bytes, NtStatus> {
    match client.call(read_request(file_id)).await {
        (_, Response::Read(read)) => Ok(read.data),
        (header, _) => Err(header.status),
    }
}

/// Creates a file whose content is its own name.
async fn create_with_content(client: &mut WireClient, name: &str) -> FileId {
    let file_id = open_file(client, name).await;
    assert_eq!(status_of(client, write_request(file_id, name)).await, NtStatus::SUCCESS);
    file_id
}

#[tokio::test]
async fn twenty_files_share_two_descriptors() {
    let (node, _, storage) = node(2);
    let mut client = WireClient::on_share(&node, "data").await;
    let mut opens = Vec::new();
    for n in 0..20 {
        opens.push(create_with_content(&mut client, &n.to_string()).await);
    }
    assert_eq!(storage.opened.load(Ordering::Relaxed), 20);
    // All requests are sent at once, and each has to wait for a descriptor.
    for file_id in &opens {
        let header = client.header(Opcode::READ);
        client.send(vec![(header, read_request(*file_id).into())]).await;
    }
    let mut seen: Vec<i32> = Vec::new();
    for _ in &opens {
        let (header, response) = client.receive().await.expect("a response");
        let Response::Read(read) = response else { panic!("{:?}", header.status) };
        seen.push(String::from_utf8(read.data.to_vec()).unwrap().parse().unwrap());
    }
    seen.sort_unstable();
    assert_eq!(seen, (0..20).collect::<Vec<_>>());
    assert!(storage.opened.load(Ordering::Relaxed) >= 38);
}

#[tokio::test]
async fn a_renamed_file_is_found_after_its_descriptor_was_closed() {
    let (node, _, _) = node(1);
    let mut client = WireClient::on_share(&node, "data").await;
    let file = create_with_content(&mut client, "a").await;
    let renamer = open_file(&mut client, "a").await;
    assert_eq!(status_of(&mut client, rename_request(renamer, "b")).await, NtStatus::SUCCESS);
    // Another file has got the old name.
    let other = create_with_content(&mut client, "a").await;
    assert_eq!(status_of(&mut client, write_request(other, "!")).await, NtStatus::SUCCESS);
    assert_eq!(try_read(&mut client, file).await, Ok(Bytes::from_static(b"a")));
    assert_eq!(status_of(&mut client, rename_request(file, "c")).await, NtStatus::SUCCESS);
    assert_eq!(try_read(&mut client, other).await, Ok(Bytes::from_static(b"!")));
    assert_eq!(try_read(&mut client, file).await, Ok(Bytes::from_static(b"a")));
}

#[tokio::test]
async fn a_file_with_a_pending_deletion_exists_until_its_last_close() {
    let (node, _, _) = node(1);
    let mut client = WireClient::on_share(&node, "data").await;
    let file = create_with_content(&mut client, "a").await;
    let information = FileDispositionInformation { delete_pending: true };
    let request = set_info_request(file, Class::DISPOSITION, encoded(&information));
    assert_eq!(status_of(&mut client, request).await, NtStatus::SUCCESS);
    create_with_content(&mut client, "b").await;
    assert_eq!(try_read(&mut client, file).await, Ok(Bytes::from_static(b"a")));
    let close = CloseRequest { file_id: file, ..Default::default() };
    assert_eq!(status_of(&mut client, close).await, NtStatus::SUCCESS);
    assert_eq!(status_of(&mut client, open_request("a")).await, NtStatus::OBJECT_NAME_NOT_FOUND);
}

#[tokio::test]
async fn an_idle_descriptor_is_closed_after_its_storage_was_unreachable() {
    let (node, _, storage) = node(1);
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = create_with_content(&mut client, "a").await;
    let close = CloseRequest { file_id, ..Default::default() };
    assert_eq!(status_of(&mut client, close).await, NtStatus::SUCCESS);
    create_with_content(&mut client, "b").await;
    let mut other = WireClient::on_share(&node, "data").await;
    storage.is_unreachable.store(true, Ordering::Relaxed);
    assert!(other.try_call(open_request("a")).await.is_none(), "the connection is closed");
    storage.is_unreachable.store(false, Ordering::Relaxed);
    let mut other = WireClient::on_share(&node, "data").await;
    assert_eq!(status_of(&mut other, open_request("a")).await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn the_descriptor_of_a_file_without_a_name_is_not_closed() {
    let (node, volume, _) = node(1);
    let mut client = WireClient::on_share(&node, "data").await;
    let other = create_with_content(&mut client, "b").await;
    let file = create_with_content(&mut client, "a").await;
    // The file is deleted on the storage itself, without the server.
    let issuer = IoIssuer::node(NodeId(9), Incarnation(9));
    let dir = volume.share_root(issuer, &VolumePath::root()).await.unwrap();
    let key = volume.lookup(issuer, &dir, "a").await.unwrap().expect("a file").stat.key;
    volume.remove(issuer, EntryRef { dir: &dir, name: "a", key }).await.unwrap();
    assert_eq!(try_read(&mut client, other).await, Err(NtStatus::INSUFFICIENT_RESOURCES));
    assert_eq!(try_read(&mut client, file).await, Ok(Bytes::from_static(b"a")));
    let close = CloseRequest { file_id: file, ..Default::default() };
    assert_eq!(status_of(&mut client, close).await, NtStatus::SUCCESS);
    assert_eq!(try_read(&mut client, other).await, Ok(Bytes::from_static(b"b")));
}

#[tokio::test]
async fn a_descriptor_with_unsynced_data_is_not_closed() {
    let (node, _, storage) = node(1);
    let mut client = WireClient::on_share(&node, "data").await;
    let other = create_with_content(&mut client, "b").await;
    let file = create_with_content(&mut client, "a").await;
    storage.fails_syncs.store(true, Ordering::Relaxed);
    assert_eq!(status_of(&mut client, write_request(file, "x")).await, NtStatus::DATA_ERROR);
    assert_eq!(try_read(&mut client, other).await, Err(NtStatus::INSUFFICIENT_RESOURCES));
    storage.fails_syncs.store(false, Ordering::Relaxed);
    assert_eq!(try_read(&mut client, file).await, Ok(Bytes::from_static(b"a")));
    assert_eq!(try_read(&mut client, other).await, Ok(Bytes::from_static(b"b")));
}
