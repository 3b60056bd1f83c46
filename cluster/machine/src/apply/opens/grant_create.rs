//! Grants the open of an intent whose storage step is done.

use holdfast_proto::types::{CreateAction, OpenId};

use super::new_open::NewOpen;
use super::open_end::Survivors;
use crate::apply::leases::directory_leases::directory_lease;
use crate::apply::names::name_reservations::Denotes;
use crate::apply::*;
use crate::command::{IntentId, Place};
use crate::planted::{self, PlantedBug};
use crate::state::{Intent, ShareMode};

impl Transition<'_> {
    pub(in crate::apply) fn grant_create(
        &mut self,
        id: IntentId,
        file: FileKey,
        action: CreateAction,
        place: &Place,
    ) -> Verdict {
        let intent = self.own_intent(id)?.clone();
        Self::check_place(place)?;
        if NameKey::of(place) != NameKey::of(&intent.place) {
            return Err(Refusal::InvalidParameter);
        }
        let named = intent.place.clone();
        let directory = intent.directory;
        self.tell_created(&named, directory, action);
        let mode = ShareMode { access: intent.terms.access, share: intent.terms.share_access };
        let taken = Some(file) != intent.target
            && self.state.file(file).is_some_and(|state| state.share_modes_conflict(mode));
        let served = self.state.served(intent.terms.session).is_some();
        self.end_intent(id, Denotes::Now(Some(file)));
        let known_to = directory_lease(&intent.terms).filter(|_| served && !taken);
        if !planted::is(PlantedBug::ListingBrokenAtBegin) {
            self.listing_changed(place.listed_in(), known_to);
        }
        // No node opens a file by a name that is reserved, but the file may have another name.
        if taken {
            return Err(Refusal::SharingViolation);
        }
        // The session may have ended meanwhile, or have been on the intent's first owner.
        let open = self.make_open(NewOpen {
            terms: &intent.terms,
            file,
            place: place.clone(),
            directory: intent.directory,
            action,
        });
        self.touch(file);
        if served {
            return Ok(Outcome::Granted(Box::new(self.grant(open, false))));
        }
        sometimes!("created_for_a_client_that_left");
        Ok(self.leave_behind(open))
    }

    /// Called for an open without a session: it waits for its client, or is closed. The deletions that follow are sent
    /// out as effects, because no client waits for them.
    pub(in crate::apply) fn leave_behind(&mut self, open: OpenId) -> Outcome {
        let (detached, duties) = self.detach_or_close(vec![open], Survivors::Reclaimable);
        for duty in duties {
            self.hand_over(duty);
        }
        if detached.is_empty() { Outcome::Closed { duty: None } } else { Outcome::Done }
    }

    /// The intent, if the submitter owns it.
    pub(in crate::apply) fn own_intent(&self, id: IntentId) -> Result<&Intent, Refusal> {
        self.state
            .intent(id)
            .filter(|intent| intent.owner == self.submitter())
            .ok_or(Refusal::StaleOpen)
    }
}
