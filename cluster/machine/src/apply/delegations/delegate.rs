//! Delegates a directory to the submitting node, or renews its delegation with a new range of ids.

use crate::apply::*;
use crate::command::FileLocation;
use crate::planted::{self, PlantedBug};
use crate::state::{Delegation, limits};

impl StateTransition<'_> {
    /// Refused while another node uses anything in the directory, or watches the tree that it belongs to.
    pub(in crate::apply) fn delegate(
        &mut self,
        dir: FileKey,
        location: &FileLocation,
    ) -> CommandResult {
        Self::check_location(location)?;
        let holder = self.submitter();
        if !self.state.can_delegate(holder, dir, location) {
            return Err(CommandRefusal::InUse);
        }
        let delegation = self.new_delegation(location, None)?;
        self.state.shared_delegations.remove(&(dir, holder));
        self.state.delegations.insert(dir, delegation);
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
        let delegation = self.new_delegation(location, Some(self.index))?;
        self.state.shared_delegations.insert((dir, holder), delegation);
        Ok(Outcome::Done)
    }

    /// A delegation for the submitter, with a new range of ids.
    fn new_delegation(
        &mut self,
        location: &FileLocation,
        shared_since: Option<u64>,
    ) -> Result<Delegation, CommandRefusal> {
        let id_count = match self.state.delegates_by_directory() {
            true => limits::DELEGATED_IDS,
            false => limits::TREE_DELEGATED_IDS,
        };
        let counters = &mut self.state.counters;
        let last_allocated = counters.open.max(counters.intent).max(counters.duty);
        let last_id = last_allocated + id_count;
        if last_id >= limits::OPEN_ID_END {
            return Err(CommandRefusal::InsufficientResources);
        }
        counters.open = last_id;
        counters.intent = last_id;
        counters.duty = last_id;
        let request_sequence = self.submit.sequence;
        let first_id = last_allocated + 1;
        Ok(Delegation {
            holder: self.submitter(),
            location: location.clone(),
            request_sequence,
            first_id,
            shared_since,
        })
    }

    /// Ends the delegations of an incarnation on the volumes where it is fenced. Its delegated state is lost, which is
    /// safe: whatever must survive the node is in the log. Watching clients are notified of unknown changes.
    pub(in crate::apply) fn end_delegations(&mut self, incarnation: NodeIncarnation) {
        if planted::is(PlantedBug::DelegationOutlivesFence) {
            return;
        }
        let ended = self.state.delegations();
        let ended = ended.filter(|(dir, delegation)| {
            delegation.holder == incarnation && self.state.is_fenced_on(incarnation, dir.volume)
        });
        let ended: Vec<(FileKey, FileLocation)> =
            ended.map(|(dir, delegation)| (dir, delegation.location.clone())).collect();
        sometimes!("delegation_ends_with_its_holder", !ended.is_empty());
        for (dir, location) in ended {
            if self.state.shared_delegations.remove(&(dir, incarnation)).is_some() {
                // Files may have been written through the lost opens, whose close would have broken these leases.
                self.break_listing_leases(dir, None);
            } else {
                self.state.delegations.remove(&dir);
                self.state.record_name_change(dir);
            }
            self.report_unknown_changes_beneath(dir, &location);
        }
    }
}
