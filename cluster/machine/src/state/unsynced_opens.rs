//! Opens that have outlived the process that served them, and whose writes may be only in the page cache of its host.
//!
//! The end of a process loses no data, so its durable opens stay. But if the host failed before its kernel had written the data,
//! their clients would flush through another kernel, and get a success response for data that is lost.
//!
//! Invariant: an unsynced open is disconnected, and is not reattached. A node that runs on the same kernel syncs its file. If there
//! is no such node, the open is closed.

use holdfast_proto::types::{OpenId, VolumeId};

use super::invariants::{InvariantViolation, violation};
use super::{ClusterState, NodeStatus, Open};
use crate::command::NodeIncarnation;

/// What one kernel caches of one volume.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PageCache {
    pub boot_id: String,
    pub volume: VolumeId,
}

impl ClusterState {
    /// The cache that may have the only copy of data that was written through a disconnected open.
    pub fn page_cache_of(&self, open: OpenId) -> Option<&PageCache> {
        self.unsynced_opens.iter().find(|(_, opens)| opens.contains(&open)).map(|(cache, _)| cache)
    }

    /// The opens whose files `incarnation` has to sync.
    pub fn opens_to_sync(&self, incarnation: NodeIncarnation) -> impl Iterator<Item = &Open> {
        self.unsynced_opens
            .iter()
            .filter(move |(cache, _)| self.syncer_of(cache) == Some(incarnation))
            .flat_map(|(_, opens)| opens)
            .filter_map(|open| self.open(*open))
    }

    /// The incarnation that writes a cache back. Only one does, because Linux reports a write error only once. The cache of a
    /// moving volume ends when the volume leaves its host.
    pub(crate) fn syncer_of(&self, cache: &PageCache) -> Option<NodeIncarnation> {
        let moving_volume = self.moving_volume(cache.volume);
        let may_mount = |incarnation: NodeIncarnation| {
            moving_volume.is_none_or(|volume| {
                volume.owner.is_some_and(|owner| owner.incarnation == incarnation)
            })
        };
        self.nodes()
            .filter(|(_, record)| record.identity.boot_id == cache.boot_id)
            .map(|(node, record)| (record.node_incarnation(node), record))
            .filter(|(incarnation, _)| self.is_active(*incarnation) && may_mount(*incarnation))
            .min_by_key(|(_, record)| {
                let mut troubles = record.volume_troubles.iter();
                let has_trouble = troubles.any(|trouble| trouble.volume == cache.volume);
                (record.status != NodeStatus::Live, has_trouble)
            })
            .map(|(incarnation, _)| incarnation)
    }

    /// Forgets that the open may have writes in a page cache.
    pub(crate) fn remove_unsynced(&mut self, open: OpenId) {
        let Some(cache) = self.page_cache_of(open).cloned() else { return };
        let opens = self.unsynced_opens.entry(cache.clone()).or_default();
        opens.remove(&open);
        if opens.is_empty() {
            self.unsynced_opens.remove(&cache);
        }
    }

    pub(super) fn check_unsynced_opens(&self) -> Result<(), InvariantViolation> {
        for (cache, opens) in &self.unsynced_opens {
            if opens.is_empty() || self.syncer_of(cache).is_none() {
                return Err(violation!("{cache:?} has no opens, or no node that can sync them"));
            }
            let is_disconnected = |id: OpenId| self.open(id).is_some_and(Open::is_disconnected);
            if let Some(open) = opens.iter().find(|id| !is_disconnected(**id)) {
                return Err(violation!("{open} is unsynced, but not disconnected"));
            }
        }
        Ok(())
    }
}
