//! Adds a floating address, or changes the volume that it follows.

use core::net::IpAddr;

use holdfast_proto::types::VolumeId;

use crate::apply::*;
use crate::state::{FloatingAddress, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn add_address(
        &mut self,
        address: IpAddr,
        volume: Option<VolumeId>,
    ) -> CommandResult {
        let is_usable =
            !(address.is_unspecified() || address.is_multicast() || address.is_loopback());
        if !is_usable || address != address.to_canonical() {
            return Err(CommandRefusal::InvalidParameter);
        }
        match self.state.addresses.get(address) {
            Some(record) if record.volume == volume => return Err(CommandRefusal::Exists),
            Some(_) => {
                self.update_address(address, |record| record.volume = volume);
                self.assign_addresses();
                return Ok(Outcome::Done);
            }
            None => {}
        }
        if self.state.addresses.len() >= limits::ADDRESSES {
            return Err(CommandRefusal::InsufficientResources);
        }
        self.state
            .addresses
            .insert(address, FloatingAddress { volume, ..FloatingAddress::default() });
        self.assign_addresses();
        Ok(Outcome::Done)
    }
}
