//! Delegations before version 24. Before version 22, each covers the tree beneath its directory.

use holdfast_proto::types::{FileKey, OpenId};

use super::LegacyRule;
use crate::command::{FileLocation, NodeIncarnation};
use crate::state::{ClusterState, NameKey, limits};

/// Ids that came with each delegation of a tree.
const TREE_DELEGATED_IDS: u64 = 1 << 24;

impl ClusterState {
    /// The uppermost delegation above `location` while delegations are trees, and otherwise `covering`.
    pub(crate) fn legacy_covering_tree_or(
        &self,
        location: &FileLocation,
        covering: impl Iterator<Item = FileKey>,
    ) -> impl Iterator<Item = FileKey> {
        let are_trees = self.has_legacy_rule(LegacyRule::TreeDelegation);
        let above = location.enclosing_directories().take_while(move |_| are_trees);
        let trees = above.filter(|dir| self.delegation(*dir).is_some());
        trees.chain(covering).take(self.search_limit())
    }

    /// The delegations that keep an open from watching its tree.
    pub(crate) fn legacy_delegations_in_watch(
        &self,
        open: OpenId,
    ) -> impl Iterator<Item = FileKey> {
        let top = self
            .file_of_open(open)
            .filter(|_| self.has_legacy_rule(LegacyRule::TreeWatchNeedsEntries));
        let within = top.into_iter().flat_map(|top| self.delegations_within(top));
        within.map(|(dir, _)| dir).take(self.search_limit())
    }

    /// Of several trees, only the first one that a search finds is considered.
    fn search_limit(&self) -> usize {
        if self.has_legacy_rule(LegacyRule::TreeDelegation) { 1 } else { usize::MAX }
    }

    /// True if `candidate` could not notify a watch of what it changes at `location` under a delegation.
    pub(crate) fn legacy_watch_forbids_delegation(
        &self,
        location: &FileLocation,
        candidate: NodeIncarnation,
    ) -> bool {
        self.has_legacy_rule(LegacyRule::TreeWatchNeedsEntries)
            && self.is_watched_from_above(location, candidate)
    }

    /// True if a client may watch a tree above the directory of `location`. A directory with more opens than `scanned_opens_max`
    /// counts as watched.
    pub(crate) fn legacy_watch_forbids_staging(
        &self,
        location: &FileLocation,
        scanned_opens_max: usize,
    ) -> bool {
        let mut above = location.ancestors.iter().filter_map(|dir| self.file(*dir));
        self.has_legacy_rule(LegacyRule::TreeWatchNeedsEntries)
            && above.any(|dir| {
                dir.open_count() > scanned_opens_max || dir.opens().any(|open| open.watches_tree)
            })
    }

    /// None if today's rule decides.
    pub(crate) fn legacy_can_delegate(
        &self,
        candidate: NodeIncarnation,
        dir: FileKey,
        location: &FileLocation,
    ) -> Option<bool> {
        let lacks_room = || {
            self.has_legacy_rule(LegacyRule::FewDelegations)
                && self.delegation(dir).is_none()
                && self.delegations.len() >= limits::SHARED_DELEGATIONS
        };
        if self.legacy_watch_forbids_delegation(location, candidate) || lacks_room() {
            return Some(false);
        }
        self.has_legacy_rule(LegacyRule::TreeDelegation).then(|| {
            let within = self.delegations_within(dir).map(|(key, _)| key);
            let overlapping = self.delegations_covering(location, Some(dir)).chain(within).next();
            let is_renewal = |key| key == dir && self.is_delegated_to(dir, candidate);
            self.is_active(candidate)
                && overlapping.is_none_or(is_renewal)
                && self.reservation(&NameKey::of(location)).is_none()
                && self.is_used_only_by(candidate, dir, |_| true)
                && !self.has_foreign_waiters(candidate, dir)
        })
    }

    /// The ids that come with a delegation, unless they are as many as today.
    pub(crate) fn legacy_delegated_ids(&self) -> Option<u64> {
        self.has_legacy_rule(LegacyRule::TreeDelegation).then_some(TREE_DELEGATED_IDS)
    }
}
