//! FSCTL_LMR_REQUEST_RESILIENCY ([MS-SMB2] 3.3.5.15.9): the open outlives its connection, whatever its
//! client may cache.

use crate::apply::*;
use crate::command::{OpenDurability, OpenRef};

impl StateTransition<'_> {
    pub(in crate::apply) fn make_resilient(
        &mut self,
        open: OpenRef,
        timeout_millis: u64,
    ) -> CommandResult {
        let open_record = self.owned_open(open, self.submitter())?;
        if timeout_millis == 0 {
            return Err(CommandRefusal::InvalidParameter);
        }
        let durability = match open_record.durability {
            // A persistent open survives more already. By the specification's letter, it would not be persistent any
            // more.
            OpenDurability::Persistent { timeout_millis: before } => {
                OpenDurability::Persistent { timeout_millis: before.max(timeout_millis) }
            }
            OpenDurability::None
            | OpenDurability::Durable { .. }
            | OpenDurability::Resilient { .. } => OpenDurability::Resilient { timeout_millis },
        };
        self.update_open(open.open, |open| open.durability = durability);
        Ok(Outcome::Done)
    }
}
