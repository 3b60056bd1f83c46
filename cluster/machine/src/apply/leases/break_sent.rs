//! Records that a break notification was sent to the client: the time for the acknowledgement begins.

use holdfast_proto::types::ClientGuid;

use crate::apply::*;
use crate::command::{LeaseInstance, LeaseName};
use crate::state::{BreakTimer, LeaseId};

impl StateTransition<'_> {
    pub(in crate::apply) fn break_sent(
        &mut self,
        incarnation: NodeIncarnation,
        client_guid: ClientGuid,
        key: LeaseName,
        instance: LeaseInstance,
        epoch: u16,
    ) -> CommandResult {
        if incarnation != self.submitter() {
            return Err(CommandRefusal::InvalidParameter);
        }
        let id = LeaseId { client_guid, key };
        let Some((file, lease)) = self.state.lease_instance(id, instance) else {
            return Ok(Outcome::Done);
        };
        // Nothing is to be done for an older notification, nor if the timer runs already.
        let is_current = lease.pending_notification().is_some_and(|sent| sent.epoch == epoch);
        let is_timer_running = lease.breaking.is_some_and(|breaking| breaking.timer.is_some());
        // If the client has left that node meanwhile, another node must notify it.
        let serves_client = self.state.can_send_break(id, incarnation);
        if !is_current || is_timer_running || !serves_client {
            sometimes!("break_sent_that_nobody_waits_for");
            return Ok(Outcome::Done);
        }
        let timers = self.state.timers();
        let persistent = self.state.file(file).is_some_and(|state| state.is_lease_persistent(id));
        let millis = match persistent {
            true => timers.break_ack_persistent_millis,
            false => timers.break_ack_millis,
        };
        let timer =
            BreakTimer { sent_by: incarnation, deadline: self.state.time.plus_millis(millis) };
        self.update_lease(file, id, |state| {
            let Some(lease) = state.lease_mut(id) else { return };
            *lease.unsent_notification = None;
            if let Some(breaking) = &mut *lease.breaking {
                breaking.timer = Some(timer);
            }
        });
        Ok(Outcome::Done)
    }
}
