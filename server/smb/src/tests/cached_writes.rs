//! A client reclaims a durable open whose process has ended on this host, with writes that may be only in the page cache.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_cluster::command::{ClusterCommand, Command, FenceProof, OpenDurability, OpenTerms};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::ports::Cluster;
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::FileId;
use holdfast_proto::msg::create::DurableHandleReconnect;
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileTime, Guid, NodeId, OplockLevel, VolumeId,
};
use holdfast_vfs::memory::{
    ApplyFn, ImmediateEnvironment, MemoryVolume, StorageEnvironment, StorageOperation,
    SubmittedOperation,
};
use holdfast_vfs::{Vfs, VfsError};
use parking_lot::Mutex;

use super::duties::create_terms;
use super::helpers::{close, log_on_at_new_node, open_file, shared_request, status_of};
use crate::wire_client::WireClient;

/// A storage whose next syncs of files have the given results, the last one first.
#[derive(Default)]
struct ScriptedSyncs {
    inner: ImmediateEnvironment,
    errors: Mutex<Vec<Option<VfsError>>>,
}

impl StorageEnvironment for ScriptedSyncs {
    fn now(&self) -> FileTime {
        self.inner.now()
    }

    fn submit(&self, submitted: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        self.inner.submit(submitted, apply)
    }

    fn fault(&self, submitted: &SubmittedOperation) -> Option<VfsError> {
        match submitted.operation {
            StorageOperation::Sync { .. } => self.errors.lock().pop().flatten(),
            _ => None,
        }
    }
}

/// The status of the reconnect, which must follow all of the `syncs`.
async fn reconnect_after(syncs: Vec<Option<VfsError>>) -> NtStatus {
    let storage = Arc::<ScriptedSyncs>::default();
    let volume: Arc<dyn Vfs> =
        Arc::new(MemoryVolume::with_environment(VolumeId(1), 1 << 30, storage.clone()));
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let mut client = WireClient::on_share(&node, "data").await;
    let file_id = open_file(&mut client, "f").await;
    let state = cluster.state();
    close(&mut client, file_id).await;
    let (file, closed) = state.opens().next().expect("an open");

    let client_guid = Guid([0xC2; 16]);
    let (incarnation, session) = log_on_at_new_node(&cluster, NodeId(2), client_guid);
    let terms = OpenTerms {
        owner: (*closed.owner).clone(),
        access: AccessMask::FILE_ALL,
        disposition: CreateDisposition::OPEN,
        create_options: CreateOptions::NONE,
        durability: OpenDurability::Durable { timeout_millis: 60_000 },
        oplock: OplockLevel::BATCH.0,
        ..create_terms(session, client_guid, closed.share)
    };
    let location = closed.location.clone();
    let open = Command::OpenFile { terms, file, location, directory: false };
    let Outcome::Granted(grant) = cluster.apply_as(NodeId(2), open) else { panic!("no grant") };
    *storage.errors.lock() = syncs;
    let proof = FenceProof::ProcessEnded { pid: 7, lock_dropped: true };
    let fence = ClusterCommand::FenceNode { incarnation, proof, volumes: Vec::new() };
    assert_eq!(cluster.apply(Command::Cluster(fence)), Outcome::Done);

    let mut request = shared_request("f");
    let file_id = FileId { persistent: grant.open.open.0, volatile: 0 };
    request.contexts.durable_reconnect = Some(DurableHandleReconnect { file_id });
    let status = status_of(&mut client, request).await;
    assert_eq!(*storage.errors.lock(), [], "syncs that have not preceded the response");
    status
}

#[tokio::test]
async fn the_writes_of_an_ended_process_are_synced_before_their_open_is_reclaimed() {
    assert_eq!(reconnect_after(vec![None]).await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn an_outage_of_the_storage_only_delays_the_reclaim() {
    assert_eq!(reconnect_after(vec![None, Some(VfsError::Unavailable)]).await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn an_open_whose_writes_cannot_be_synced_is_closed() {
    let failure = Some(VfsError::SyncFailed("lost".to_owned()));
    assert_eq!(reconnect_after(vec![failure]).await, NtStatus::OBJECT_NAME_NOT_FOUND);
}
