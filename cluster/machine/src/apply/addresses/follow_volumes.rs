//! Keeps each address that follows a moving volume on the node that serves the volume.

use core::net::IpAddr;

use holdfast_proto::types::VolumeId;

use crate::apply::*;
use crate::state::{AddressDestination, FloatingAddress};

impl StateTransition<'_> {
    pub(super) fn follow_volumes(&mut self) {
        let is_settled =
            |record: &FloatingAddress| record.moving_to.is_none() && record.assignable_at.is_none();
        let settled = self.state.addresses.iter().filter(|(_, record)| is_settled(record));
        let followers: Vec<(IpAddr, VolumeId)> = settled
            .filter_map(|(address, record)| Some((address, self.state.followed_volume(record)?)))
            .collect();
        for (address, volume) in followers {
            let wanted = self.state.holder_for_volume(volume);
            match self.state.address_holder(address) {
                holder if holder == wanted => {}
                None => self.update_address(address, |record| record.holder = wanted),
                // A holder that has just ended loses its addresses later in this entry.
                Some(holder) if !self.state.is_active(holder) => {}
                Some(holder) => {
                    // The old holder may have exited when the volume is served again, so the next one notifies the clients.
                    let clients = self.state.connections_through(address, holder).collect();
                    self.record_stale_connections(address, clients);
                    let moving_to = Some(AddressDestination::Anywhere);
                    self.update_address(address, |record| record.moving_to = moving_to);
                }
            }
        }
    }
}
