//! Records that the holder has removed an address from its interface, as it was required to.

use core::net::IpAddr;

use crate::apply::*;

impl StateTransition<'_> {
    pub(in crate::apply) fn release_address(
        &mut self,
        incarnation: NodeIncarnation,
        address: IpAddr,
    ) -> CommandResult {
        let record = self.state.addresses.get(address).ok_or(CommandRefusal::NotFound)?;
        let is_moving = record.holder == Some(incarnation) && record.moving_to.is_some();
        if incarnation != self.submitter() || !is_moving {
            return Err(CommandRefusal::InvalidParameter);
        }
        let clients = self.state.connections_through(address, incarnation).collect();
        self.record_connections_left_behind(address, clients);
        self.reassign_address(address);
        Ok(Outcome::Done)
    }
}
