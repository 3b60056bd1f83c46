//! Measures the free space of this node's volumes, and checks their unreadable entries again, so that a status request never
//! waits for the storage.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::shared_ticks;
use holdfast_proto::types::VolumeId;
use tracing::debug;

use crate::Node;

const INTERVAL: Duration = Duration::from_secs(5);
/// Unreadable entries are checked less often, because each attempt may fill the kernel's log.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Runs until this incarnation has ended.
pub async fn run(node: Arc<Node>) {
    let volumes = node.storage_health.volumes();
    join_all(volumes.into_iter().map(|id| measure_periodically(&node, id))).await;
}

async fn measure_periodically(node: &Node, id: VolumeId) {
    let mut recheck_at = Duration::ZERO;
    while node.gate.wait_until_may_send().await.is_ok() {
        if let Some(volume) = node.volume(id).filter(|_| node.storage_health.serves(id)) {
            match volume.probe_space(node.issuer()).await {
                Ok(space) => node.volume_conditions.record_space(id, space, node.clock.boot()),
                // The storage monitor reports a volume that does not answer.
                Err(error) => debug!(volume = id.0, %error, "cannot measure the free space"),
            }
            if node.clock.boot() >= recheck_at && !volume.unreadable_entries().is_empty() {
                if let Err(error) = volume.recheck_unreadable_entries(node.issuer()).await {
                    debug!(volume = id.0, %error, "cannot check the unreadable entries");
                }
                recheck_at = node.clock.boot() + RECHECK_INTERVAL;
            }
        }
        shared_ticks::sleep(INTERVAL).await;
    }
}
