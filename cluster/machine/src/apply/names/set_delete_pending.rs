//! FileDispositionInformation ([MS-FSA] 2.1.5.15.3). The handles that other clients cache are broken first.

use holdfast_proto::types::AccessMask;

use crate::apply::*;
use crate::command::{DirectoryVersion, OpenRef};
use crate::outcome::GrantBarrier;

impl StateTransition<'_> {
    pub(in crate::apply) fn set_delete_pending(
        &mut self,
        submit_id: SubmitId,
        open: OpenRef,
        pending: bool,
        empty_at: Option<DirectoryVersion>,
    ) -> CommandDecision {
        let (file, own, location) = match self.owned_open_with_file(open, submitter_of(submit_id)) {
            Ok((_, _, record)) if !record.access.contains(AccessMask::DELETE) => {
                return CommandRefusal::AccessDenied.into();
            }
            Ok((_, _, record)) if record.location.path.is_empty() => {
                return CommandRefusal::CannotDelete.into();
            }
            Ok((file, _, record)) => (file, record.lease_id(), record.location.clone()),
            Err(refusal) => return refusal.into(),
        };
        if let Some(wait_target) = self.state.legacy_wait(|steps| steps.for_deletion_mark(file)) {
            return CommandDecision::Wait(wait_target);
        }
        if let Err(refusal) = self.check_still_empty(open, empty_at) {
            return refusal.into();
        }
        if !pending && self.state.file(file).is_some_and(|state| state.is_replaced_at(&location)) {
            return CommandRefusal::DeletePending.into();
        }
        if pending {
            let concerns = self.opens_by_name(&location);
            if self.break_handles(file, own, &concerns) {
                sometimes!("deletion_waits_for_a_handle_lease");
                return CommandDecision::Wait(WaitTarget::File(file));
            }
        }
        if let Some(lease) = own {
            // The client may then use the lease's key for another file (Lease.FileDeleteOnClose).
            self.update_lease(file, lease, |state| {
                if let Some(lease) = state.lease_mut(lease) {
                    lease.file_delete_on_close = pending;
                }
            });
        }
        let index = self.index;
        let recycle = self.state.open(open.open).and_then(|open| self.recycle_request(file, open));
        let changed = self.state.is_delete_pending_at(file, &location) != pending;
        let state = self.file_mut(file);
        if changed && pending {
            let parent_lease = state.open(open.open).and_then(|open| state.parent_lease(open));
            self.mark_delete_pending(file, &location, parent_lease, recycle);
        } else if changed {
            state.delete_pending = false;
            state.clear_name_delete_pending(&NameKey::of(&location));
            *state.exempt_lease = None;
        }
        let state = self.file_mut(file);
        // Only the pending deletion limits other opens, so that their nodes must know of it.
        let barrier = match pending {
            true => state.barrier(file, open, index),
            false => GrantBarrier { file, index, nodes: Vec::new() },
        };
        self.mark_dirty(file);
        if pending && changed {
            self.report_delete_pending(file);
        }
        CommandDecision::Now(Outcome::DeletePendingSet { barrier, changed })
    }
}
