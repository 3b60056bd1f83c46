//! Moves a floating address to the node that an administrator names. Its holder releases it first.

use core::net::IpAddr;

use holdfast_proto::types::NodeId;

use crate::apply::*;
use crate::state::AddressDestination;

impl StateTransition<'_> {
    pub(in crate::apply) fn move_address(&mut self, address: IpAddr, to: NodeId) -> CommandResult {
        let record = self.state.addresses.get(address).ok_or(CommandRefusal::NotFound)?;
        if record.moving_to == Some(AddressDestination::Nowhere) {
            return Err(CommandRefusal::NotFound);
        }
        let is_eligible = self.state.live_eligible_holders().any(|holder| holder.node == to);
        if !is_eligible || self.state.followed_volume(record).is_some() {
            return Err(CommandRefusal::InvalidParameter);
        }
        let holder = record.holder.ok_or(CommandRefusal::InUse)?;
        let moving_to = (holder.node != to).then_some(AddressDestination::Node(to));
        self.update_address(address, |record| record.moving_to = moving_to);
        Ok(Outcome::Done)
    }
}
