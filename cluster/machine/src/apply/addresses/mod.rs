//! The assignment of floating addresses, which commands about nodes and addresses share.
//!
//! An address without a holder goes to the live eligible node that has the fewest. An active holder keeps its address
//! until it reports that it has released it. A holder that is fenced loses it at once: its host may still have
//! the address, but without a node lease it answers no request.

pub mod add_address;
pub mod connections_reset;
mod follow_volumes;
pub mod move_address;
pub mod release_address;
pub mod remove_address;
pub mod set_address_eligibility;
pub mod spread_addresses;

use core::net::IpAddr;

use super::*;
use crate::command::{ClientPath, FenceProof};
use crate::legacy::LegacyRule;

use crate::state::{AddressDestination, FloatingAddress, limits};

/// Which addresses may move when the load is balanced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum RebalanceScope {
    All,
    /// Only addresses through which no client is logged on.
    Unused,
}

impl StateTransition<'_> {
    /// Changes or creates the record of an address.
    pub(crate) fn update_address(
        &mut self,
        address: IpAddr,
        change: impl FnOnce(&mut FloatingAddress),
    ) {
        let before = self.state.addresses.get(address);
        let mut record = before.cloned().unwrap_or_default();
        self.state.indexes.unlink_address(address, &record);
        change(&mut record);
        self.state.indexes.link_address(address, &record);
        self.state.addresses.insert(address, record);
    }

    pub(in crate::apply) fn drop_address(&mut self, address: IpAddr) {
        if let Some(record) = self.state.addresses.remove(address) {
            self.state.indexes.unlink_address(address, &record);
        }
    }

    /// Assigns each free address to the live eligible node that has the fewest. An address that a failed node may still
    /// have is not free.
    pub(in crate::apply) fn assign_addresses(&mut self) {
        self.follow_volumes();
        let is_free = |record: &FloatingAddress| {
            record.holder.is_none()
                && record.assignable_at.is_none()
                && self.state.followed_volume(record).is_none()
        };
        let free = self.state.addresses.iter().filter(|(_, record)| is_free(record));
        let free: Vec<IpAddr> = free.map(|(address, _)| address).collect();
        for address in free {
            let Some(incarnation) = self.least_loaded_holder() else { return };
            self.update_address(address, |record| record.holder = Some(incarnation));
        }
    }

    fn least_loaded_holder(&self) -> Option<NodeIncarnation> {
        self.state.live_eligible_holders().min_by_key(|incarnation| {
            (self.state.addresses.assigned_count(*incarnation), *incarnation)
        })
    }

    /// Requires nodes to release addresses while they have at least two more than another node.
    pub(in crate::apply) fn rebalance_addresses(&mut self, scope: RebalanceScope) {
        loop {
            let Some(to) = self.least_loaded_holder() else { return };
            let fewest = self.state.addresses.assigned_count(to);
            let movable = self.state.addresses.iter().filter_map(|(address, record)| {
                let may_move =
                    record.moving_to.is_none() && self.state.followed_volume(record).is_none();
                let holder = record.holder.filter(|_| may_move)?;
                let load = self.state.addresses.assigned_count(holder);
                let used = || self.state.connections_through(address, holder).next().is_some();
                let should_move = load > fewest + 1 && !(scope == RebalanceScope::Unused && used());
                should_move.then_some((load, address))
            });
            // The first address of the node that has the most.
            let Some((_, address)) = movable.min_by_key(|(load, at)| (usize::MAX - *load, *at))
            else {
                return;
            };
            let moving_to = Some(AddressDestination::Node(to.node));
            self.update_address(address, |record| record.moving_to = moving_to);
        }
    }

    /// Called when the holder has released an address: assigns or removes it.
    pub(in crate::apply) fn reassign_address(&mut self, address: IpAddr) {
        let Some(record) = self.state.addresses.get(address) else { return };
        let next = match record.moving_to {
            Some(AddressDestination::Nowhere) => return self.drop_address(address),
            Some(AddressDestination::Node(node)) => {
                self.state.live_eligible_holders().find(|incarnation| incarnation.node == node)
            }
            Some(AddressDestination::Anywhere) | None => None,
        };
        self.update_address(address, |record| {
            record.holder = next;
            record.moving_to = None;
            record.holder_suspected_at = None;
        });
        self.assign_addresses();
    }

    /// Records that the holder of addresses is suspected since now.
    pub(in crate::apply) fn record_holder_suspected(&mut self, incarnation: NodeIncarnation) {
        let now = self.state.time;
        for address in self.addresses_held_by(incarnation) {
            self.update_address(address, |record| {
                record.holder_suspected_at.get_or_insert(now);
            });
        }
    }

    /// Ends the suspicion of addresses: their holder responds again.
    pub(in crate::apply) fn clear_holder_suspected(&mut self, incarnation: NodeIncarnation) {
        for address in self.addresses_held_by(incarnation) {
            self.update_address(address, |record| record.holder_suspected_at = None);
        }
        self.assign_addresses();
    }

    /// Revokes the addresses of an incarnation that has ended or is partially fenced, and records its client
    /// connections for the next holders.
    pub(in crate::apply) fn revoke_addresses(
        &mut self,
        incarnation: NodeIncarnation,
        proof: Option<&FenceProof>,
    ) {
        self.state.addresses.set_eligible(incarnation, false);
        let held = self.addresses_held_by(incarnation);
        let mut clients: BTreeMap<IpAddr, Vec<ClientPath>> = BTreeMap::new();
        if !held.is_empty() {
            let sessions = self.state.node_sessions(incarnation);
            for path in sessions.filter_map(|id| self.state.session(id)?.path) {
                clients.entry(path.address).or_default().push(path);
            }
        }
        for address in held {
            let clients = clients.remove(&address).unwrap_or_default();
            self.record_stale_connections(address, clients);
            if !self.legacy_await_expiry(address, proof) {
                self.reassign_address(address);
            }
        }
        self.assign_addresses();
    }

    /// Has the next holder reset those of these connections whose address is leaving the submitter. The submitter closes them
    /// only after it has removed the address, so their clients do not notice.
    pub(in crate::apply) fn record_connections_left_behind(
        &mut self,
        address: IpAddr,
        clients: Vec<ClientPath>,
    ) {
        let holder = Some(self.submitter());
        let is_moving = self
            .state
            .addresses
            .get(address)
            .is_some_and(|it| it.holder == holder && it.moving_to.is_some());
        if is_moving && !self.state.has_legacy_rule(LegacyRule::MoveForgetsConnections) {
            self.record_stale_connections(address, clients);
        }
    }

    /// Has the next holder of an address reset these connections.
    fn record_stale_connections(&mut self, address: IpAddr, clients: Vec<ClientPath>) {
        self.update_address(address, |record| {
            let room = limits::STALE_CONNECTIONS.saturating_sub(record.stale_connections.len());
            record.stale_connections.extend(clients.into_iter().take(room));
        });
    }

    /// Carries out a deadline: the last holder certainly does not have the address any more.
    pub(in crate::apply) fn make_address_assignable(&mut self, address: IpAddr) {
        if self.state.addresses.get(address).is_some() {
            self.update_address(address, |record| record.assignable_at = None);
            self.reassign_address(address);
        }
    }

    fn addresses_held_by(&self, incarnation: NodeIncarnation) -> Vec<IpAddr> {
        let held =
            self.state.addresses.iter().filter(|(_, record)| record.holder == Some(incarnation));
        held.map(|(address, _)| address).collect()
    }
}
