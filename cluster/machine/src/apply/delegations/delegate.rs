//! Delegates a directory to the node that asks for it, or gives it further ids.

use crate::apply::*;
use crate::command::Place;
use crate::planted::{self, PlantedBug};
use crate::state::{Delegation, limits};

impl Transition<'_> {
    /// Refused while another node uses anything in the directory, or watches the tree that it belongs to.
    pub(in crate::apply) fn delegate(&mut self, dir: FileKey, place: &Place) -> Verdict {
        Self::check_place(place)?;
        let holder = self.submitter();
        if !self.state.can_delegate(holder, dir, place) {
            return Err(Refusal::InUse);
        }
        let ids = match self.state.delegates_by_directory() {
            true => limits::DELEGATED_IDS,
            false => limits::TREE_DELEGATED_IDS,
        };
        let counters = &mut self.state.counters;
        let given_out = counters.open.max(counters.intent).max(counters.duty);
        let last = given_out + ids;
        if last >= limits::OPEN_ID_END {
            return Err(Refusal::InsufficientResources);
        }
        counters.open = last;
        counters.intent = last;
        counters.duty = last;
        let since = self.submit.sequence;
        let first_id = given_out + 1;
        let delegation = Delegation { holder, place: place.clone(), since, first_id };
        self.state.delegations.insert(dir, delegation);
        Ok(Outcome::Done)
    }

    /// Ends the delegations of a life that is cut off from their volumes. What it had decided in them ends with
    /// it: nobody was promised that it survives.
    pub(in crate::apply) fn end_delegations(&mut self, life: NodeLife) {
        if planted::is(PlantedBug::DelegationOutlivesFence) {
            return;
        }
        let ended = self.state.delegations();
        let ended = ended.filter(|(dir, delegation)| {
            delegation.holder == life && self.state.is_cut_off(life, dir.volume)
        });
        let ended: Vec<(FileKey, Place)> =
            ended.map(|(dir, delegation)| (dir, delegation.place.clone())).collect();
        sometimes!("delegation_ends_with_its_holder", !ended.is_empty());
        for (dir, place) in ended {
            self.state.delegations.remove(&dir);
            self.tell_unknown_beneath(dir, &place);
        }
    }
}
