//! Removes a floating address. Its holder releases it first. Otherwise the address could be added again meanwhile, and
//! be on two nodes.

use core::net::IpAddr;

use crate::apply::*;
use crate::state::AddressDestination;

impl StateTransition<'_> {
    pub(in crate::apply) fn remove_address(&mut self, address: IpAddr) -> CommandResult {
        let record = self.state.addresses.get(address).ok_or(CommandRefusal::NotFound)?;
        if record.assignable_at.is_some() {
            return Err(CommandRefusal::InUse);
        }
        if record.holder.is_none() {
            self.drop_address(address);
        } else {
            let moving_to = Some(AddressDestination::Nowhere);
            self.update_address(address, |record| record.moving_to = moving_to);
        }
        Ok(Outcome::Done)
    }
}
