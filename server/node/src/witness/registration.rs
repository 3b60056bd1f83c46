//! One client that has registered, and what it has not been told yet ([MS-SWN] 3.1.1.3).

use std::net::IpAddr;
use std::time::Duration;

use holdfast_proto::rpc::witness::Notification;
use holdfast_proto::types::{NodeId, Sid};

use super::interfaces::{Interface, Reach};

/// How long a registration lasts after the client was sent elsewhere. The client then registers
/// anew. Windows does so only after its old registration has ended.
const AFTER_MOVE: Duration = Duration::from_secs(5);
/// How long a registration lasts without a call that waits for notifications ([MS-SWN] 3.1.5.1).
const UNUSED_MAX: Duration = Duration::from_secs(30);
/// The most changes of one address that are stored for a client.
const CHANGES_MAX: usize = 8;

/// What a client registers for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Registrant {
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
    /// The client wants to know of new addresses of its node.
    pub wants_addresses: bool,
}

/// A registration with its pending notifications.
#[derive(Debug)]
pub(super) struct Registration {
    pub(super) by: Registrant,
    /// The node that the client uses.
    pub(super) node: Option<NodeId>,
    /// The address is or was one of the cluster. Nothing is known of others, such as one in front of NAT.
    is_cluster_address: bool,
    /// Whether the address was last reported as available. True at first.
    available: bool,
    /// The fixed addresses of the node that the client knows.
    known: Vec<IpAddr>,
    changes: Vec<bool>,
    moves_to: Option<Vec<IpAddr>>,
    new_addresses: Vec<(IpAddr, bool)>,
    /// Calls that wait for notifications.
    pub(super) calls: usize,
    /// When the last such call ended, on the boot clock.
    pub(super) used: Duration,
    ends: Option<Duration>,
}

impl Registration {
    pub(super) fn new(by: Registrant, interfaces: &[Interface], now: Duration) -> Registration {
        let at = interfaces.iter().find(|at| at.address == by.address);
        let node = at.and_then(|at| at.node);
        let known = fixed_of(interfaces, node);
        Registration {
            by,
            node,
            is_cluster_address: at.is_some(),
            // A client that registers for a node that was just lost is told so at once.
            available: true,
            known,
            changes: Vec::new(),
            moves_to: None,
            new_addresses: Vec::new(),
            calls: 0,
            used: now,
            ends: None,
        }
    }

    /// True if the registration is over, because the client has moved or does not use it.
    pub(super) fn is_over(&self, now: Duration) -> bool {
        self.ends.is_some_and(|end| now >= end)
            || (self.calls == 0 && now >= self.used + UNUSED_MAX)
    }

    /// Compares the cluster with what the client knows. `destination` chooses where a client of a
    /// node goes that stops serving. True if there is something new for the client.
    pub(super) fn compare(
        &mut self,
        interfaces: &[Interface],
        destination: impl FnOnce(NodeId) -> Vec<IpAddr>,
    ) -> bool {
        if self.moves_to.is_some() {
            return false;
        }
        let at = interfaces.iter().find(|at| at.address == self.by.address);
        if !self.is_cluster_address {
            // Reporting an unknown address as lost would make the client drop a working connection.
            let Some(at) = at else { return false };
            self.is_cluster_address = true;
            self.node = at.node;
            self.known = fixed_of(interfaces, at.node);
        }
        let (node, reach) = at.map_or((None, Reach::Lost), |at| (at.node, at.reach));
        if self.available && reach == Reach::Leaves && node == self.node {
            let addresses = node.map(destination).unwrap_or_default();
            return self.move_to(addresses);
        }
        let available = reach == Reach::Serves;
        // An address that has moved to another node has left its connections behind.
        if self.available && (!available || node != self.node) {
            self.changed(false);
            return true;
        }
        if !self.available && available {
            (self.node, self.known) = (node, fixed_of(interfaces, node));
            self.changed(true);
            return true;
        }
        available && self.by.wants_addresses && self.compare_addresses(interfaces)
    }

    fn changed(&mut self, available: bool) {
        self.available = available;
        self.changes.push(available);
        if self.changes.len() > CHANGES_MAX {
            self.changes.drain(..2);
        }
    }

    fn compare_addresses(&mut self, interfaces: &[Interface]) -> bool {
        let now = fixed_of(interfaces, self.node);
        if now == self.known {
            return false;
        }
        let gone = self.known.iter().filter(|address| !now.contains(address));
        let new = now.iter().filter(|address| !self.known.contains(address));
        let changes =
            gone.map(|address| (*address, false)).chain(new.map(|address| (*address, true)));
        self.new_addresses = changes.collect();
        self.known = now;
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
    pub(super) fn take(&mut self, now: Duration) -> Option<Notification> {
        if !self.changes.is_empty() {
            let changes = std::mem::take(&mut self.changes);
            if changes.contains(&false) {
                self.ends = Some(now + AFTER_MOVE);
            }
            let name = self.by.address.to_string();
            let changes = changes.into_iter().map(|available| (name.clone(), available));
            return Some(Notification::ResourceChange(changes.collect()));
        }
        if let Some(addresses) = self.moves_to.as_mut().filter(|addresses| !addresses.is_empty()) {
            self.ends = Some(now + AFTER_MOVE);
            return Some(Notification::ClientMove(std::mem::take(addresses)));
        }
        let addresses = std::mem::take(&mut self.new_addresses);
        (!addresses.is_empty()).then_some(Notification::IpChange(addresses))
    }
}

fn fixed_of(interfaces: &[Interface], node: Option<NodeId>) -> Vec<IpAddr> {
    let fits = |at: &&Interface| !at.floating && node.is_some() && at.node == node;
    interfaces.iter().filter(fits).map(|at| at.address).collect()
}
