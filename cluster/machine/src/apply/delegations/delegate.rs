//! Delegates directories and trees to the submitting node. Each grant or renewal comes with a new range of ids.

use crate::apply::*;
use crate::command::{FileLocation, LocatedDirectory};
use crate::state::{Delegation, DelegationScope, limits};

impl StateTransition<'_> {
    /// Refused while another node uses anything in the directory.
    pub(in crate::apply) fn delegate(
        &mut self,
        dir: FileKey,
        location: &FileLocation,
    ) -> CommandResult {
        Self::check_location(location)?;
        if !self.state.can_delegate(self.submitter(), dir, location) {
            return Err(CommandRefusal::InUse);
        }
        let first_id = self.allocate_delegated_ids()?;
        self.grant_directory(dir, location, first_id);
        Ok(Outcome::Done)
    }

    pub(in crate::apply) fn delegate_directories(
        &mut self,
        directories: &[LocatedDirectory],
    ) -> CommandResult {
        if directories.len() > limits::DELEGATED_BATCH {
            return Err(CommandRefusal::InvalidParameter);
        }
        directories.iter().try_for_each(|it| Self::check_location(&it.location))?;
        let first_id = self.allocate_delegated_ids()?;
        for LocatedDirectory { dir, location } in directories {
            if self.state.can_delegate(self.submitter(), *dir, location) {
                self.grant_directory(*dir, location, first_id);
            } else if let Some(top) = self.state.tree_to_join(self.submitter(), *dir, location) {
                self.state.tree_members.insert(*dir, top);
            }
        }
        Ok(Outcome::Done)
    }

    pub(in crate::apply) fn delegate_tree(
        &mut self,
        top: FileKey,
        location: &FileLocation,
    ) -> CommandResult {
        Self::check_location(location)?;
        let holder = self.submitter();
        if !self.state.can_delegate_tree(holder, top, location) {
            return Err(CommandRefusal::InUse);
        }
        let first_id = self.allocate_delegated_ids()?;
        let within = self.state.delegations_within(top).filter(|(_, it)| it.holder == holder);
        let mut absorbed = Vec::new();
        for (dir, scope) in Vec::from_iter(within.map(|(dir, it)| (dir, it.scope))) {
            self.state.delegations.remove(&dir);
            self.state.shared_delegations.remove(&(dir, holder));
            absorbed.extend((dir != top).then_some(dir));
            if scope == DelegationScope::Tree {
                absorbed.extend(self.state.take_tree_members(dir));
            }
        }
        let delegation =
            Delegation { scope: DelegationScope::Tree, ..self.new_delegation(location, first_id) };
        if !delegation.is_whole_volume() {
            self.state.tree_members.extend(absorbed.into_iter().map(|dir| (dir, top)));
        }
        self.insert_exclusive_delegation(top, delegation);
        self.drop_uncovered_promises();
        Ok(Outcome::Done)
    }

    pub(in crate::apply) fn delegate_shared(
        &mut self,
        dir: FileKey,
        location: &FileLocation,
    ) -> CommandResult {
        Self::check_location(location)?;
        let holder = self.submitter();
        if !self.state.can_delegate_shared(holder, dir, location) {
            return Err(CommandRefusal::InUse);
        }
        let first_id = self.allocate_delegated_ids()?;
        let delegation = Delegation {
            shared_since: Some(self.index),
            ..self.new_delegation(location, first_id)
        };
        invariant!(self.state.delegation(dir).is_none(), "an exclusive delegation is not shared");
        self.state.shared_delegations.insert((dir, holder), delegation);
        Ok(Outcome::Done)
    }

    fn grant_directory(&mut self, dir: FileKey, location: &FileLocation, first_id: u64) {
        self.state.shared_delegations.remove(&(dir, self.submitter()));
        let delegation = self.new_delegation(location, first_id);
        self.insert_exclusive_delegation(dir, delegation);
    }

    pub(super) fn insert_exclusive_delegation(&mut self, dir: FileKey, delegation: Delegation) {
        let holder = delegation.holder;
        invariant!(
            self.state.delegation_holders(dir).all(|other| other == holder),
            "an exclusive delegation has no other holder"
        );
        self.state.delegations.insert(dir, delegation);
    }

    /// An exclusive delegation of one directory for the submitter.
    pub(super) fn new_delegation(&self, location: &FileLocation, first_id: u64) -> Delegation {
        Delegation {
            holder: self.submitter(),
            location: location.clone(),
            request_sequence: self.submit.sequence,
            first_id,
            shared_since: None,
            scope: DelegationScope::Directory,
        }
    }

    /// Reserves a range of ids, and returns the first.
    fn allocate_delegated_ids(&mut self) -> Result<u64, CommandRefusal> {
        let id_count = self.state.legacy_delegated_ids().unwrap_or(limits::DELEGATED_IDS);
        let last_allocated = self.state.last_allocated_id();
        let last_id = last_allocated + id_count;
        if last_id >= limits::OPEN_ID_END {
            return Err(CommandRefusal::InsufficientResources);
        }
        let counters = &mut self.state.counters;
        counters.open = last_id;
        counters.intent = last_id;
        counters.duty = last_id;
        Ok(last_allocated + 1)
    }
}
