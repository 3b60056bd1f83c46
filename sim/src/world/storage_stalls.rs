//! Storage calls that hang: because the storage stalls, or because they recall something from the cache of a host that does
//! not answer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::{NodeId, VolumeId};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::World;
use crate::event::At;

/// Interval at which a hanging call checks whether it can go on.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the storage waits for a host without power before it goes on by itself. CephFS waits for a minute.
const SESSION_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct StorageStalls {
    /// Until when the calls of a node hang. `None` stands for all nodes.
    stalls: Mutex<BTreeMap<Option<u64>, At>>,
    /// Until when a host answers no recall of a volume.
    silent_hosts: Mutex<BTreeMap<(u64, VolumeId), At>>,
}

impl StorageStalls {
    /// Lets all calls go on.
    pub fn end(&self) {
        self.stalls.lock().clear();
        self.silent_hosts.lock().clear();
    }
}

impl World {
    /// For a while, the storage calls of a node or of all nodes hang.
    pub fn stall_storage(&self, node: Option<u64>, lasts: Duration) {
        let callers = node.map_or("all nodes".to_owned(), |node| format!("node {node}"));
        self.recorder.fault(format!("the storage calls of {callers} hang for {lasts:?}"));
        self.recorder.count("storage_stalls", 1);
        let mut stalls = self.storage_stalls.stalls.lock();
        let end = stalls.entry(node).or_default();
        *end = (*end).max(self.recorder.now() + lasts);
    }

    pub(super) fn is_storage_stalled(&self, node: u64) -> bool {
        let stalls = self.storage_stalls.stalls.lock();
        let mut ends = [None, Some(node)].into_iter().filter_map(|whom| stalls.get(&whom));
        // The simulation itself prepares and reads volumes as node 0.
        node > 0 && ends.any(|end| *end > self.recorder.now())
    }

    pub(super) async fn outwait_stall(&self, node: u64) {
        while self.is_storage_stalled(node) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until each of the hosts answers a recall, or is evicted.
    pub(super) async fn outwait_recall(&self, volume: VolumeId, hosts: BTreeSet<NodeId>) {
        let is_silent = |host: &NodeId| {
            let silent_hosts = self.storage_stalls.silent_hosts.lock();
            silent_hosts.get(&(host.0, volume)).is_some_and(|end| *end > self.recorder.now())
        };
        self.recorder.count("recalls_that_hung", u64::from(hosts.iter().any(is_silent)));
        while hosts.iter().any(is_silent) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// For a while, a host answers no recall.
    pub(super) fn silence_host(&self, host: u64, lasts: Duration) {
        let end = self.recorder.now() + lasts;
        let volumes = self.plan.volumes().map(|volume| ((host, volume), end));
        self.storage_stalls.silent_hosts.lock().extend(volumes);
    }

    /// A host loses its cache with its power. The storage does not know that, and waits for it.
    pub(super) fn lose_host_cache(&self, host: u64) {
        for storage in &self.storages {
            let lost = storage.control.lose_cache(NodeId(host), || self.was_written_back());
            self.recorder.count("files_with_lost_writes", lost as u64);
        }
        self.silence_host(host, SESSION_TIMEOUT);
    }

    /// The storage drops a host with its cache, and waits for it no longer.
    pub(super) fn evict_host(&self, host: u64, storage: &super::Storage) {
        let lost = storage.control.evict(NodeId(host), || self.was_written_back());
        self.recorder.count("files_with_lost_writes", lost as u64);
        self.storage_stalls.silent_hosts.lock().remove(&(host, storage.id));
    }

    /// Draws whether a host had written a file back by itself.
    fn was_written_back(&self) -> bool {
        self.below(4) == 0
    }
}
