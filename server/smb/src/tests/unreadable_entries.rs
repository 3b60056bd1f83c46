//! Listings that meet errors of the storage. `tests/system/test_unreadable_entries.py` damages real file systems.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::info::directory::{DirectoryClass, decode_listing};
use holdfast_proto::msg::create::AppleCapabilities;
use holdfast_proto::msg::{FileId, QueryDirectoryRequest, Response};
use holdfast_proto::types::{AccessMask, CreateOptions, FileTime, VolumeId};
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, SubmittedOperation,
};
use holdfast_vfs::{Vfs, VfsError};
use parking_lot::Mutex;

use crate::tests::apple::negotiate;
use crate::tests::helpers::{close, open_file, open_with};
use crate::wire_client::WireClient;

const NAMES: [&str; 5] = [".", "..", "a", "b", "c"];

/// Fails one operation.
#[derive(Default)]
struct StorageWithFault {
    world: ImmediateEnvironment,
    /// The number of operations that succeed before, and the error.
    fault: Mutex<Option<(usize, VfsError)>>,
}

impl StorageEnvironment for StorageWithFault {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        self.world.submit(operation, apply)
    }

    fn fault(&self, _operation: &SubmittedOperation) -> Option<VfsError> {
        let mut fault = self.fault.lock();
        let (remaining, error) = fault.take()?;
        let Some(remaining) = remaining.checked_sub(1) else { return Some(error) };
        *fault = Some((remaining, error));
        None
    }
}

/// A Mac on a share that hides unreadable files, whose listings make every kind of call.
async fn mac(storage: &Arc<StorageWithFault>) -> WireClient {
    let volume = MemoryVolume::with_environment(VolumeId(1), 1 << 30, storage.clone());
    let volume: Arc<dyn Vfs> = Arc::new(volume);
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let mut settings = node.cluster.state().share_by_name("data").unwrap().settings.clone();
    settings.hide_unreadable = true;
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: true }));
    let mut mac = WireClient::on_share(&node, "data").await;
    negotiate(&mut mac, AppleCapabilities::READ_DIR_ATTR).await;
    for name in &NAMES[2..] {
        let file_id = open_file(&mut mac, name).await;
        close(&mut mac, file_id).await;
    }
    mac
}

async fn open_root(client: &mut WireClient) -> FileId {
    open_with(client, "", AccessMask::READ_DATA, CreateOptions::DIRECTORY_FILE).await
}

async fn list(client: &mut WireClient, file_id: FileId) -> Result<Vec<String>, NtStatus> {
    let request = QueryDirectoryRequest {
        file_information_class: DirectoryClass::IdBoth.class().0,
        file_id,
        output_buffer_length: 4096,
        ..Default::default()
    };
    let (header, response) = client.call(request).await;
    let Response::QueryDirectory(found) = response else { return Err(header.status) };
    let entries = decode_listing(DirectoryClass::IdBoth, &found.output).unwrap();
    Ok(entries.into_iter().map(|entry| entry.name).collect())
}

/// The number of storage operations of a listing.
async fn count_operations(storage: &StorageWithFault, client: &mut WireClient) -> usize {
    let root = open_root(client).await;
    *storage.fault.lock() = Some((usize::MAX, VfsError::Busy));
    assert_eq!(list(client, root).await.unwrap(), NAMES);
    usize::MAX - storage.fault.lock().take().unwrap().0
}

#[tokio::test]
async fn a_listing_outlasts_a_lack_of_memory_or_descriptors_at_any_step() {
    let storage = Arc::default();
    let mut mac = mac(&storage).await;
    for step in 0..count_operations(&storage, &mut mac).await {
        for error in [VfsError::OutOfMemory, VfsError::TooManyOpenFiles] {
            let root = open_root(&mut mac).await;
            *storage.fault.lock() = Some((step, error));
            assert_eq!(list(&mut mac, root).await.unwrap(), NAMES, "step {step}");
            assert_eq!(*storage.fault.lock(), None);
            close(&mut mac, root).await;
        }
    }
}

#[tokio::test]
async fn a_file_whose_attributes_for_macs_cannot_be_read_is_listed() {
    let storage = Arc::default();
    let mut mac = mac(&storage).await;
    let operations = count_operations(&storage, &mut mac).await;
    // The last steps open each file, and read its descriptor and its streams.
    for step in operations - 9..operations {
        let root = open_root(&mut mac).await;
        let damage = VfsError::Io { operation: "read", reason: "damaged".to_owned() };
        *storage.fault.lock() = Some((step, damage));
        assert_eq!(list(&mut mac, root).await.unwrap(), NAMES, "step {step}");
        assert_eq!(*storage.fault.lock(), None);
        close(&mut mac, root).await;
    }
}
