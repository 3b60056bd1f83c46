//! Makes the names stable that a lost holder of delegations has changed.
//!
//! The holder may have failed between a change of a name and its sync, and the log does not know where. Invariant: on a continuously
//! available share, no node grants a new open or confirms a change of names before it has synced all names of the volume since
//! the last such loss. A power cut could otherwise undo the name on which an acknowledged change rests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_cluster::{sometimes, task};
use holdfast_proto::types::VolumeId;
use holdfast_vfs::VfsResult;
use tokio::sync::Mutex;

use crate::Node;
use crate::ports::Vfs;

/// For each volume of this node, how far its names are synced.
#[derive(Default)]
pub struct NameSyncs(parking_lot::Mutex<BTreeMap<VolumeId, Arc<VolumeNameSync>>>);

#[derive(Default)]
struct VolumeNameSync {
    /// The log index of the last loss of a holder that a sync has followed.
    covered_loss: AtomicU64,
    /// Held during a sync, so that one serves all who wait.
    turn: Mutex<()>,
}

impl NameSyncs {
    fn of(&self, volume: VolumeId) -> Arc<VolumeNameSync> {
        Arc::clone(self.0.lock().entry(volume).or_default())
    }
}

/// True if a holder was lost since this node has last synced the names of the volume.
pub fn is_sync_due(node: &Node, volume: VolumeId) -> bool {
    let last_loss = node.cluster.state().last_holder_loss();
    last_loss > 0 && node.name_syncs.of(volume).covered_loss.load(Ordering::Acquire) < last_loss
}

/// Syncs all names of the volume, if that is due.
pub async fn sync_if_due(node: &Node, vfs: &dyn Vfs) -> VfsResult<()> {
    let volume = vfs.volume();
    if !is_sync_due(node, volume) {
        return Ok(());
    }
    let sync = node.name_syncs.of(volume);
    let last_loss = node.cluster.state().last_holder_loss();
    let _turn = sync.turn.lock().await;
    if sync.covered_loss.load(Ordering::Acquire) < last_loss {
        sometimes!("names_of_a_lost_holder_are_synced");
        vfs.sync_all_names(node.issuer()).await?;
        sync.covered_loss.store(last_loss, Ordering::Release);
    }
    Ok(())
}

/// Begins the syncs that are due, so that they do not wait for the next request.
pub fn start_due_syncs(node: &Arc<Node>) {
    let state = node.cluster.state();
    for volume in node.volumes.all().into_iter().filter(|volume| is_sync_due(node, volume.id())) {
        let id = volume.id();
        if !state
            .shares()
            .any(|share| share.settings.volume == id && share.settings.continuously_available)
        {
            continue;
        }
        let node = Arc::clone(node);
        task::spawn(async move {
            // The gate closes only when this incarnation ends.
            let Ok(namespace) = volume.enter(&node.gate).await else { return };
            if let Err(error) = sync_if_due(&node, &*namespace).await {
                tracing::warn!(volume = %id, %error, "cannot sync the names that a failed node has changed: the next open tries again");
            }
        });
    }
}
