//! Begins a CREATE that creates or overwrites a file: reserves the name and decides share modes and leases, before the
//! storage is touched.

use std::sync::Arc;

use holdfast_proto::types::CreateDisposition;

use super::new_open::ContentChange;
use crate::apply::leases::directory_leases::parent_lease;
use crate::apply::*;
use crate::command::{FileLocation, IntentId, OpenTerms};
use crate::state::{Intent, LeaseId, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn begin_create(
        &mut self,
        submit_id: SubmitId,
        terms: &OpenTerms,
        location: &FileLocation,
        target: Option<FileKey>,
        directory: bool,
    ) -> CommandDecision {
        if let Some(decision) = self.check_open_preconditions(submit_id, terms, location, target) {
            return decision;
        }
        // A replay of the CREATE that made the file was answered above, unless it is forgotten.
        if target.is_some() && terms.disposition == CreateDisposition::CREATE {
            return CommandRefusal::ObjectNameCollision.into();
        }
        let is_parent_delete_pending = match location.is_stream() {
            true => self.state.is_delete_pending_at(location.parent, &location.parent_location()),
            false => self.state.delete_pending(location.parent),
        };
        if is_parent_delete_pending {
            return CommandRefusal::DeletePending.into();
        }
        if self.state.intents.len() >= limits::INTENTS {
            return CommandRefusal::InsufficientResources.into();
        }
        if let Some(decision) = self.resolve_stream_conflicts(terms, location, target) {
            return decision;
        }
        let mut broken = Vec::new();
        if let Some(file) = target {
            if let Some(decision) =
                self.resolve_open_conflicts(terms, location, file, ContentChange::Overwrite)
            {
                return decision;
            }
            let own = terms
                .lease
                .map(|lease| LeaseId { client_guid: terms.client_guid, key: lease.key.into() });
            broken = self.state.pending_read_breaks(file, own);
        } else {
            self.record_new_name(location);
        }
        self.track_listing_change(location.listing_directory(), parent_lease(terms));
        self.state.counters.intent += 1;
        let id = IntentId(self.state.counters.intent);
        let intent = Intent {
            owner: submitter_of(submit_id),
            orphaned: false,
            terms: terms.clone(),
            location: location.clone(),
            target,
            directory,
            staged: None,
            waiters: OrdSet::new(),
        };
        if let Some(file) = target {
            let other = self.file_mut(file).overwriting.replace(id);
            invariant!(other.is_none(), "one create at a time overwrites a file");
        }
        invariant!(
            self.state.reservation(&NameKey::of(location)).is_none(),
            "a create begins only at a free name"
        );
        self.state.indexes.link_intent(id, &intent);
        self.state.intents.insert(id, Arc::new(intent));
        CommandDecision::Now(Outcome::Intent { intent: id, index: self.index, broken })
    }
}
