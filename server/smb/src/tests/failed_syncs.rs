//! Renames during which the storage fails to sync a directory.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_node::ports::{Cluster, Vfs};
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::types::{FileTime, VolumeId};
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, StorageOperation,
    SubmittedOperation,
};
use holdfast_vfs::{FileKind, VfsError};
use parking_lot::Mutex;

use crate::tests::helpers::{open_file, replace_request, status_of};
use crate::wire_client::WireClient;

#[derive(Default)]
struct SyncFailingStorage {
    world: ImmediateEnvironment,
    /// Syncs of directories that succeed before one fails.
    spared_syncs: Mutex<Option<usize>>,
}

impl StorageEnvironment for SyncFailingStorage {
    fn now(&self) -> FileTime {
        self.world.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        self.world.submit(operation, apply)
    }

    fn fault(&self, call: &SubmittedOperation) -> Option<VfsError> {
        let mut spared_syncs = self.spared_syncs.lock();
        let left =
            spared_syncs.filter(|_| matches!(call.operation, StorageOperation::SyncDir { .. }))?;
        *spared_syncs = left.checked_sub(1);
        (left == 0).then_some(VfsError::NoSpace)
    }
}

/// The first sync is that of the hidden directory, and precedes the rename.
#[tokio::test]
async fn log_and_storage_have_the_same_names_after_a_failed_sync() {
    for (spared_syncs, final_name) in [(0, "source"), (1, "target")] {
        let storage = Arc::<SyncFailingStorage>::default();
        let volume = MemoryVolume::with_environment(VolumeId(1), 1 << 30, storage.clone());
        let control = volume.control();
        let (node, cluster) =
            testing::node(BTreeMap::from([(VolumeId(1), Arc::new(volume) as Arc<dyn Vfs>)]));
        let mut client = WireClient::on_share(&node, "data").await;
        let source = open_file(&mut client, "source").await;
        open_file(&mut client, "target").await;

        *storage.spared_syncs.lock() = Some(spared_syncs);
        assert_eq!(
            status_of(&mut client, replace_request(source, "target")).await,
            NtStatus::DISK_FULL
        );

        let state = cluster.state();
        let in_log: Vec<_> =
            state.opens().map(|(file, open)| (open.location.path.clone(), file)).collect();
        let files = control.tree().into_iter().filter(|(_, stat)| stat.kind == FileKind::File);
        let stored: BTreeMap<_, _> =
            files.map(|(path, stat)| (path.as_str().to_owned(), stat.key)).collect();
        assert_eq!(in_log[0].0, final_name);
        assert_eq!(BTreeMap::from_iter(in_log), stored);
    }
}
