//! OPLOCK_BREAK acknowledgement ([MS-SMB2] 3.3.5.22.1). By an illegal one, the client loses its oplock.

use holdfast_proto::types::{LeaseState, OplockLevel};

use crate::apply::*;
use crate::command::OpenRef;
use crate::state::{level_of_state, state_of_level};

impl StateTransition<'_> {
    pub(in crate::apply) fn ack_oplock_break(&mut self, open: OpenRef, level: u8) -> CommandResult {
        self.record_open_used(open)?;
        let open_record = self.owned_open(open, self.submitter())?;
        let id = open_record.lease_id().filter(|id| id.key.is_oplock());
        let id = id.ok_or(CommandRefusal::InvalidDeviceState)?;
        let (file, oplock) = self.state.lease(id).ok_or(CommandRefusal::InvalidDeviceState)?;
        let held = level_of_state(oplock.state);
        let Some(breaking) = *oplock.breaking else {
            if held != OplockLevel::NONE {
                return Err(CommandRefusal::InvalidDeviceState);
            }
            // A level II oplock ends without an acknowledgement. A client that sends one gets this error once.
            self.end_oplock(file, open);
            return Err(CommandRefusal::InvalidOplockProtocol);
        };
        let level = OplockLevel(level);
        let refusal = match level {
            OplockLevel::NONE | OplockLevel::LEVEL_II => None,
            // Accepted, but leaves no oplock, because no break ever leaves this level.
            OplockLevel::EXCLUSIVE if held == OplockLevel::BATCH => None,
            OplockLevel::LEASE => Some(CommandRefusal::InvalidParameter),
            _ => Some(CommandRefusal::InvalidOplockProtocol),
        };
        let kept = match level {
            OplockLevel::LEVEL_II if refusal.is_none() => {
                breaking.target() & state_of_level(level.0)
            }
            _ => LeaseState::NONE,
        };
        self.acknowledge_break(file, id, kept);
        if kept.is_empty() {
            self.end_oplock(file, open);
        } else if let Some(open) = self.file_mut(file).open_mut(open.open) {
            open.oplock = level_of_state(kept).0;
        }
        refusal.map_or(Ok(Outcome::Done), Err)
    }

    /// Removes the oplock of an open. Its client knows that.
    fn end_oplock(&mut self, file: FileKey, open: OpenRef) {
        let id = self.state.open(open.open).and_then(|open_record| open_record.lease_id());
        if let Some(id) = id {
            self.update_lease(file, id, |state| {
                state.remove_lease(id);
            });
        }
        self.update_open(open.open, |open| open.oplock = 0);
    }
}
