//! FileDispositionInformation ([MS-FSA] 2.1.5.15.3). The handles that other clients cache are broken first.

use holdfast_proto::types::AccessMask;

use crate::apply::*;
use crate::command::OpenRef;
use crate::outcome::Barrier;
use crate::state::Open;

impl Transition<'_> {
    pub(in crate::apply) fn set_delete_pending(
        &mut self,
        who: SubmitId,
        open: OpenRef,
        pending: bool,
    ) -> Decided {
        let (own, place) = match self.own_open(open, life_of(who)) {
            Ok(found) if !found.access.contains(AccessMask::DELETE) => {
                return Refusal::AccessDenied.into();
            }
            Ok(found) if found.place.path.is_empty() => return Refusal::CannotDelete.into(),
            Ok(found) => (found.lease_id(), found.place.clone()),
            Err(refusal) => return refusal.into(),
        };
        let Some(file) = self.state.file_of(open.open) else {
            return Refusal::StaleOpen.into();
        };
        if !pending && self.state.file(file).is_some_and(|state| state.is_nameless_at(&place)) {
            return Refusal::DeletePending.into();
        }
        if pending {
            let reachable = |lease| self.state.is_reachable(lease);
            let name = NameKey::of(&place);
            let by_name = self.goes_by_name();
            let concerns = |open: &Open| !by_name || open.is_by(&name);
            let state = self.state.file(file);
            let met = state.map(|state| state.contend_name(own, &concerns, &reachable));
            if self.meet(file, met.unwrap_or_default()).waits {
                sometimes!("deletion_waits_for_a_handle_lease");
                return Decided::Wait(WaitOn::File(file));
            }
        }
        if let Some(lease) = own {
            // The client may then use the lease's key for another file (Lease.FileDeleteOnClose).
            self.change_lease(file, lease, |state| {
                if let Some(lease) = state.lease_mut(lease) {
                    lease.file_delete_on_close = pending;
                }
            });
        }
        let index = self.index;
        let changed = self.state.is_deleted_at(file, &place) != pending;
        let state = self.file_mut(file);
        if changed && pending {
            let asked_by = state.open(open.open).and_then(|open| state.directory_lease(open));
            self.mark_deleted(file, &place, asked_by);
        } else if changed {
            state.delete_pending = false;
            state.set_deleted(NameKey::of(&place), false);
            state.known_to = None;
        }
        let state = self.file_mut(file);
        // Only the pending deletion limits other opens, so that their nodes must know of it.
        let barrier = match pending {
            true => state.barrier(file, open, index),
            false => Barrier { file, index, nodes: Vec::new() },
        };
        self.touch(file);
        if pending && changed {
            self.tell_doomed(file);
        }
        Decided::Now(Outcome::DeletePendingSet { barrier, changed })
    }
}
