//! Records that the holder of an address has reset the connections that clients had to an earlier holder.

use core::net::IpAddr;

use crate::apply::*;

impl StateTransition<'_> {
    pub(in crate::apply) fn connections_reset(
        &mut self,
        incarnation: NodeIncarnation,
        address: IpAddr,
    ) -> CommandResult {
        let record = self.state.addresses.get(address).ok_or(CommandRefusal::NotFound)?;
        if incarnation != self.submitter() || record.holder != Some(incarnation) {
            return Err(CommandRefusal::InvalidParameter);
        }
        self.update_address(address, |record| record.stale_connections.clear());
        Ok(Outcome::Done)
    }
}
