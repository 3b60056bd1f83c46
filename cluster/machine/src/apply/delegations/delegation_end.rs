//! Ends delegations, because their holder returns them or is lost.

use crate::apply::*;
use crate::legacy::LegacyRule;
use crate::state::{Delegation, DelegationScope, FileState, SubtreeItem, limits};

impl StateTransition<'_> {
    /// Skips directories that the submitter does not hold.
    pub(in crate::apply) fn return_delegations(
        &mut self,
        directories: &[FileKey],
    ) -> CommandResult {
        if directories.len() > limits::RETURNED_BATCH {
            return Err(CommandRefusal::InvalidParameter);
        }
        let holder = self.submitter();
        for &dir in directories {
            self.state.shared_delegations.remove(&(dir, holder));
            let Some(delegation) = self.state.delegation(dir).filter(|it| it.holder == holder)
            else {
                continue;
            };
            let scope = delegation.scope;
            self.remove_exclusive_delegation(dir, scope);
            self.report_change(DirectoryChange::DelegationReturned { dir, scope });
        }
        self.drop_uncovered_promises();
        Ok(Outcome::Done)
    }

    /// Ends the delegations of an incarnation on the volumes where it is fenced. Its delegated state is lost, which is
    /// safe: whatever must survive the node is in the log. Watching clients are notified of unknown changes.
    pub(in crate::apply) fn end_delegations(&mut self, incarnation: NodeIncarnation) {
        let ended = self.state.delegations().filter(|(dir, delegation)| {
            delegation.holder == incarnation && self.state.is_fenced_on(incarnation, dir.volume)
        });
        let ended: Vec<(FileKey, Delegation)> = ended.map(|(dir, it)| (dir, it.clone())).collect();
        sometimes!("delegation_ends_with_its_holder", !ended.is_empty());
        for (dir, Delegation { location, scope, .. }) in ended {
            let covered = self.directories_to_break(dir, incarnation);
            if self.state.shared_delegations.remove(&(dir, incarnation)).is_none() {
                self.remove_exclusive_delegation(dir, scope);
                if !self.state.has_legacy_rule(LegacyRule::HolderLossIsNotRecorded) {
                    self.state.last_holder_loss = self.index;
                }
            }
            // Files may have been written through the lost opens, whose close would have broken these leases.
            covered.into_iter().for_each(|dir| self.break_listing_leases(dir, None));
            self.report_change(DirectoryChange::unknown_in(dir, &location));
            if scope == DelegationScope::Tree {
                self.report_change(DirectoryChange::DelegationReturned { dir, scope });
            }
        }
        self.keep_promises_of(incarnation);
    }

    /// The directories that may have leases, and whose files the delegation of `top` covers.
    fn directories_to_break(&self, top: FileKey, holder: NodeIncarnation) -> BTreeSet<FileKey> {
        let state = &self.state;
        let is_spared = state.has_legacy_rule(LegacyRule::HolderLossSparesLeases);
        if is_spared && state.shared_delegation(top, holder).is_none() {
            return BTreeSet::new();
        }
        let mut directories = BTreeSet::from([top]);
        if state.delegation(top).is_some_and(|it| it.scope == DelegationScope::Tree) {
            let open_files = state.subtree_items(top).filter_map(|item| match item {
                SubtreeItem::Open(open) => state.file_of_open(open),
                SubtreeItem::Intent(_) | SubtreeItem::Duty(_) => None,
            });
            directories.extend(
                open_files.filter(|file| state.file(*file).is_some_and(FileState::is_directory)),
            );
            directories.extend(
                state.tree_members.iter().filter(|(_, tree)| **tree == top).map(|(dir, _)| *dir),
            );
        }
        directories
    }

    pub(super) fn remove_exclusive_delegation(&mut self, dir: FileKey, scope: DelegationScope) {
        let removed = self.state.delegations.remove(&dir);
        invariant!(
            removed.is_some_and(|delegation| delegation.scope == scope),
            "a delegation ends once"
        );
        if scope == DelegationScope::Tree {
            self.state.take_tree_members(dir);
        }
        self.state.record_name_change(dir);
    }
}
