//! Begins a CREATE that creates or overwrites a file: reserves the name and decides share modes and leases, before the
//! storage is touched.

use std::sync::Arc;

use crate::apply::leases::directory_leases::directory_lease;
use crate::apply::*;
use holdfast_proto::types::CreateDisposition;

use crate::command::{IntentId, OpenTerms, Place};
use crate::planted::{self, PlantedBug};
use crate::state::{Intent, LeaseId, limits};

impl Transition<'_> {
    pub(in crate::apply) fn begin_create(
        &mut self,
        who: SubmitId,
        terms: &OpenTerms,
        place: &Place,
        target: Option<FileKey>,
        directory: bool,
    ) -> Decided {
        if let Some(decided) = self.before_open(who, terms, place, target) {
            return decided;
        }
        // A replay of the CREATE that made the file was answered above, unless it is forgotten.
        if target.is_some() && terms.disposition == CreateDisposition::CREATE {
            return Refusal::ObjectNameCollision.into();
        }
        let is_going = match place.is_stream() {
            true => self.state.is_deleted_at(place.parent, &place.of_parent()),
            false => self.state.delete_pending(place.parent),
        };
        if is_going {
            return Refusal::DeletePending.into();
        }
        if self.state.intents.len() >= limits::INTENTS {
            return Refusal::InsufficientResources.into();
        }
        if let Some(decided) = self.contend_streams(terms, place, target) {
            return decided;
        }
        let mut broken = Vec::new();
        if let Some(file) = target {
            if let Some(decided) = self.contend(terms, place, file, true) {
                return decided;
            }
            let own = terms
                .lease
                .map(|lease| LeaseId { client_guid: terms.client_guid, key: lease.key.into() });
            broken = self.state.untold(file, own);
        }
        self.foresee_listing_change(place.listed_in(), directory_lease(terms));
        self.state.counters.intent += 1;
        let id = IntentId(self.state.counters.intent);
        let intent = Intent {
            owner: life_of(who),
            orphaned: false,
            terms: terms.clone(),
            place: place.clone(),
            target,
            directory,
            waiters: OrdSet::new(),
        };
        if let Some(file) = target {
            self.file_mut(file).overwriting = Some(id);
        }
        self.state.indexes.link_intent(id, &intent);
        self.state.intents.insert(id, Arc::new(intent));
        if planted::is(PlantedBug::ListingBrokenAtBegin) {
            self.listing_changed(place.listed_in(), None);
        }
        Decided::Now(Outcome::Intent { intent: id, index: self.index, broken })
    }
}
