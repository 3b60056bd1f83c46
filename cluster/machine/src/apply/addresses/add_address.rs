//! Adds a floating address.

use core::net::IpAddr;

use crate::apply::*;
use crate::state::{FloatingAddress, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn add_address(&mut self, address: IpAddr) -> CommandResult {
        let is_usable =
            !(address.is_unspecified() || address.is_multicast() || address.is_loopback());
        if !is_usable || address != address.to_canonical() {
            return Err(CommandRefusal::InvalidParameter);
        }
        if self.state.addresses.get(address).is_some() {
            return Err(CommandRefusal::Exists);
        }
        if self.state.addresses.len() >= limits::ADDRESSES {
            return Err(CommandRefusal::InsufficientResources);
        }
        self.state.addresses.insert(address, FloatingAddress::default());
        self.assign_addresses();
        Ok(Outcome::Done)
    }
}
