//! Storage calls that hang: because the storage stalls, or because they recall something from the cache of a host
//! that does not answer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::{NodeId, VolumeId};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::SimWorld;
use crate::event::SimTime;

/// Interval at which a hanging call checks whether it can continue.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the storage waits for a host without power before it continues by itself. CephFS waits for a minute.
const SESSION_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct StorageStalls {
    /// Until when the calls of a node hang. `None` stands for all nodes.
    stalls: Mutex<BTreeMap<Option<u64>, SimTime>>,
    /// Until when a host answers no recall of a volume.
    unresponsive_hosts: Mutex<BTreeMap<(u64, VolumeId), SimTime>>,
}

impl StorageStalls {
    /// Lets all calls continue.
    pub fn clear(&self) {
        self.stalls.lock().clear();
        self.unresponsive_hosts.lock().clear();
    }
}

impl SimWorld {
    /// For a while, the storage calls of a node or of all nodes hang.
    pub fn stall_storage(&self, node: Option<u64>, lasts: Duration) {
        let callers = node.map_or("all nodes".to_owned(), |node| format!("node {node}"));
        self.recorder.record_fault(format!("the storage calls of {callers} hang for {lasts:?}"));
        self.recorder.count("storage_stalls", 1);
        let mut stalls = self.storage_stalls.stalls.lock();
        let end = stalls.entry(node).or_default();
        *end = (*end).max(self.recorder.now() + lasts);
    }

    pub(super) fn is_storage_stalled(&self, node: u64) -> bool {
        let stalls = self.storage_stalls.stalls.lock();
        let mut ends = [None, Some(node)].into_iter().filter_map(|key| stalls.get(&key));
        // The simulation itself prepares and reads volumes as node 0.
        node > 0 && ends.any(|end| *end > self.recorder.now())
    }

    pub(super) async fn wait_for_stall_end(&self, node: u64) {
        while self.is_storage_stalled(node) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until each of the hosts answers a recall, or is evicted.
    pub(super) async fn wait_for_recall(&self, volume: VolumeId, hosts: BTreeSet<NodeId>) {
        let is_unresponsive = |host: &NodeId| {
            let unresponsive_hosts = self.storage_stalls.unresponsive_hosts.lock();
            unresponsive_hosts.get(&(host.0, volume)).is_some_and(|end| *end > self.recorder.now())
        };
        self.recorder.count("recalls_that_hung", u64::from(hosts.iter().any(is_unresponsive)));
        while hosts.iter().any(is_unresponsive) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// For a while, a host answers no recall.
    pub(super) fn make_host_unresponsive(&self, host: u64, lasts: Duration) {
        let end = self.recorder.now() + lasts;
        let volumes = self.plan.volumes().map(|volume| ((host, volume), end));
        self.storage_stalls.unresponsive_hosts.lock().extend(volumes);
    }

    /// A host loses its cache with its power. The storage does not know that, and waits for it.
    pub(super) fn lose_host_cache(&self, host: u64) {
        for storage in &self.storages {
            let lost = storage.control.lose_cache(NodeId(host), || self.draw_was_written_back());
            self.recorder.count("files_with_lost_writes", lost as u64);
        }
        self.make_host_unresponsive(host, SESSION_TIMEOUT);
    }

    /// The storage drops a host with its cache, and waits for it no longer.
    pub(super) fn evict_host(&self, host: u64, storage: &super::SimStorage) {
        let lost = storage.control.evict(NodeId(host), || self.draw_was_written_back());
        self.recorder.count("files_with_lost_writes", lost as u64);
        self.storage_stalls.unresponsive_hosts.lock().remove(&(host, storage.id));
    }

    /// Draws whether a host had written a file back by itself.
    fn draw_was_written_back(&self) -> bool {
        self.random_below(4) == 0
    }
}
