//! The floating addresses of a fenced holder before version 24.

use core::net::IpAddr;

use super::LegacyRule;
use crate::apply::StateTransition;
use crate::command::FenceProof;
use crate::state::{AddressDestination, FloatingAddress};

/// How long after a suspicion a host may still answer for an address, if the end of the process was not observed. A suspected
/// incarnation gets no node lease. The holder renews an address on the interface only as its lease is renewed, for 2 s each time.
/// After that, the kernel removes the address within 1.25 s.
const ADDRESS_EXPIRY_MILLIS: u64 = 4_000;

impl StateTransition<'_> {
    /// Leaves the address without a holder until the fenced host has certainly removed it. False if it can move now. `proof` is
    /// none if the holder has left gracefully.
    pub(crate) fn legacy_await_expiry(
        &mut self,
        address: IpAddr,
        proof: Option<&FenceProof>,
    ) -> bool {
        let may_be_running = proof.is_some_and(|proof| !proof.proves_process_exit());
        if !may_be_running || !self.state.has_legacy_rule(LegacyRule::AddressAwaitsExpiry) {
            return false;
        }
        let now = self.state.time;
        let record = self.state.addresses.get(address).cloned().unwrap_or_default();
        let assignable_at =
            record.holder_suspected_at.unwrap_or(now).plus_millis(ADDRESS_EXPIRY_MILLIS);
        // An address that is being removed waits, too, because it could be added again.
        let removal = record.moving_to.filter(|to| *to == AddressDestination::Nowhere);
        let is_removed_now =
            removal.is_some() && self.state.has_legacy_rule(LegacyRule::ImmediateAddressRemoval);
        // Without its node lease the old holder answers no request, and no other node could serve the volume's clients.
        let follows_volume = self.state.followed_volume(&record).is_some();
        if assignable_at <= now || is_removed_now || follows_volume {
            return false;
        }
        self.update_address(address, |record| {
            *record = FloatingAddress {
                volume: record.volume,
                assignable_at: Some(assignable_at),
                moving_to: removal,
                stale_connections: std::mem::take(&mut record.stale_connections),
                ..FloatingAddress::default()
            };
        });
        true
    }
}
