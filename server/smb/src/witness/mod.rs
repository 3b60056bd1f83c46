//! Remote procedure calls over TCP: the Service Witness Protocol ([MS-SWN]), by which clients are told at
//! once that their node was lost, and the endpoint mapper, by which they find its port.
//!
//! The clients that have registered are in [`holdfast_node::witness`]. This module has their connections, and
//! follows the state of the other nodes.

mod association;
mod calls;
mod connection;
mod floating;
mod follower;
mod listener;
mod security;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::signal::Signal;
use holdfast_host::config::WitnessSettings;
use holdfast_node::Node;
use holdfast_node::limits;
use parking_lot::Mutex;
use tokio::time::timeout;

use listener::{Listener, ListenerRole};

/// How long the other nodes may take to learn that this one stops serving clients.
const LEAVE_WAIT: Duration = Duration::from_millis(300);

/// The service of one life of a node. Dropping it closes all connections.
#[derive(Debug)]
pub struct WitnessService {
    shared: Arc<Shared>,
}

/// What the listeners and connections share.
#[derive(Debug)]
struct Shared {
    node: Arc<Node>,
    /// The port of the service, for the endpoint mapper.
    port: u16,
    stop: Signal,
    /// Number of connections from each address.
    connections: Mutex<BTreeMap<IpAddr, usize>>,
}

impl WitnessService {
    /// Begins to listen, and to follow the other nodes.
    pub fn begin(node: Arc<Node>, settings: &WitnessSettings) -> WitnessService {
        let shared = Arc::new(Shared {
            node,
            port: settings.listen.port(),
            stop: Signal::new(),
            connections: Mutex::default(),
        });
        let listen = |address, role| {
            tokio::spawn(Listener { shared: Arc::clone(&shared), address, role }.run());
        };
        listen(settings.listen, ListenerRole::Service);
        if let Some(port) = settings.endpoint_mapper_port {
            listen(SocketAddr::new(settings.listen.ip(), port), ListenerRole::EndpointMapper);
        }
        tokio::spawn(floating::run(Arc::clone(&shared), *settings));
        tokio::spawn(follower::run(Arc::clone(&shared)));
        WitnessService { shared }
    }

    /// Announces to the other nodes that this one stops serving clients. They send its clients elsewhere.
    pub async fn leave(&self) {
        self.shared.node.witness.leave();
        // Nodes that do not hear this notice the end of this one.
        let _ = timeout(LEAVE_WAIT, follower::exchange(&self.shared.node)).await;
    }
}

impl Drop for WitnessService {
    fn drop(&mut self) {
        self.shared.stop.raise();
    }
}

impl Shared {
    /// Counts a connection until the returned value is dropped. None if there are too many.
    fn admit(self: &Arc<Shared>, client: IpAddr) -> Option<Admitted> {
        let mut connections = self.connections.lock();
        let all: usize = connections.values().sum();
        let own = connections.get(&client).copied().unwrap_or_default();
        if all >= limits::RPC_CONNECTIONS_MAX || own >= limits::RPC_CONNECTIONS_PER_CLIENT_MAX {
            return None;
        }
        connections.insert(client, own + 1);
        Some(Admitted { shared: Arc::clone(self), client })
    }
}

/// A connection that counts.
struct Admitted {
    shared: Arc<Shared>,
    client: IpAddr,
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut connections = self.shared.connections.lock();
        match connections.get_mut(&self.client) {
            Some(own) if *own > 1 => *own -= 1,
            _ => drop(connections.remove(&self.client)),
        }
    }
}

#[cfg(test)]
mod tests;
