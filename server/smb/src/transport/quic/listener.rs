//! Accepts QUIC connections at one address.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

use holdfast_cluster::command::ClientPath;
use holdfast_cluster::task;
use holdfast_proto::types::NodeId;
use quinn::udp::UdpSocketState;
use quinn::{Endpoint, Incoming, TokioRuntime};
use tracing::{debug, info, warn};

use super::connection::{self, NO_ERROR};
use super::reset::ResetKeys;
use super::{QuicContext, socket};
use crate::transport::client_threads;
use crate::transport::listener::client_path;

/// A QUIC endpoint. Dropping it closes its connections.
pub(super) struct QuicListener {
    pub(super) address: SocketAddr,
    endpoint: Endpoint,
}

impl QuicListener {
    /// Listens at an address of `quic.listen`, after resetting those of `former_clients` that were connected to it.
    pub(super) fn for_fixed_address(
        context: &Arc<QuicContext>,
        node: NodeId,
        address: SocketAddr,
        former_clients: &[ClientPath],
    ) -> io::Result<QuicListener> {
        let socket = socket::bind_fixed(address)?;
        let address = socket.local_addr()?;
        let keys = context.reset_secret.for_fixed_address(node, address);
        let state = UdpSocketState::new((&socket).into())?;
        for &path in former_clients.iter().filter(|path| socket::covers(address, **path)) {
            let reset = keys.reset_packet(path, &*context.random);
            if let Err(error) = socket::send_on_path(&socket, &state, path, &reset) {
                // This is expected for floating addresses, whose next holder resets the connections.
                debug!(?path, %error, "cannot reset a QUIC connection of the previous process");
            }
        }
        QuicListener::start(context, socket, keys)
    }

    /// Listens at a floating address, which need not be on the interface yet.
    pub(super) fn for_floating_address(
        context: &Arc<QuicContext>,
        address: SocketAddr,
    ) -> io::Result<QuicListener> {
        let keys = context.reset_secret.for_floating_address(address);
        QuicListener::start(context, socket::bind_floating(address)?, keys)
    }

    fn start(
        context: &Arc<QuicContext>,
        socket: UdpSocket,
        keys: ResetKeys,
    ) -> io::Result<QuicListener> {
        let address = socket.local_addr()?;
        let config = keys.endpoint_config(context.random.clone());
        let server_config = Some(context.server_config.clone());
        let endpoint = Endpoint::new(config, server_config, socket, Arc::new(TokioRuntime))?;
        let listener = QuicListener { address, endpoint: endpoint.clone() };
        let context = context.clone();
        task::spawn(async move {
            while let Some(incoming) = endpoint.accept().await {
                admit(&context, address, &keys, incoming);
                // A flood of attempts must not occupy this thread.
                tokio::task::yield_now().await;
            }
        });
        Ok(listener)
    }

    /// Returns when the listener has no connections.
    pub(super) async fn wait_idle(&self) {
        self.endpoint.wait_idle().await;
    }
}

impl Drop for QuicListener {
    fn drop(&mut self) {
        self.endpoint.close(NO_ERROR, b"");
    }
}

/// Decides about an attempt to connect. Its handshake already counts as one of the node's connections.
fn admit(context: &Arc<QuicContext>, address: SocketAddr, keys: &ResetKeys, incoming: Incoming) {
    let peer = incoming.remote_address();
    let local = SocketAddr::new(incoming.local_ip().unwrap_or(address.ip()), address.port());
    let path = client_path(local, peer);
    let node = context.serving_node().filter(|node| !node.addresses.is_releasing(path.address));
    let Some(node) = node else { return incoming.refuse() };
    if !incoming.remote_address_validated() {
        // RFC 9000, 8.1.2. As with TCP, a forged sender must not displace the connection of a client.
        return incoming.retry().unwrap_or_else(|error| error.into_incoming().refuse());
    }
    let connection = match node.add_connection(peer.to_string(), Some(path)) {
        Ok(connection) => connection,
        Err(error) => {
            warn!(%peer, "refused a connection: {error}");
            return incoming.refuse();
        }
    };
    let id = connection.id;
    // A TCP listener that stops closes all connections of the node. It may just have missed this one.
    if context.serving_node().is_none() {
        node.remove_connection(id);
        return incoming.refuse();
    }
    connection.set_quic_policy(context.policy);
    info!(%peer, "connection accepted over QUIC");
    let registration = context.clients.register(path, id);
    let keys = keys.clone();
    // quinn encrypts and sends on the runtime that accepts, so this is left to the connection's thread.
    let handshake = async move { keys.accept(incoming, path)?.await };
    let serving =
        connection::run(context.clone(), node.clone(), connection, registration, handshake);
    if let Err(error) = client_threads::spawn(serving) {
        warn!(%peer, %error, "cannot serve a connection");
        node.remove_connection(id);
    }
}
