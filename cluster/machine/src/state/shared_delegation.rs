//! Shared delegations: several nodes may hold one for the same directory, and each decides about the files that it has claimed.
//!
//! Claims are not in the log. Every node has agreed to each, and recalls it before it submits a command about the file. The
//! log guards against what the nodes cannot: renames of the directory, the loss of a holder, and nodes that join later.

use holdfast_proto::types::{FileKey, Incarnation, NodeId};

use super::{ClusterState, Delegation, limits};
use crate::command::{FileLocation, NodeIncarnation};

impl ClusterState {
    pub fn shared_delegation(&self, dir: FileKey, holder: NodeIncarnation) -> Option<&Delegation> {
        self.shared_delegations.get(&(dir, holder))
    }

    pub(super) fn shared_delegations_of(&self, dir: FileKey) -> impl Iterator<Item = &Delegation> {
        let first = NodeIncarnation { node: NodeId(0), number: Incarnation(0) };
        let rows = self.shared_delegations.range((dir, first)..);
        rows.take_while(move |((key, _), _)| *key == dir).map(|(_, delegation)| delegation)
    }

    /// The holders of both kinds of delegation of `dir`.
    pub fn delegation_holders(&self, dir: FileKey) -> impl Iterator<Item = NodeIncarnation> {
        self.delegation(dir)
            .into_iter()
            .chain(self.shared_delegations_of(dir))
            .map(|delegation| delegation.holder)
    }

    pub fn is_delegated_to(&self, dir: FileKey, incarnation: NodeIncarnation) -> bool {
        self.delegation_holders(dir).any(|holder| holder == incarnation)
    }

    /// True if both states have the same exclusive delegations. Compares pointers, so false does not mean that they differ.
    pub fn has_same_exclusive_delegations(&self, other: &ClusterState) -> bool {
        self.delegations.ptr_eq(&other.delegations)
    }

    /// True if both states have the same shared delegations. Compares pointers, so false does not mean that they differ.
    pub fn has_same_shared_delegations(&self, other: &ClusterState) -> bool {
        self.shared_delegations.ptr_eq(&other.shared_delegations)
    }

    pub fn can_delegate_shared(
        &self,
        candidate: NodeIncarnation,
        dir: FileKey,
        location: &FileLocation,
    ) -> bool {
        self.delegation(dir).is_none()
            && self.shared_delegation(dir, candidate).is_none()
            && !self.is_in_delegated_tree(dir, location)
            && self.shared_delegations.len() < limits::SHARED_DELEGATIONS
            && self.is_location_stable(candidate, dir, location)
    }

    /// True if files in `dir` may have been claimed before `incarnation` joined, and so without its knowledge.
    pub(super) fn may_have_unknown_claims(
        &self,
        dir: FileKey,
        incarnation: NodeIncarnation,
    ) -> bool {
        // The number of an incarnation is the log index of its join.
        let is_older =
            |delegation: &Delegation| delegation.shared_since < Some(incarnation.number.0);
        self.shared_delegations_of(dir).any(is_older)
    }

    pub(super) fn is_shared_with_others(&self, dir: FileKey, except: NodeIncarnation) -> bool {
        self.shared_delegations_of(dir).any(|delegation| delegation.holder != except)
    }
}
