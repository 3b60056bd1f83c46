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
use holdfast_proto::msg::{CloseRequest, FileId, ReadRequest, Request, Response, WriteRequest};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{FileTime, Incarnation, NodeId, VolumeId};
use holdfast_vfs::memory::{Apply, Immediate, MemoryVolume, Operation, Submitted, World};
use holdfast_vfs::{Issuer, Named, Vfs, VfsError, VolumePath};

use crate::tests::info::{encoded, rename, set};
use crate::tests::{open, open_file};
use crate::wire_client::WireClient;

/// A storage that counts how often files were opened for clients, and whose syncs can fail.
#[derive(Default)]
struct Watched {
    world: Immediate,
    opened: AtomicUsize,
    loses: AtomicBool,
    /// Operations of opens are not answered.
    is_unreachable: AtomicBool,
}

impl World for Watched {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, submitted: &Submitted, apply: Apply) -> BoxFuture<'static, ()> {
        if matches!(submitted.operation, Operation::Open { .. }) && submitted.by.open.is_some() {
            self.opened.fetch_add(1, Ordering::Relaxed);
        }
        Box::pin(async {
            tokio::task::yield_now().await;
            apply();
        })
    }

    fn fault(&self, submitted: &Submitted) -> Option<VfsError> {
        if self.is_unreachable.load(Ordering::Relaxed) && submitted.by.open.is_some() {
            return Some(VfsError::Unavailable);
        }
        let syncs = matches!(
            submitted.operation,
            Operation::Sync { .. } | Operation::Write { stable: true, .. }
        );
        let lost = syncs && self.loses.load(Ordering::Relaxed);
        lost.then(|| VfsError::SyncFailed("lost".to_owned()))
    }
}

fn node(descriptors: usize) -> (Arc<Node>, MemoryVolume, Arc<Watched>) {
    let world = Arc::<Watched>::default();
    let volume = MemoryVolume::in_world(VolumeId(1), 1 << 30, world.clone());
    let port: Arc<dyn Vfs> = Arc::new(volume.clone());
    let (node, _) = testing::node_with(descriptors, BTreeMap::from([(VolumeId(1), port)]));
    (node, volume, world)
}

fn writing(file_id: FileId, data: &str) -> WriteRequest {
    WriteRequest { file_id, data: Bytes::copy_from_slice(data.as_bytes()), ..Default::default() }
}

fn reading(file_id: FileId) -> ReadRequest {
    ReadRequest { file_id, length: 100, ..Default::default() }
}

async fn status(client: &mut WireClient, request: impl Into<Request>) -> NtStatus {
    client.call(request).await.0.status
}

async fn read(client: &mut WireClient, file_id: FileId) -> Result<Bytes, NtStatus> {
    match client.call(reading(file_id)).await {
        (_, Response::Read(read)) => Ok(read.data),
        (header, _) => Err(header.status),
    }
}

/// Creates a file whose content is its own name.
async fn made(client: &mut WireClient, name: &str) -> FileId {
    let file_id = open_file(client, name).await;
    assert_eq!(status(client, writing(file_id, name)).await, NtStatus::SUCCESS);
    file_id
}

#[tokio::test]
async fn twenty_files_share_two_descriptors() {
    let (node, _, storage) = node(2);
    let mut client = WireClient::on_share(&node, "data").await;
    let mut opens = Vec::new();
    for n in 0..20 {
        opens.push(made(&mut client, &n.to_string()).await);
    }
    assert_eq!(storage.opened.load(Ordering::Relaxed), 20);
    // All requests are sent at once, and each has to wait for a descriptor.
    for file_id in &opens {
        let header = client.header(Opcode::READ);
        client.send(vec![(header, reading(*file_id).into())]).await;
    }
    let mut seen: Vec<i32> = Vec::new();
    for _ in &opens {
        let (header, response) = client.receive().await.expect("an answer");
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
    let file = made(&mut client, "a").await;
    let renamer = open_file(&mut client, "a").await;
    assert_eq!(status(&mut client, rename(renamer, "b", false)).await, NtStatus::SUCCESS);
    // Another file has got the old name.
    let other = made(&mut client, "a").await;
    assert_eq!(status(&mut client, writing(other, "!")).await, NtStatus::SUCCESS);
    assert_eq!(read(&mut client, file).await, Ok(Bytes::from_static(b"a")));
    assert_eq!(status(&mut client, rename(file, "c", false)).await, NtStatus::SUCCESS);
    assert_eq!(read(&mut client, other).await, Ok(Bytes::from_static(b"!")));
    assert_eq!(read(&mut client, file).await, Ok(Bytes::from_static(b"a")));
}

#[tokio::test]
async fn a_file_with_a_pending_deletion_exists_until_its_last_close() {
    let (node, _, _) = node(1);
    let mut client = WireClient::on_share(&node, "data").await;
    let file = made(&mut client, "a").await;
    let information = FileDispositionInformation { delete_pending: true };
    let request = set(file, Class::DISPOSITION, encoded(&information));
    assert_eq!(status(&mut client, request).await, NtStatus::SUCCESS);
    made(&mut client, "b").await;
    assert_eq!(read(&mut client, file).await, Ok(Bytes::from_static(b"a")));
    let close = CloseRequest { file_id: file, ..Default::default() };
    assert_eq!(status(&mut client, close).await, NtStatus::SUCCESS);
    assert_eq!(status(&mut client, open("a")).await, NtStatus::OBJECT_NAME_NOT_FOUND);
}

#[tokio::test]
async fn an_idle_descriptor_is_closed_after_its_storage_was_unreachable() {
    let (node, _, storage) = node(1);
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = made(&mut client, "a").await;
    let close = CloseRequest { file_id, ..Default::default() };
    assert_eq!(status(&mut client, close).await, NtStatus::SUCCESS);
    made(&mut client, "b").await;
    let mut other = WireClient::on_share(&node, "data").await;
    storage.is_unreachable.store(true, Ordering::Relaxed);
    assert!(other.try_call(open("a")).await.is_none(), "the connection is closed");
    storage.is_unreachable.store(false, Ordering::Relaxed);
    let mut other = WireClient::on_share(&node, "data").await;
    assert_eq!(status(&mut other, open("a")).await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn the_descriptor_of_a_file_without_a_name_is_not_closed() {
    let (node, volume, _) = node(1);
    let mut client = WireClient::on_share(&node, "data").await;
    let other = made(&mut client, "b").await;
    let file = made(&mut client, "a").await;
    // The file is deleted on the storage itself, without the server.
    let by = Issuer::node(NodeId(9), Incarnation(9));
    let dir = volume.root(by, &VolumePath::root()).await.unwrap();
    let key = volume.lookup(by, &dir, "a").await.unwrap().expect("a file").stat.key;
    volume.remove(by, Named { dir: &dir, name: "a", key }).await.unwrap();
    assert_eq!(read(&mut client, other).await, Err(NtStatus::INSUFFICIENT_RESOURCES));
    assert_eq!(read(&mut client, file).await, Ok(Bytes::from_static(b"a")));
    let close = CloseRequest { file_id: file, ..Default::default() };
    assert_eq!(status(&mut client, close).await, NtStatus::SUCCESS);
    assert_eq!(read(&mut client, other).await, Ok(Bytes::from_static(b"b")));
}

#[tokio::test]
async fn a_descriptor_with_unsynced_data_is_not_closed() {
    let (node, _, storage) = node(1);
    let mut client = WireClient::on_share(&node, "data").await;
    let other = made(&mut client, "b").await;
    let file = made(&mut client, "a").await;
    storage.loses.store(true, Ordering::Relaxed);
    assert_eq!(status(&mut client, writing(file, "x")).await, NtStatus::DATA_ERROR);
    assert_eq!(read(&mut client, other).await, Err(NtStatus::INSUFFICIENT_RESOURCES));
    storage.loses.store(false, Ordering::Relaxed);
    assert_eq!(read(&mut client, file).await, Ok(Bytes::from_static(b"a")));
    assert_eq!(read(&mut client, other).await, Ok(Bytes::from_static(b"b")));
}
