//! Starts the tasks of TCP connections: of those that a listener accepts, and of those that another node hands over.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_cluster::command::ClientPath;
use holdfast_host::sockets::ClientSocket;
use holdfast_node::Node;
use holdfast_node::connection::{Connection, SuspendedCompound};
use holdfast_node::handover::ConnectionTransport;
use tracing::{info, warn};

use super::connection_task::serve_until_detached;
use crate::dispatch::restart_compound;

/// Serves a client that has just connected.
pub fn accept(node: &Arc<Node>, peer: SocketAddr, path: Option<ClientPath>, socket: ClientSocket) {
    let is_releasing = |path: ClientPath| {
        node.addresses.is_releasing(path.address)
            && node.handovers.demand_for(path.address).is_none()
    };
    if path.is_some_and(is_releasing) {
        // The floating address is about to move to another node, where the client will find it.
        return;
    }
    let connection = match node.add_connection(peer.to_string(), path) {
        Ok(connection) => connection,
        Err(error) => return warn!(%peer, "refused a connection: {error}"),
    };
    info!(%peer, "connection accepted");
    node.record_entrance(&connection);
    if let Err(error) = TcpTransport.serve(node, &connection, socket, Bytes::new()) {
        warn!(%peer, %error, "cannot serve a connection");
        node.remove_connection(connection.id);
    }
}

/// The transport of a node that takes part in handovers.
pub struct TcpTransport;

impl ConnectionTransport for TcpTransport {
    #[cfg(madsim)]
    fn serve(
        &self,
        node: &Arc<Node>,
        connection: &Arc<Connection>,
        socket: ClientSocket,
        unread: Bytes,
    ) -> io::Result<()> {
        tokio::spawn(serve_until_detached(node.clone(), connection.clone(), socket, unread, Ok));
        Ok(())
    }

    /// Serves a connection on one of the threads for clients.
    #[cfg(not(madsim))]
    fn serve(
        &self,
        node: &Arc<Node>,
        connection: &Arc<Connection>,
        socket: ClientSocket,
        unread: Bytes,
    ) -> io::Result<()> {
        use holdfast_node::opens::end::end_connection;

        use super::quick_ack::QuickAckStream;

        let node = Arc::clone(node);
        let connection = Arc::clone(connection);
        super::client_threads::spawn(async move {
            // A socket is polled by the runtime that registers it.
            let stream = tokio::net::TcpStream::from_std(socket).and_then(|stream| {
                super::set_socket_options(&stream).map(|()| QuickAckStream(stream))
            });
            match stream {
                Ok(stream) => {
                    let into_socket = |stream: QuickAckStream| stream.0.into_std();
                    serve_until_detached(node, connection, stream, unread, into_socket).await;
                }
                Err(error) => {
                    connection.close(&format!("its socket cannot be set up: {error}"));
                    end_connection(&node, &connection).await;
                }
            }
        })
    }

    fn restart(
        &self,
        node: &Arc<Node>,
        connection: &Arc<Connection>,
        compound: SuspendedCompound,
    ) -> BoxFuture<'static, ()> {
        restart_compound(node, connection, compound)
    }
}
