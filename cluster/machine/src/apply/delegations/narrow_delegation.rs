//! Replaces the delegation of a tree by those of some of its parts.

use crate::apply::*;
use crate::command::LocatedDirectory;
use crate::state::{Delegation, DelegationScope, is_beneath, limits};

impl StateTransition<'_> {
    /// A part within one of `trees` becomes a member of that tree.
    pub(in crate::apply) fn narrow_delegation(
        &mut self,
        top: FileKey,
        directories: &[LocatedDirectory],
        trees: &[LocatedDirectory],
    ) -> CommandResult {
        let holder = self.submitter();
        let is_own_tree =
            |it: &&Delegation| it.holder == holder && it.scope == DelegationScope::Tree;
        let first_id = self
            .state
            .delegation(top)
            .filter(is_own_tree)
            .ok_or(CommandRefusal::NotFound)?
            .first_id;
        self.check_parts(top, directories, trees)?;
        self.remove_exclusive_delegation(top, DelegationScope::Tree);
        let mut parts = Vec::from_iter(trees.iter().map(|tree| (tree, DelegationScope::Tree)));
        parts.sort_by_key(|(tree, _)| tree.location.ancestors.len());
        parts.extend(directories.iter().map(|directory| (directory, DelegationScope::Directory)));
        for (LocatedDirectory { dir, location }, scope) in parts {
            let tree_above = self.state.delegated_trees_above(location).next();
            match tree_above {
                Some(tree) => drop(self.state.tree_members.insert(*dir, tree)),
                None => {
                    let delegation =
                        Delegation { scope, ..self.new_delegation(location, first_id) };
                    self.insert_exclusive_delegation(*dir, delegation);
                }
            }
        }
        self.report_change(DirectoryChange::DelegationReturned {
            dir: top,
            scope: DelegationScope::Tree,
        });
        self.drop_uncovered_promises();
        Ok(Outcome::Done)
    }

    fn check_parts(
        &self,
        top: FileKey,
        directories: &[LocatedDirectory],
        trees: &[LocatedDirectory],
    ) -> Result<(), CommandRefusal> {
        let count = directories.len() + trees.len();
        let mut keys = BTreeSet::new();
        for LocatedDirectory { dir, location } in
            directories.iter().chain(trees).take(limits::NARROWED_PARTS)
        {
            Self::check_location(location)?;
            if !(*dir == top || is_beneath(location, top)) || !keys.insert(*dir) {
                return Err(CommandRefusal::InvalidParameter);
            }
            // The host may have moved the directory here from where another node uses it.
            if !self.state.is_part_of_tree(*dir, top, self.submitter()) {
                return Err(CommandRefusal::InUse);
            }
        }
        if count > limits::NARROWED_PARTS || trees.iter().any(|tree| tree.dir == top) {
            return Err(CommandRefusal::InvalidParameter);
        }
        let has_room = self.state.delegations.len() + count <= limits::DELEGATIONS
            && self.state.tree_members.len() + count <= limits::TREE_MEMBERS;
        has_room.then_some(()).ok_or(CommandRefusal::InUse)
    }
}
