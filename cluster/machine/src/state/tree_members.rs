//! The members of new trees: directories beneath a delegated top whose keys the log knows.
//!
//! A program on the host can move a directory out of a tree, and its new path no longer leads through the top. The holder
//! therefore decides only about names in the top and in members. Whoever reaches a member by any path recalls its tree.
//!
//! A whole volume needs no members, because no directory can leave it.

use holdfast_proto::types::FileKey;

use super::invariants::{InvariantViolation, violation};
use super::{ClusterState, limits};
use crate::command::{FileLocation, NodeIncarnation};

impl ClusterState {
    /// The top of the tree of which `dir` is a member.
    pub fn tree_of_member(&self, dir: FileKey) -> Option<FileKey> {
        self.tree_members.get(&dir).copied()
    }

    /// The top of the new tree of `holder` that `dir` can join. None if there is none, or if another node uses the directory,
    /// which the host may have moved there.
    pub fn tree_to_join(
        &self,
        holder: NodeIncarnation,
        dir: FileKey,
        location: &FileLocation,
    ) -> Option<FileKey> {
        let top = self.delegated_trees_above(location).next()?;
        let can_join = self.is_new_tree(top)
            && self.is_delegated_to(top, holder)
            && self.tree_members.len() < limits::TREE_MEMBERS
            && self.is_free_for(holder, dir);
        can_join.then_some(top)
    }

    /// True if nothing but the tree of `top`, which `holder` has, has a claim to a directory beneath it.
    pub(crate) fn is_part_of_tree(
        &self,
        dir: FileKey,
        top: FileKey,
        holder: NodeIncarnation,
    ) -> bool {
        dir == top
            || !self.is_new_tree(top)
            || self.tree_of_member(dir) == Some(top)
            || self.is_free_for(holder, dir)
    }

    fn is_free_for(&self, holder: NodeIncarnation, dir: FileKey) -> bool {
        self.tree_of_member(dir).is_none()
            && self.delegation_holders(dir).next().is_none()
            && self.is_used_only_by(holder, dir, |_| true)
            && !self.has_foreign_waiters(holder, dir)
    }

    /// Removes the members of the tree of `top`, and returns them.
    pub(crate) fn take_tree_members(&mut self, top: FileKey) -> Vec<FileKey> {
        let members = self.tree_members.iter().filter(|(_, tree)| **tree == top);
        let members = Vec::from_iter(members.map(|(dir, _)| *dir));
        for dir in &members {
            self.tree_members.remove(dir);
        }
        members
    }

    fn is_new_tree(&self, top: FileKey) -> bool {
        self.is_delegated_tree(top) && self.delegation(top).is_some_and(|it| !it.is_whole_volume())
    }

    pub(super) fn check_tree_members(&self) -> Result<(), InvariantViolation> {
        match self.tree_members.iter().find(|(_, top)| !self.is_new_tree(**top)) {
            Some((dir, top)) => Err(violation!("{dir} is a member of {top}, which is no new tree")),
            None => Ok(()),
        }
    }
}
