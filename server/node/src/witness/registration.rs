//! One client that has registered, and its pending notifications ([MS-SWN] 3.1.1.3).

use std::net::IpAddr;
use std::time::Duration;

use holdfast_proto::rpc::witness::Notification;
use holdfast_proto::types::{NodeId, Sid};

use super::interfaces::{NodeAvailability, WitnessInterface};

/// How long a registration lasts after the client was sent elsewhere. The client then registers
/// anew. Windows does so only after its old registration has ended.
const LIFETIME_AFTER_MOVE: Duration = Duration::from_secs(5);
/// How long a registration lasts without a call that waits for notifications ([MS-SWN] 3.1.5.1).
const UNUSED_MAX: Duration = Duration::from_secs(30);
/// The most changes of one address that are stored for a client.
const CHANGES_MAX: usize = 8;

/// What a client registers for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WitnessClient {
    /// The association group of the client's connections. Its end ends the registration.
    pub group: u32,
    /// Address from which the client has registered.
    pub client: IpAddr,
    /// Name that the client has given.
    pub client_name: String,
    /// The user who has logged on.
    pub user: Sid,
    /// The address of the cluster that the client uses.
    pub address: IpAddr,
    /// How long a call may wait. None: without end.
    pub keep_alive: Option<Duration>,
    /// The client has requested notifications of new addresses of its node.
    pub wants_addresses: bool,
    /// The client has registered for a scale-out share.
    pub wants_share_moves: bool,
}

/// A registration with its pending notifications.
#[derive(Debug)]
pub(super) struct WitnessRegistration {
    pub(super) registrant: WitnessClient,
    /// The node that the client uses.
    pub(super) node: Option<NodeId>,
    /// The address is or was one of the cluster. Nothing is known of others, such as one in front
    /// of NAT.
    is_cluster_address: bool,
    /// Whether the address was last reported as available. True at first.
    available: bool,
    /// The fixed addresses of the node that were last reported to the client.
    known_addresses: Vec<IpAddr>,
    /// Changes of the availability of the address that were not sent yet, oldest first.
    availability_changes: Vec<bool>,
    /// Where the client is to move. Empty once the notification was taken.
    moves_to: Option<Vec<IpAddr>>,
    /// The node stops serving the client's scale-out share, which was not reported yet. A client
    /// move follows the share move, because not every client acts on both.
    has_pending_share_move: bool,
    /// Addresses that were added (true) or removed (false), and not reported yet.
    address_changes: Vec<(IpAddr, bool)>,
    /// Calls that wait for notifications.
    pub(super) waiting_calls: usize,
    /// When the last such call ended, on the boot clock.
    pub(super) last_used_at: Duration,
    /// Set once the client was sent elsewhere, on the boot clock.
    expires_at: Option<Duration>,
}

impl WitnessRegistration {
    pub(super) fn new(
        registrant: WitnessClient,
        interfaces: &[WitnessInterface],
        now: Duration,
    ) -> WitnessRegistration {
        let interface = interfaces.iter().find(|interface| interface.address == registrant.address);
        let node = interface.and_then(|interface| interface.node);
        let known_addresses = fixed_addresses_of(interfaces, node);
        WitnessRegistration {
            registrant,
            node,
            is_cluster_address: interface.is_some(),
            // A client that registers for a node that was just lost is notified at once.
            available: true,
            known_addresses,
            availability_changes: Vec::new(),
            moves_to: None,
            has_pending_share_move: false,
            address_changes: Vec::new(),
            waiting_calls: 0,
            last_used_at: now,
            expires_at: None,
        }
    }

    /// True if the registration is over, because the client has moved or does not use it.
    pub(super) fn is_expired(&self, now: Duration) -> bool {
        self.expires_at.is_some_and(|end| now >= end)
            || (self.waiting_calls == 0 && now >= self.last_used_at + UNUSED_MAX)
    }

    /// Compares the cluster with what was reported to the client. `destination` chooses where a
    /// client of a node goes that stops serving. True if there is something new for the client.
    pub(super) fn compare(
        &mut self,
        interfaces: &[WitnessInterface],
        destination: impl FnOnce(NodeId) -> Vec<IpAddr>,
    ) -> bool {
        if self.moves_to.is_some() {
            return false;
        }
        let interface =
            interfaces.iter().find(|interface| interface.address == self.registrant.address);
        if !self.is_cluster_address {
            // Reporting an unknown address as lost would make the client drop a working connection.
            let Some(interface) = interface else { return false };
            self.is_cluster_address = true;
            self.node = interface.node;
            self.known_addresses = fixed_addresses_of(interfaces, interface.node);
        }
        let (node, availability) = interface.map_or((None, NodeAvailability::Lost), |interface| {
            (interface.node, interface.availability)
        });
        let sends_clients_away =
            matches!(availability, NodeAvailability::Leaving | NodeAvailability::Standby);
        if self.available && sends_clients_away && node == self.node {
            let addresses = node.map(destination).unwrap_or_default();
            let is_moved = self.move_to(addresses);
            self.has_pending_share_move = is_moved && self.registrant.wants_share_moves;
            return is_moved;
        }
        let available = availability == NodeAvailability::Serving;
        // An address that has moved to another node has left its connections behind.
        if self.available && (!available || node != self.node) {
            self.record_availability(false);
            return true;
        }
        if !self.available && available {
            (self.node, self.known_addresses) = (node, fixed_addresses_of(interfaces, node));
            self.record_availability(true);
            return true;
        }
        available && self.registrant.wants_addresses && self.compare_addresses(interfaces)
    }

    fn record_availability(&mut self, available: bool) {
        self.available = available;
        self.availability_changes.push(available);
        if self.availability_changes.len() > CHANGES_MAX {
            self.availability_changes.drain(..2);
        }
    }

    fn compare_addresses(&mut self, interfaces: &[WitnessInterface]) -> bool {
        let current = fixed_addresses_of(interfaces, self.node);
        if current == self.known_addresses {
            return false;
        }
        let gone = self.known_addresses.iter().filter(|address| !current.contains(address));
        let new = current.iter().filter(|address| !self.known_addresses.contains(address));
        let availability_changes =
            gone.map(|address| (*address, false)).chain(new.map(|address| (*address, true)));
        for (address, available) in availability_changes {
            // Earlier changes of other addresses may not have been fetched yet.
            self.address_changes.retain(|(pending, _)| *pending != address);
            self.address_changes.push((address, available));
        }
        self.known_addresses = current;
        true
    }

    /// Sends the client to other addresses. False if there are none.
    pub(super) fn move_to(&mut self, addresses: Vec<IpAddr>) -> bool {
        if addresses.is_empty() {
            return false;
        }
        self.moves_to = Some(addresses);
        true
    }

    /// Takes the next notification for the client.
    pub(super) fn take_notification(&mut self, now: Duration) -> Option<Notification> {
        if !self.availability_changes.is_empty() {
            let availability_changes = std::mem::take(&mut self.availability_changes);
            if availability_changes.contains(&false) {
                self.expires_at = Some(now + LIFETIME_AFTER_MOVE);
            }
            let name = self.registrant.address.to_string();
            let availability_changes =
                availability_changes.into_iter().map(|available| (name.clone(), available));
            return Some(Notification::ResourceChange(availability_changes.collect()));
        }
        if let Some(addresses) = self.moves_to.as_mut().filter(|addresses| !addresses.is_empty()) {
            self.expires_at = Some(now + LIFETIME_AFTER_MOVE);
            if std::mem::take(&mut self.has_pending_share_move) {
                return Some(Notification::ShareMove(addresses.clone()));
            }
            return Some(Notification::ClientMove(std::mem::take(addresses)));
        }
        let addresses = std::mem::take(&mut self.address_changes);
        (!addresses.is_empty()).then_some(Notification::IpChange(addresses))
    }
}

fn fixed_addresses_of(interfaces: &[WitnessInterface], node: Option<NodeId>) -> Vec<IpAddr> {
    let fits = |interface: &&WitnessInterface| {
        !interface.floating && node.is_some() && interface.node == node
    };
    interfaces.iter().filter(fits).map(|interface| interface.address).collect()
}
