//! Records whether a node is eligible to hold floating addresses. A node that becomes eligible gets the free ones, and
//! others only if no client is connected through them. A node that is no longer eligible must release those that it
//! has.

use core::net::IpAddr;

use super::RebalanceScope;
use crate::apply::*;
use crate::state::{AddressDestination, FloatingAddress};

impl StateTransition<'_> {
    pub(in crate::apply) fn set_address_eligibility(
        &mut self,
        incarnation: NodeIncarnation,
        eligible: bool,
    ) -> CommandResult {
        if incarnation != self.submitter() {
            return Err(CommandRefusal::InvalidParameter);
        }
        self.state.addresses.set_eligible(incarnation, eligible);
        self.follow_volumes();
        if eligible {
            self.assign_addresses();
            self.rebalance_addresses(RebalanceScope::Unused);
            return Ok(Outcome::Done);
        }
        let stays = |record: &FloatingAddress| {
            record.holder == Some(incarnation) && record.moving_to.is_none()
        };
        let held = self.state.addresses.iter().filter(|(_, record)| stays(record));
        let held: Vec<IpAddr> = held.map(|(address, _)| address).collect();
        for address in held {
            let moving_to = Some(AddressDestination::Anywhere);
            self.update_address(address, |record| record.moving_to = moving_to);
        }
        Ok(Outcome::Done)
    }
}
