//! Breaks directory leases when the directory's listing changes ([MS-FSA] 2.1.4.12, PARENT_OBJECT).
//!
//! The entry about a change is applied after the storage has the change and before the request is answered. A listing
//! that was read before the change belongs to a lease that was granted before this entry, and that lease breaks here.
//! Therefore a directory lease needs no barrier when it is granted.

use crate::apply::*;
use crate::command::OpenTerms;
use crate::state::{ConflictResolution, LeaseId};

/// The lease of the directory that a CREATE's client names as its own.
pub(in crate::apply) fn parent_lease(terms: &OpenTerms) -> Option<LeaseId> {
    let key = terms.lease?.parent_key?.into();
    Some(LeaseId { client_guid: terms.client_guid, key })
}

impl StateTransition<'_> {
    /// Breaks all leases on `dir` for a change that no client has made.
    pub(in crate::apply) fn break_directory_leases(&mut self, dir: FileKey) -> CommandResult {
        self.break_listing_leases(dir, None);
        Ok(Outcome::Done)
    }

    /// Breaks the leases on `dir` after its entries have changed, or may have. The lease `exempt_lease` stays, because
    /// its client made the change.
    pub(in crate::apply) fn break_listing_leases(
        &mut self,
        dir: FileKey,
        exempt_lease: Option<LeaseId>,
    ) {
        if self.write_set.is_some() {
            self.track_listing_change(dir, exempt_lease);
        } else if let Some(resolution) = self.resolve_listing_conflicts(dir, exempt_lease) {
            self.apply_resolution(dir, resolution);
        }
    }

    /// In a delegated step: adds `dir` to the write set if a change in it breaks a lease. Only the log can break that
    /// lease.
    pub(in crate::apply) fn track_listing_change(
        &mut self,
        dir: FileKey,
        exempt_lease: Option<LeaseId>,
    ) {
        if let Some(write_set) = &mut self.write_set {
            write_set.changes_listing = true;
        }
        let breaks = self.write_set.is_some()
            && self
                .resolve_listing_conflicts(dir, exempt_lease)
                .is_some_and(|resolution| resolution != ConflictResolution::default());
        if breaks && let Some(write_set) = &mut self.write_set {
            write_set.stale_listings.insert(dir);
        }
    }

    fn resolve_listing_conflicts(
        &self,
        dir: FileKey,
        exempt_lease: Option<LeaseId>,
    ) -> Option<ConflictResolution> {
        let reachable = |lease| self.state.is_lease_reachable(lease);
        let state = self.state.file(dir).filter(|state| state.is_directory())?;
        Some(state.resolve_io_conflicts(exempt_lease, &reachable))
    }
}
