//! Breaks directory leases when the directory's listing changes ([MS-FSA] 2.1.4.12, PARENT_OBJECT).
//!
//! The entry about a change is applied after the storage has the change and before the request is answered. A listing
//! that was read before the change belongs to a lease that was granted before this entry, and that lease breaks here.
//! Therefore a directory lease needs no barrier when it is granted.

use crate::apply::*;
use crate::command::OpenTerms;
use crate::planted::{self, PlantedBug};
use crate::state::{Contention, LeaseId};

/// The lease of the directory that a CREATE's client names as its own.
pub(in crate::apply) fn directory_lease(terms: &OpenTerms) -> Option<LeaseId> {
    let key = terms.lease?.parent_key?.into();
    Some(LeaseId { client_guid: terms.client_guid, key })
}

impl Transition<'_> {
    /// Breaks all leases on `dir` for a change that no client has made.
    pub(in crate::apply) fn break_directory_leases(&mut self, dir: FileKey) -> Verdict {
        self.listing_changed(dir, None);
        Ok(Outcome::Done)
    }

    /// Breaks the leases on `dir` after its entries have changed, or may have. The lease `known_to` stays, because its
    /// client made the change.
    pub(in crate::apply) fn listing_changed(&mut self, dir: FileKey, known_to: Option<LeaseId>) {
        if planted::is(PlantedBug::ListingChangesBreakNothing) {
            return;
        }
        if self.trace.is_some() {
            self.foresee_listing_change(dir, known_to);
        } else if let Some(met) = self.listing_contention(dir, known_to) {
            self.meet(dir, met);
        }
    }

    /// Traces that a change in `dir` breaks a lease, if a node decides alone. Only the log can break it.
    pub(in crate::apply) fn foresee_listing_change(
        &mut self,
        dir: FileKey,
        known_to: Option<LeaseId>,
    ) {
        let breaks = self.trace.is_some()
            && self
                .listing_contention(dir, known_to)
                .is_some_and(|met| met != Contention::default())
            && !planted::is(PlantedBug::ListingChangedAlone);
        if let (true, Some(trace)) = (breaks, &mut self.trace) {
            trace.stale_listings.insert(dir);
        }
    }

    fn listing_contention(&self, dir: FileKey, known_to: Option<LeaseId>) -> Option<Contention> {
        let reachable = |lease| self.state.is_reachable(lease);
        let state = self.state.file(dir).filter(|state| state.is_directory())?;
        Some(state.contend_io(known_to, &reachable))
    }
}
