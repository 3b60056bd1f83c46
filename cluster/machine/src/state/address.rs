//! Floating addresses: which life holds each one, and which lives take any.
//!
//! Invariants: an address has at most one holder, whose life has neither ended nor is doomed. Another life becomes the
//! holder only after the holder has given the address up, or is over. In the second case, the old host must be certain
//! not to answer for the address any more.

use core::net::IpAddr;

use holdfast_proto::types::NodeId;
use imbl::{OrdMap, OrdSet};

use super::invariants::{InvariantViolation, violation};
use super::{ClusterState, NodeStatus};
use crate::command::{ClientPath, NodeIncarnation};
use crate::log_time::LogTime;

/// A floating address, with the clients that a lost holder left behind.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct FloatingAddress {
    /// The life that has the address on its interface, or may have it.
    pub holder: Option<NodeIncarnation>,
    /// Set while the holder is to give the address up: where the address goes then.
    pub moving_to: Option<AddressDestination>,
    /// When the suspicion of the holder began.
    pub holder_suspected_at: Option<LogTime>,
    /// Set without a holder: until then the last one may have the address on its interface.
    pub assignable_at: Option<LogTime>,
    /// Connections of clients to a holder whose life is over. The clients may not know that yet.
    pub stale_connections: OrdSet<ClientPath>,
}

/// Where an address goes after its holder has given it up.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum AddressDestination {
    /// The fit node that has the fewest addresses.
    Anywhere,
    /// This node, if it takes addresses then.
    Node(NodeId),
    /// No node: the address is removed.
    Nowhere,
}

/// The floating addresses of the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct FloatingAddresses {
    records: OrdMap<IpAddr, FloatingAddress>,
    /// Lives that take addresses: they serve, and have an interface for them.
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

    /// Lives that take addresses, suspected ones included.
    pub fn eligible_holders(&self) -> impl Iterator<Item = NodeIncarnation> {
        self.eligible_holders.iter().copied()
    }

    /// True if that life takes addresses.
    pub fn is_eligible(&self, incarnation: NodeIncarnation) -> bool {
        self.eligible_holders.contains(&incarnation)
    }

    /// Number of addresses that a life has or is about to get, without those that leave it.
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

    /// The life that holds a floating address.
    pub fn address_holder(&self, address: IpAddr) -> Option<NodeIncarnation> {
        self.addresses.get(address)?.holder
    }

    /// Lives that may be given an address now: they take addresses and are not suspected.
    pub fn live_eligible_holders(&self) -> impl Iterator<Item = NodeIncarnation> {
        self.addresses.eligible_holders().filter(|incarnation| {
            self.node(incarnation.node).is_some_and(|record| {
                record.incarnation == incarnation.number && record.status == NodeStatus::Live
            })
        })
    }

    /// Connections through a floating address to sessions that a life serves.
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
        let has_eligible_node = self.live_eligible_holders().next().is_some();
        if let Some(incarnation) =
            self.addresses.eligible_holders().find(|incarnation| !self.is_active(*incarnation))
        {
            return Err(violation!("{incarnation:?} has ended and takes addresses"));
        }
        for (address, record) in self.addresses.iter() {
            let description = match record.holder {
                Some(incarnation) if !self.is_active(incarnation) => "its holder has ended",
                Some(_) if record.assignable_at.is_some() => {
                    "it has a holder and waits for its end"
                }
                Some(_) => continue,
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
