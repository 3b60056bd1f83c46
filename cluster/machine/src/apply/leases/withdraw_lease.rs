//! Withdraws lease bits whose grant barrier could not be passed. They were never reported to the client, unless by the
//! response to another open of the lease. In that case the lease breaks.

use holdfast_proto::types::{ClientGuid, LeaseState};

use crate::apply::*;
use crate::command::{LeaseInstance, LeaseName, OpenDurability};
use crate::legacy::LegacyRule;
use crate::state::LeaseId;

impl StateTransition<'_> {
    pub(in crate::apply) fn withdraw_lease(
        &mut self,
        client_guid: ClientGuid,
        key: LeaseName,
        instance: LeaseInstance,
        bits: LeaseState,
    ) -> CommandResult {
        let id = LeaseId { client_guid, key };
        let Some((file, _)) = self.state.lease_instance(id, instance) else {
            return Ok(Outcome::Done);
        };
        sometimes!("lease_taken_back_that_was_not_known_everywhere");
        let served = self.state.file(file).is_some_and(|state| {
            state.lease_opens(id).any(|open| {
                open.bound_to().is_some_and(|(incarnation, _)| incarnation == self.submitter())
            })
        });
        if !served {
            return Err(CommandRefusal::StaleOpen);
        }
        let shared = self.state.file(file).is_some_and(|state| state.lease_opens(id).count() > 1);
        if shared {
            // The response to another open may have reported the bits to the client, so that a break is needed.
            self.begin_break(file, id, LeaseState::NONE);
            self.mark_dirty(file);
            return Ok(Outcome::Done);
        }
        if bits.contains(LeaseState::HANDLE)
            && !self.state.has_legacy_rule(LegacyRule::DurabilityAfterWithdrawal)
        {
            self.end_durability(file, id);
        }
        self.update_lease(file, id, |state| state.withdraw_lease(id, bits));
        // The notification of a running break may have left the client more than remains now.
        let has_unsent_notification =
            self.state.lease(id).is_some_and(|(_, lease)| lease.unsent_notification.is_some());
        if has_unsent_notification {
            self.send_break_notification(id);
        }
        self.mark_dirty(file);
        Ok(Outcome::Done)
    }

    /// [MS-SMB2] 3.3.5.9.10: only an open that is granted HANDLE caching is durable.
    fn end_durability(&mut self, file: FileKey, lease: LeaseId) {
        let mut opens =
            self.state.file(file).into_iter().flat_map(|state| state.lease_opens(lease));
        let durable = opens
            .find(|open| matches!(open.durability, OpenDurability::Durable { .. }))
            .map(|open| open.id);
        drop(opens);
        if let Some(open) = durable {
            self.update_open(open, |open| open.durability = OpenDurability::None);
        }
    }
}
