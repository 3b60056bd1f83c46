//! The listener for clients. It closes when the node loses its quorum, so that clients quickly try another node, unless no
//! other node serves either.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::ClientPath;
use holdfast_cluster::shared_ticks;
use holdfast_cluster::signal::OnceSignal;
use holdfast_host::sockets::ClientSocket;
use holdfast_node::Node;
use tokio::net::{TcpListener, TcpStream};
use tracing::{info, warn};

use super::binding::{bind, explain_bind_error};

/// How often the node lease is checked.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Pause before another attempt to listen on an address.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The SMB listener of one node.
#[derive(Clone, Debug)]
pub struct SmbListener {
    node: Arc<Node>,
    address: SocketAddr,
    stop: Arc<OnceSignal>,
    /// If set, every connection of the node ends with this listener. Otherwise only those end that
    /// came through its address.
    owns_all_connections: bool,
}

/// Why a listener was closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ListenerCloseReason {
    /// No quorum is reached, but it may be reached again.
    NoQuorum,
    /// An administrator has withdrawn the node from service for now.
    Withdrawn,
    /// The node cannot serve its volumes, or another one can do it better.
    NoStorage,
    /// The incarnation is fenced, or the node stops.
    ForGood,
}

impl SmbListener {
    /// A listener on `address` that serves `node` until `stop` is raised or the incarnation is
    /// fenced.
    pub fn new(node: Arc<Node>, address: SocketAddr, stop: Arc<OnceSignal>) -> SmbListener {
        SmbListener { node, address, stop, owns_all_connections: true }
    }

    /// Creates the listener for one floating address, besides the others of the node.
    pub fn for_floating_address(
        node: Arc<Node>,
        address: SocketAddr,
        stop: Arc<OnceSignal>,
    ) -> SmbListener {
        SmbListener { node, address, stop, owns_all_connections: false }
    }

    /// Listens whenever the node may serve clients. Returns when it never may again. All
    /// connections are closed then, and their sessions end afterwards.
    pub async fn run(self) {
        self.run_with(None).await;
    }

    /// Listens like [`SmbListener::run`]. `bound`: a socket that listens at the address already.
    pub async fn run_with(self, mut bound: Option<TcpListener>) {
        while self.wait_until_may_listen().await {
            let listening = match bound.take() {
                Some(listener) => Ok(listener),
                None => bind(self.address).await,
            };
            let listener = match listening {
                Ok(listener) => listener,
                Err(error) => {
                    let why = explain_bind_error(&error);
                    if self.node.service.record_listen_error(self.address, &why) {
                        warn!(address = %self.address, why, "cannot listen for clients");
                    }
                    self.pause(RETRY_PAUSE).await;
                    continue;
                }
            };
            info!(address = %self.address, "listening for clients");
            let listening = self.node.service.register_listener(self.address);
            let closed = self.accept_all(&listener).await;
            drop(listener);
            info!(address = %self.address, ?closed, "stopped listening for clients");
            let connections = match self.owns_all_connections {
                true => self.node.connections(),
                // The address may return with the node lease. If it moves, its keeper closes the connections.
                false if self.stop.is_raised() => Vec::new(),
                false => self.node.connections_through(self.address.ip()),
            };
            for connection in connections {
                connection
                    .close("the node stops serving: no quorum, no storage, fenced, drained, or shutting down");
            }
            // Done last: until the connections were closed, they could still begin something.
            drop(listening);
        }
    }

    /// Waits until the node reaches a quorum and is to serve clients. False if that will never
    /// happen again.
    async fn wait_until_may_listen(&self) -> bool {
        loop {
            let lease = self.node.cluster.node_lease();
            let has_ended = lease.is_fenced() || self.stop.is_raised();
            if !has_ended && lease.is_connected() && !self.node.rejects_clients() {
                return true;
            }
            self.node.service.clear_listen_error(self.address);
            if has_ended {
                return false;
            }
            self.pause(LEASE_POLL_INTERVAL).await;
        }
    }

    async fn pause(&self, time: Duration) {
        tokio::select! {
            biased;
            () = self.stop.wait() => {}
            () = shared_ticks::sleep(time) => {}
        }
    }

    async fn accept_all(&self, listener: &TcpListener) -> ListenerCloseReason {
        let lease = self.node.cluster.node_lease();
        loop {
            if lease.is_fenced() || self.stop.is_raised() {
                return ListenerCloseReason::ForGood;
            }
            if !lease.keeps_connections() {
                return ListenerCloseReason::NoQuorum;
            }
            if self.node.service.is_withdrawn() {
                return ListenerCloseReason::Withdrawn;
            }
            // Clients that wait for the next owner of their volume keep their connections, and new ones join them.
            if self.node.storage_health.rejects_clients() && !self.node.handovers.is_sending() {
                return ListenerCloseReason::NoStorage;
            }
            tokio::select! {
                biased;
                accepted = listener.accept() => match accepted {
                    Ok((stream, peer)) => self.accept_connection(stream, peer),
                    Err(error) => {
                        // There are no file descriptors left, or the client has disconnected.
                        warn!(%error, "cannot accept a connection");
                        self.pause(RETRY_PAUSE).await;
                    }
                },
                () = self.node.service.next_withdrawal() => {}
                () = self.pause(LEASE_POLL_INTERVAL) => {}
            }
        }
    }

    fn accept_connection(&self, stream: TcpStream, peer: SocketAddr) {
        let path = stream.local_addr().ok().map(|local| client_path(local, peer));
        match into_socket(stream) {
            Ok(socket) => super::accept(&self.node, peer, path, socket),
            Err(error) => warn!(%peer, %error, "cannot serve a connection"),
        }
    }
}

#[cfg(madsim)]
fn into_socket(stream: TcpStream) -> io::Result<ClientSocket> {
    Ok(ClientSocket::new(stream))
}

#[cfg(not(madsim))]
fn into_socket(stream: TcpStream) -> io::Result<ClientSocket> {
    stream.into_std()
}

/// Both ends of a connection. An IPv4 client of a listener on all IPv6 addresses gets its IPv4
/// address.
pub(super) fn client_path(local: SocketAddr, peer: SocketAddr) -> ClientPath {
    ClientPath {
        address: local.ip().to_canonical(),
        port: local.port(),
        client: peer.ip().to_canonical(),
        client_port: peer.port(),
    }
}

/// Lets the kernel notice clients that have vanished: by data that is not acknowledged, and by
/// keepalive probes if there is no data.
#[cfg(not(madsim))]
pub(crate) fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    use holdfast_node::limits;
    use rustix::net::sockopt;

    stream.set_nodelay(true)?;
    let millis = limits::TCP_USER_TIMEOUT.as_millis() as u32;
    sockopt::set_tcp_user_timeout(stream, millis)?;
    sockopt::set_socket_keepalive(stream, true)?;
    // The timeout determines how many probes may be lost: TCP_KEEPCNT is ignored beside it.
    sockopt::set_tcp_keepidle(stream, limits::KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, limits::KEEPALIVE_INTERVAL)?;
    Ok(())
}

#[cfg(all(test, not(madsim)))]
mod tests;
