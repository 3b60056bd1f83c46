//! Follows the writes of an ended process until they are stable or lost. `state/unsynced_opens.rs` has the rules.

use holdfast_proto::types::{NodeId, OpenId, VolumeId};

use crate::apply::{CommandResult, StateTransition};
use crate::command::OpenRef;
use crate::legacy::LegacyRule;
use crate::outcome::{CommandRefusal, Outcome};
use crate::sometimes;
use crate::state::{ClusterState, PageCache, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn record_syncs(
        &mut self,
        stable: &[OpenRef],
        lost: &[OpenRef],
    ) -> CommandResult {
        if stable.len() + lost.len() > limits::SYNCED_OPENS {
            return Err(CommandRefusal::InvalidParameter);
        }
        let lost = self.cached_at_submitter(lost);
        self.close_unsynced(lost);
        for open in self.cached_at_submitter(stable) {
            sometimes!("writes_of_an_ended_process_are_synced");
            self.end_wait_for_sync(open);
        }
        Ok(Outcome::Done)
    }

    /// Called when the restarted owner of a moving volume has synced the whole mount.
    pub(in crate::apply) fn record_sync_of_volume(&mut self, volume: VolumeId) {
        for open in self.opens_cached_in(|_, cache| cache.volume == volume) {
            self.end_wait_for_sync(open);
        }
    }

    /// Selects the opens whose writes are in the submitter's kernel. An open in a later generation has later writes.
    fn cached_at_submitter(&self, opens: &[OpenRef]) -> Vec<OpenId> {
        let boot_id = self.state.node(self.submit.node).map(|record| &record.identity.boot_id);
        let is_cached_there = |open: &&OpenRef| {
            self.state.open_by_ref(**open).is_some()
                && self
                    .state
                    .page_cache_of(open.open)
                    .is_some_and(|cache| Some(&cache.boot_id) == boot_id)
        };
        opens.iter().filter(is_cached_there).map(|open| open.open).collect()
    }

    /// Called with the opens that have outlived a fenced process of `node`. Those with cached writes wait for a sync.
    pub(in crate::apply) fn await_syncs(&mut self, node: NodeId, detached: &[OpenId]) {
        if self.state.has_legacy_rule(LegacyRule::PageCacheIsTrusted) {
            return;
        }
        let Some(record) = self.state.node(node) else { return };
        let boot_id = record.identity.boot_id.clone();
        for &id in detached {
            let Some((file, _, open)) = self.state.open_with_file(id) else { continue };
            if open.is_disconnected() && !open.is_persistent() && !open.writes_are_stable() {
                let cache = PageCache { boot_id: boot_id.clone(), volume: file.volume };
                self.state.unsynced_opens.entry(cache).or_default().insert(id);
            }
        }
    }

    /// Called before the record of `node` is replaced or removed. The sessions that its ended incarnations still have can
    /// then not be traced to their kernel any more.
    pub(in crate::apply) fn forget_kernel_of(&mut self, node: NodeId) {
        if !self.state.has_legacy_rule(LegacyRule::PageCacheIsTrusted) {
            self.mark_page_cache_lost(node, |lost| lost.was_fenced);
        }
    }

    /// Closes the unsynced opens of a host that a fence may have turned off, or cut off from the storage.
    pub(in crate::apply) fn close_opens_cached_at(&mut self, node: NodeId) {
        let Some(record) = self.state.node(node) else { return };
        let boot_id = record.identity.boot_id.clone();
        self.close_unsynced(self.opens_cached_in(|_, cache| cache.boot_id == boot_id));
    }

    /// Closes the unsynced opens that no node can sync any more.
    pub(in crate::apply) fn settle_unsynced_opens(&mut self) {
        self.close_unsynced(self.opens_cached_in(|state, cache| state.syncer_of(cache).is_none()));
    }

    fn opens_cached_in(
        &self,
        is_selected: impl Fn(&ClusterState, &PageCache) -> bool,
    ) -> Vec<OpenId> {
        let caches = self.state.unsynced_opens.iter();
        let selected = caches.filter(|(cache, _)| is_selected(self.state, cache));
        selected.flat_map(|(_, opens)| opens).copied().collect()
    }

    fn close_unsynced(&mut self, opens: Vec<OpenId>) {
        if opens.is_empty() {
            return;
        }
        sometimes!("unsynced_open_is_closed");
        // A close may have to wait for a storage step. No client can reclaim the open meanwhile.
        opens.iter().for_each(|open| self.end_wait_for_sync(*open));
        self.expire_opens(opens);
    }

    fn end_wait_for_sync(&mut self, open: OpenId) {
        self.state.remove_unsynced(open);
        if let Some(file) = self.state.file_of_open(open) {
            self.mark_dirty(file);
        }
    }
}
