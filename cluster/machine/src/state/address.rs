//! Floating addresses: which incarnation holds each one, and which incarnations are eligible to.
//!
//! Invariants: an address has at most one holder, which has neither ended nor is partially fenced. Another incarnation
//! becomes the holder only after the holder has released the address, or has ended. In the second case, the old host
//! must be certain not to answer for the address any more.
//!
//! An address that follows a moving volume goes to that volume's server alone, and does not wait for the old host.

use core::net::IpAddr;

use holdfast_proto::types::{NodeId, VolumeId};
use imbl::{OrdMap, OrdSet};

use super::invariants::{InvariantViolation, violation};
use super::{ClusterState, NodeStatus, OwnerPhase};
use crate::command::{ClientPath, NodeIncarnation};
use crate::log_time::LogTime;

/// A floating address, with the client connections of its failed holders.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct FloatingAddress {
    /// The moving volume that an administrator has named. See [`ClusterState::followed_volume`].
    pub volume: Option<VolumeId>,
    /// The incarnation that has the address on its interface, or may have it.
    pub holder: Option<NodeIncarnation>,
    /// Set while the holder must release the address: where the address goes then. A removal also outlasts a holder
    /// that has ended, until `assignable_at`.
    pub moving_to: Option<AddressDestination>,
    /// When the suspicion of the holder began.
    pub holder_suspected_at: Option<LogTime>,
    /// Set only without a holder: until then, the previous holder may have the address on its interface.
    pub assignable_at: Option<LogTime>,
    /// Connections of clients to a holder that has ended. The next holder resets them, because the clients may not have
    /// noticed.
    pub stale_connections: OrdSet<ClientPath>,
}

/// Where an address goes after its holder has released it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum AddressDestination {
    /// The live eligible node that has the fewest addresses.
    Anywhere,
    /// This node, if it is eligible then.
    Node(NodeId),
    /// No node: the address is removed.
    Nowhere,
}

/// The floating addresses of the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct FloatingAddresses {
    records: OrdMap<IpAddr, FloatingAddress>,
    /// Incarnations that may hold addresses: they serve clients, and have an interface for them.
    eligible_holders: OrdSet<NodeIncarnation>,
}

impl FloatingAddresses {
    /// Each address with its record, in order.
    pub fn iter(&self) -> impl Iterator<Item = (IpAddr, &FloatingAddress)> {
        self.records.iter().map(|(address, record)| (*address, record))
    }

    /// The record of an address, if the cluster has that address.
    pub fn get(&self, address: IpAddr) -> Option<&FloatingAddress> {
        self.records.get(&address)
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// Incarnations that may hold addresses, suspected ones included.
    pub fn eligible_holders(&self) -> impl Iterator<Item = NodeIncarnation> {
        self.eligible_holders.iter().copied()
    }

    /// True if the incarnation may hold addresses.
    pub fn is_eligible(&self, incarnation: NodeIncarnation) -> bool {
        self.eligible_holders.contains(&incarnation)
    }

    /// Number of addresses that an incarnation holds or is about to get, without those that it must release.
    pub fn assigned_count(&self, incarnation: NodeIncarnation) -> usize {
        let is_assigned = |record: &&FloatingAddress| match record.moving_to {
            None => record.holder == Some(incarnation),
            Some(AddressDestination::Node(node)) => node == incarnation.node,
            Some(AddressDestination::Anywhere | AddressDestination::Nowhere) => false,
        };
        self.records.values().filter(is_assigned).count()
    }

    pub(crate) fn insert(&mut self, address: IpAddr, record: FloatingAddress) {
        self.records.insert(address, record);
    }

    pub(crate) fn remove(&mut self, address: IpAddr) -> Option<FloatingAddress> {
        self.records.remove(&address)
    }

    pub(crate) fn set_eligible(&mut self, incarnation: NodeIncarnation, eligible: bool) {
        if eligible {
            self.eligible_holders.insert(incarnation);
        } else {
            self.eligible_holders.remove(&incarnation);
        }
    }
}

impl ClusterState {
    /// The floating addresses.
    pub fn addresses(&self) -> &FloatingAddresses {
        &self.addresses
    }

    /// The incarnation that holds a floating address.
    pub fn address_holder(&self, address: IpAddr) -> Option<NodeIncarnation> {
        self.addresses.get(address)?.holder
    }

    /// Incarnations that may be assigned an address now: they are eligible and not suspected.
    pub fn live_eligible_holders(&self) -> impl Iterator<Item = NodeIncarnation> {
        self.addresses.eligible_holders().filter(|incarnation| {
            self.node(incarnation.node).is_some_and(|record| {
                record.incarnation == incarnation.number && record.status == NodeStatus::Live
            })
        })
    }

    /// The moving volume that an address follows. In a cluster without shared volumes, that is the first one by default.
    pub fn followed_volume(&self, address: &FloatingAddress) -> Option<VolumeId> {
        let is_moving = |volume: &VolumeId| self.moving_volume(*volume).is_some();
        if address.volume.is_some() {
            return address.volume.filter(is_moving);
        }
        let first = self.moving_volumes().next()?.id;
        let mut known = self.cluster.iter().flat_map(|cluster| &cluster.volume_marks);
        known.all(|record| is_moving(&record.volume)).then_some(first)
    }

    /// The incarnation that should hold the addresses of a moving volume now.
    pub(crate) fn holder_for_volume(&self, volume: VolumeId) -> Option<NodeIncarnation> {
        let owner = self.moving_volume(volume)?.owner?;
        let is_serving = owner.phase == OwnerPhase::Serving;
        Some(owner.incarnation).filter(|holder| is_serving && self.addresses.is_eligible(*holder))
    }

    /// Connections through a floating address to sessions that an incarnation serves.
    pub fn connections_through(
        &self,
        address: IpAddr,
        incarnation: NodeIncarnation,
    ) -> impl Iterator<Item = ClientPath> {
        self.node_sessions(incarnation)
            .filter_map(|id| self.session(id)?.path)
            .filter(move |path| path.address == address)
    }

    pub(crate) fn check_addresses(&self) -> Result<(), InvariantViolation> {
        if let Some(incarnation) =
            self.addresses.eligible_holders().find(|incarnation| !self.is_active(*incarnation))
        {
            return Err(violation!("{incarnation:?} has ended and takes addresses"));
        }
        for (address, record) in self.addresses.iter() {
            let has_eligible_node = match self.followed_volume(record) {
                Some(volume) => self.holder_for_volume(volume).is_some(),
                None => self.live_eligible_holders().next().is_some(),
            };
            let description = match record.holder {
                Some(incarnation) if !self.is_active(incarnation) => "its holder has ended",
                Some(_) if record.assignable_at.is_some() => {
                    "it has a holder and waits for its end"
                }
                Some(_) => continue,
                None if record.moving_to == Some(AddressDestination::Nowhere)
                    && record.assignable_at.is_some() =>
                {
                    continue;
                }
                None if record.moving_to.is_some() => "it has no holder, but a destination",
                None if record.holder_suspected_at.is_some() => {
                    "it has no holder, but a suspected one"
                }
                None if record.assignable_at.is_none() && has_eligible_node => {
                    "it is free, and nobody was given it"
                }
                None => continue,
            };
            return Err(violation!("{address}: {description}"));
        }
        Ok(())
    }
}
