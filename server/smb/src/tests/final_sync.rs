//! The last sync of an open, when its CLOSE meets the end of its session.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::BoxFuture;
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CloseRequest;
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{FileTime, VolumeId};
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, StorageOperation,
    SubmittedOperation,
};
use holdfast_vfs::{Vfs, VfsError};

use crate::tests::helpers::{open_file, write};
use crate::wire_client::WireClient;

/// A storage on which writes beyond the first byte fail, and all syncs of files.
#[derive(Default)]
struct FailingStorage {
    inner: ImmediateEnvironment,
    syncs: AtomicUsize,
}

impl StorageEnvironment for FailingStorage {
    fn now(&self) -> FileTime {
        self.inner.now()
    }

    fn submit(&self, submitted: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        self.inner.submit(submitted, apply)
    }

    fn fault(&self, submitted: &SubmittedOperation) -> Option<VfsError> {
        match submitted.operation {
            StorageOperation::Sync { .. } => _ = self.syncs.fetch_add(1, Ordering::Relaxed),
            StorageOperation::Write { offset: 1.., .. } => {}
            _ => return None,
        }
        Some(VfsError::SyncFailed("lost".to_owned()))
    }
}

#[tokio::test]
async fn a_failed_sync_is_not_repeated_once_the_log_may_have_the_close() {
    let storage = Arc::<FailingStorage>::default();
    let volume: Arc<dyn Vfs> =
        Arc::new(MemoryVolume::with_environment(VolumeId(1), 1 << 30, storage.clone()));
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    assert_eq!(write(&mut client, file_id, 0, b"a").await, NtStatus::SUCCESS);
    assert_eq!(write(&mut client, file_id, 1, b"b").await, NtStatus::DATA_ERROR);

    cluster.set_late(true);
    let header = client.header(Opcode::CLOSE);
    let session = node.sessions.get(header.session_id).expect("the session");
    client.send(vec![(header, CloseRequest { file_id, ..Default::default() }.into())]).await;
    assert!(client.receive().await.is_none(), "an unknown outcome ends the connection");
    cluster.set_late(false);
    session.wait_ended().await;
    assert_eq!(storage.syncs.load(Ordering::Relaxed), 1);
}
