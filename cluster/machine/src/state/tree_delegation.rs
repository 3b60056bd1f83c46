//! Delegations of trees: a whole volume, or a directory that its holder has just created.
//!
//! The holder creates directories there whose keys the log does not know. Other nodes recognise the tree by the key of its
//! top among the ancestors of their paths, or by that of a [member](super::tree_members). Invariant: a tree contains no other
//! delegation, and no client renames a directory in it.

use holdfast_proto::types::{FileKey, OpenId};

use super::{ClusterState, Delegation, DelegationScope, SubtreeItem, is_beneath};
use crate::command::{Command, FileLocation, NodeIncarnation};
use crate::outcome::DutyKind;

impl ClusterState {
    pub(super) fn is_delegated_tree(&self, dir: FileKey) -> bool {
        self.delegation(dir).is_some_and(|delegation| delegation.scope == DelegationScope::Tree)
    }

    /// The tops of the delegated trees that contain `location`.
    pub(crate) fn delegated_trees_above(
        &self,
        location: &FileLocation,
    ) -> impl Iterator<Item = FileKey> {
        location.enclosing_directories().filter(|dir| self.is_delegated_tree(*dir))
    }

    pub(super) fn is_in_delegated_tree(&self, dir: FileKey, location: &FileLocation) -> bool {
        self.delegated_trees_above(location).next().is_some() || self.tree_of_member(dir).is_some()
    }

    /// The delegations of `top` and of the directories beneath it.
    pub(crate) fn delegations_within(
        &self,
        top: FileKey,
    ) -> impl Iterator<Item = (FileKey, &Delegation)> {
        self.delegations()
            .filter(move |(dir, delegation)| *dir == top || is_beneath(&delegation.location, top))
    }

    /// The tree that a directory would leave or enter if `open` renamed it to `to`. Its holder may have opens beneath that
    /// directory, and has not created what would arrive.
    pub(super) fn tree_with_moving_directory(
        &self,
        open: OpenId,
        to: &FileLocation,
    ) -> Option<FileKey> {
        let from = &self.open(open)?.location;
        self.delegated_trees_above(from).chain(self.delegated_trees_above(to)).next()
    }

    /// True if the tree of `top` can be delegated to `candidate`, or its delegation renewed: no other node holds or uses any
    /// part of it.
    pub fn can_delegate_tree(
        &self,
        candidate: NodeIncarnation,
        top: FileKey,
        location: &FileLocation,
    ) -> bool {
        let holds_all_within =
            || self.delegations_within(top).all(|(_, it)| it.holder == candidate);
        let is_only_user = || {
            self.is_used_only_by(candidate, top, |_| true)
                && !self.has_foreign_waiters(candidate, top)
                && !self.has_incoming_foreign_opens(candidate, top, |_| true)
        };
        self.is_active(candidate)
            && (self.has_room_for_delegation() || self.delegation(top).is_some())
            && self.delegated_trees_above(location).all(|tree| tree == top)
            && self.tree_of_member(top).is_none()
            && self.is_location_stable(candidate, top, location)
            && !self.legacy_watch_forbids_delegation(location, candidate)
            && holds_all_within()
            && is_only_user()
            && !self.has_directory_rename_in(top)
    }

    /// True if another incarnation than `own` has a session, or a client may come back for an open through any node.
    pub fn has_clients_beside(&self, own: NodeIncarnation) -> bool {
        let sessions = &self.indexes.node_sessions;
        [sessions.get_min(), sessions.get_max()]
            .into_iter()
            .flatten()
            .any(|(server, _)| *server != own)
            || self.indexes.disconnected_opens.iter().next().is_some()
    }

    /// True if the rename of a directory out of, into or within the tree runs or waits, or a restore runs there. Both
    /// recall delegations only when they are submitted.
    fn has_directory_rename_in(&self, top: FileKey) -> bool {
        let is_running = |item| match item {
            SubtreeItem::Duty(id) => self.duty(id).is_some_and(|record| {
                matches!(
                    record.duty.kind,
                    DutyKind::Rename { directory: true, .. } | DutyKind::Restore { .. }
                )
            }),
            SubtreeItem::Open(_) | SubtreeItem::Intent(_) => false,
        };
        let is_waiting = |command: &Command| {
            let Command::BeginRename { open, to, .. } = command else { return false };
            self.open_with_file(open.open).is_some_and(|(_, file, open)| {
                file.is_directory() && (is_beneath(&open.location, top) || is_beneath(to, top))
            })
        };
        self.subtree_items(top).any(is_running)
            || self.waits().any(|(_, wait)| is_waiting(&wait.command))
    }
}
