//! Hands live connections over to another node, so that their clients notice nothing of a planned stop.
//! `docs/design/handover.md` has the steps and their reasons.
//!
//! Invariant: a connection that was detached is never served here again, except through the log like one of another node. Whatever
//! fails from then on resets it, as a crash would.

mod arrival;
mod arrived;
mod departure;
mod departures;
mod freeze;
mod group;
mod preparation;
mod resumption;
mod target;
mod transfer;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_host::sockets::{ClientSocket, SocketMover};
use parking_lot::Mutex;

use crate::Node;
use crate::connection::{Connection, Entrance, SuspendedCompound};
pub(crate) use arrival::receive;
pub(crate) use departures::Departures;

/// The version of `handover.proto` that this program writes, and the newest that it reads.
const FORMAT: u32 = 1;
/// Clients wait during these checks.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The part of the server that reads and writes sockets, and runs requests.
pub trait ConnectionTransport: Send + Sync {
    /// Starts the task of a connection. `unread` precedes what the socket receives.
    ///
    /// # Errors
    /// An error of the operating system.
    fn serve(
        &self,
        node: &Arc<Node>,
        connection: &Arc<Connection>,
        socket: ClientSocket,
        unread: Bytes,
    ) -> io::Result<()>;

    /// Starts a compound again. The future ends when its first request waits, or the compound has ended.
    fn restart(
        &self,
        node: &Arc<Node>,
        connection: &Arc<Connection>,
        compound: SuspendedCompound,
    ) -> BoxFuture<'static, ()>;
}

struct HandoverPorts {
    mover: Arc<dyn SocketMover>,
    transport: Box<dyn ConnectionTransport>,
}

/// How far this node is with the connections of one entrance. The latest stage is last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum DepartureStage {
    /// Clients are served.
    Preparing,
    /// No request is read, also of new connections.
    Pausing,
    /// The sessions use no volume of this node any more.
    Suspended,
    /// The sockets can move as soon as the address has left the interface.
    Exporting,
}

/// What a handover asks of the keeper of floating addresses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AddressDemand {
    /// The kernel is to go on acknowledging what clients send.
    Keep,
    /// The address is to leave the interface, but its next holder does not have the sockets yet.
    RemoveWithoutRelease,
}

/// The handovers in which one node takes part.
#[derive(Default)]
pub struct Handovers {
    /// Not set on a node that hands nothing over.
    ports: OnceLock<HandoverPorts>,
    departures: Mutex<BTreeMap<Entrance, DepartureStage>>,
    arrivals: Mutex<BTreeMap<u64, Arc<arrival::Arrival>>>,
    moved_count: AtomicU64,
}

impl Handovers {
    /// Lets the node hand connections over, and take them. May be called once, before the first connection.
    pub fn enable(&self, mover: Arc<dyn SocketMover>, transport: Box<dyn ConnectionTransport>) {
        assert!(self.ports.set(HandoverPorts { mover, transport }).is_ok(), "a node has one mover");
    }

    pub fn is_sending(&self) -> bool {
        !self.departures.lock().is_empty()
    }

    /// True while the node has promised to take connections, and so must stay in service.
    pub fn is_receiving(&self) -> bool {
        !self.arrivals.lock().is_empty()
    }

    pub fn demand_for(&self, address: IpAddr) -> Option<AddressDemand> {
        Some(match self.stage_of(Entrance::Address(address))? {
            DepartureStage::Exporting => AddressDemand::RemoveWithoutRelease,
            _ => AddressDemand::Keep,
        })
    }

    /// The number of connections that this node has handed over since its last drain began.
    pub fn moved_count(&self) -> u64 {
        self.moved_count.load(Ordering::Relaxed)
    }

    pub(crate) fn reset_moved_count(&self) {
        self.moved_count.store(0, Ordering::Relaxed);
    }

    fn stage_of(&self, entrance: Entrance) -> Option<DepartureStage> {
        self.departures.lock().get(&entrance).copied()
    }

    fn ports(&self) -> &HandoverPorts {
        self.ports.get().expect("only a node with a mover has connections with an entrance")
    }
}

impl Node {
    /// Records what a new TCP connection came through. Must precede the start of its task.
    pub fn record_entrance(&self, connection: &Connection) {
        let Some((ports, path)) = self.handovers.ports.get().zip(connection.path) else { return };
        let entrance = match ports.mover.relays() {
            [] if self.cluster.state().addresses().get(path.address).is_some() => {
                Entrance::Address(path.address)
            }
            relays if relays.contains(&path.client) => Entrance::Relay,
            _ => return,
        };
        // Locked throughout, so that the end of a departure finds every connection that it has paused.
        let departures = self.handovers.departures.lock();
        connection.transit.set_entrance(entrance);
        if departures.get(&entrance) >= Some(&DepartureStage::Pausing) {
            connection.transit.set_leaving(true);
            connection.pause_reading();
        }
    }

    fn connections_at(&self, entrance: Entrance) -> Vec<Arc<Connection>> {
        let mut connections = self.connections();
        connections.retain(|connection| connection.transit.entrance() == Some(entrance));
        connections
    }

    /// The connections for which a handover answers, even if they are closed.
    fn connections_left_at(&self, entrance: Entrance) -> Vec<Arc<Connection>> {
        let connections = self.connections.lock();
        let is_left = |connection: &&Arc<Connection>| {
            connection.transit.entrance() == Some(entrance) && connection.transit.is_leaving()
        };
        connections.values().filter(is_left).cloned().collect()
    }
}

/// The right of one stop to hand the connections of an entrance over, until this is dropped.
struct EntranceClaim {
    node: Arc<Node>,
    entrance: Entrance,
}

impl EntranceClaim {
    fn try_new(node: &Arc<Node>, entrance: Entrance) -> Option<EntranceClaim> {
        let mut departures = node.handovers.departures.lock();
        (!departures.contains_key(&entrance)).then(|| {
            departures.insert(entrance, DepartureStage::Preparing);
            EntranceClaim { node: Arc::clone(node), entrance }
        })
    }

    fn set_stage(&self, stage: DepartureStage) {
        self.node.handovers.departures.lock().insert(self.entrance, stage);
    }
}

impl Drop for EntranceClaim {
    fn drop(&mut self) {
        self.node.handovers.departures.lock().remove(&self.entrance);
    }
}
