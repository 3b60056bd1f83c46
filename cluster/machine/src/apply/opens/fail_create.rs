//! Ends an intent whose storage step did not happen, or about which nothing is known, and frees its name.

use crate::apply::names::name_reservations::Denotes;
use crate::apply::*;
use crate::command::IntentId;

impl Transition<'_> {
    pub(in crate::apply) fn fail_create(&mut self, id: IntentId, untouched: bool) -> Verdict {
        let place = self.own_intent(id)?.place.clone();
        // The step may have been carried out in part: a file was truncated, or a lost node had created one and told no
        // client.
        if !untouched {
            self.tell_unknown(&place);
        }
        self.end_intent(id, Denotes::Unchanged);
        self.listing_changed(place.listed_in(), None);
        Ok(Outcome::Done)
    }
}
