//! Paths from nodes to a volume that are lost for a while. Operations on such a path time out. Some of them reach
//! the storage, but no reply comes back.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::memory::SubmittedOperation;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::SimWorld;
use crate::random_stream::RandomStream;

/// The loss of a path to a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PathLoss {
    /// The node that does not reach the volume; `None` for all nodes.
    pub node: Option<u64>,
    /// Percentage of operations that the storage carries out nevertheless.
    pub carried_out_percent: u32,
    /// How long an operation waits for its error.
    pub timeout: Duration,
}

/// The paths from all nodes to one volume.
pub struct StoragePaths {
    /// Current losses, with their numbers.
    losses: Mutex<Vec<(u64, PathLoss)>>,
    /// Operations whose replys were lost, until their issuers have the error.
    lost_replies: Mutex<BTreeSet<u64>>,
    /// Drawn from only while a path is lost.
    random: Mutex<SimRandom>,
}

impl StoragePaths {
    pub fn new(seed: u64) -> StoragePaths {
        let random = Mutex::new(RandomStream::StoragePaths.generator(seed));
        StoragePaths { losses: Mutex::default(), lost_replies: Mutex::default(), random }
    }

    /// Ends all losses.
    pub fn heal(&self) {
        self.losses.lock().clear();
    }

    fn active_loss(&self, submitted: &SubmittedOperation) -> Option<PathLoss> {
        // The simulation itself prepares and reads volumes as node 0.
        let node = Some(submitted.issuer.node.0).filter(|node| *node > 0)?;
        let losses = self.losses.lock();
        let mut losses = losses.iter().map(|(_, loss)| *loss);
        losses.find(|loss| loss.node.is_none_or(|lost| lost == node))
    }

    /// True if an operation that is about to be carried out has not reached the storage.
    pub fn loses_request(&self, submitted: &SubmittedOperation) -> bool {
        let loss = self.active_loss(submitted);
        loss.is_some_and(|loss| !self.random.lock().percent(loss.carried_out_percent))
    }

    /// Loses the reply of an operation if its path is lost. Returns how long its issuer waits for the error.
    pub fn maybe_lose_reply(&self, submitted: &SubmittedOperation) -> Option<Duration> {
        let loss = self.active_loss(submitted)?;
        self.lost_replies.lock().insert(submitted.number);
        Some(loss.timeout)
    }

    /// True if the reply of the operation was lost. Forgets the operation.
    pub fn take_lost_reply(&self, submitted: &SubmittedOperation) -> bool {
        self.lost_replies.lock().remove(&submitted.number)
    }
}

impl SimWorld {
    /// For a while, a node or all nodes do not reach a volume.
    pub fn lose_storage(&self, volume: VolumeId, loss: PathLoss, lasts: Duration) {
        let Some(storage) = self.storages.iter().find(|storage| storage.id == volume) else {
            return;
        };
        let nodes = match loss.node {
            Some(node) => format!("node {node} does not reach"),
            None => "no node reaches".to_owned(),
        };
        self.recorder.record_fault(format!("{nodes} volume {} for {lasts:?}", volume.0));
        self.recorder.count("storage_paths_lost", 1);
        let number = self.random_below(u64::MAX);
        storage.paths.losses.lock().push((number, loss));
        let paths = storage.paths.clone();
        self.spawn_outside_nodes(async move {
            sleep(lasts).await;
            paths.losses.lock().retain(|(other, _)| *other != number);
        });
    }
}
