//! Remote procedure calls over TCP: the Service Witness Protocol ([MS-SWN]), by which clients are
//! notified at once that their node was lost, and the endpoint mapper, by which they find its port.
//!
//! The clients that have registered are in [`holdfast_node::witness`]. This module has their
//! connections, and follows the state of the other nodes.

mod association;
mod calls;
mod connection;
mod floating;
mod listener;
mod report_exchange;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::task;
use holdfast_host::config::WitnessSettings;
use holdfast_node::Node;
use holdfast_node::limits;
use holdfast_node::witness::exchange_reports;
use parking_lot::Mutex;
use tokio::time::timeout;

use listener::{ListenerRole, RpcListener};

/// How long the other nodes may take to receive the report that this one stops serving clients.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(300);

/// The service of one incarnation of a node. Dropping it closes all connections.
#[derive(Debug)]
pub struct WitnessService {
    state: Arc<WitnessServiceState>,
}

/// What the listeners and connections share.
#[derive(Debug)]
struct WitnessServiceState {
    node: Arc<Node>,
    /// The port of the service, for the endpoint mapper.
    port: u16,
    stop: OnceSignal,
    /// Number of connections from each address.
    connections: Mutex<BTreeMap<IpAddr, usize>>,
}

impl WitnessService {
    /// Begins to listen, and to follow the other nodes.
    pub fn start(node: Arc<Node>, settings: &WitnessSettings) -> WitnessService {
        let state = Arc::new(WitnessServiceState {
            node,
            port: settings.listen.port(),
            stop: OnceSignal::new(),
            connections: Mutex::default(),
        });
        let listen = |address, role| {
            task::spawn(RpcListener { service: Arc::clone(&state), address, role }.run());
        };
        listen(settings.listen, ListenerRole::Service);
        if let Some(port) = settings.endpoint_mapper_port {
            listen(SocketAddr::new(settings.listen.ip(), port), ListenerRole::EndpointMapper);
        }
        task::spawn(floating::run(Arc::clone(&state), *settings));
        task::spawn(report_exchange::run(Arc::clone(&state)));
        WitnessService { state }
    }

    /// Announces to the other nodes that this one stops serving clients. They send its clients
    /// elsewhere.
    pub async fn leave(&self) {
        self.state.node.witness.announce_leaving();
        // Nodes that do not receive the report notice the end of this one.
        let _ = timeout(LEAVE_TIMEOUT, exchange_reports(&self.state.node)).await;
    }
}

impl Drop for WitnessService {
    fn drop(&mut self) {
        self.state.stop.raise();
    }
}

impl WitnessServiceState {
    /// Counts a connection until the returned value is dropped. None if there are too many.
    fn admit(self: &Arc<WitnessServiceState>, client: IpAddr) -> Option<ConnectionSlot> {
        let mut connections = self.connections.lock();
        let all: usize = connections.values().sum();
        let from_client = connections.get(&client).copied().unwrap_or_default();
        if all >= limits::RPC_CONNECTIONS_MAX
            || from_client >= limits::RPC_CONNECTIONS_PER_CLIENT_MAX
        {
            return None;
        }
        connections.insert(client, from_client + 1);
        Some(ConnectionSlot { service: Arc::clone(self), client })
    }
}

/// A connection that counts.
struct ConnectionSlot {
    service: Arc<WitnessServiceState>,
    client: IpAddr,
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut connections = self.service.connections.lock();
        match connections.get_mut(&self.client) {
            Some(from_client) if *from_client > 1 => *from_client -= 1,
            _ => drop(connections.remove(&self.client)),
        }
    }
}

#[cfg(test)]
mod tests;
