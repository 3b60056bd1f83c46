//! A listener for remote procedure calls. It is open only while the node reaches a quorum:
//! otherwise the node would not notice that others are lost, and clients should register elsewhere.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::task;
use holdfast_node::Node;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tracing::{info, warn};

use super::{WitnessServiceState, connection};
use crate::transport::{bind, explain_bind_error, set_socket_options};

/// How often the node lease is checked.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause before another attempt to listen on an address.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct RpcListener {
    pub(super) service: Arc<WitnessServiceState>,
    pub(super) address: SocketAddr,
    pub(super) role: ListenerRole,
}

/// What a listener is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ListenerRole {
    /// The configured address of the service. The node is a witness while it listens there.
    Service,
    /// The endpoint mapper's port at the configured address.
    EndpointMapper,
    /// Either port at a floating address. The listener ends when the node loses the address.
    FloatingAddress,
}

/// Returns once a floating address is about to move to another node.
async fn wait_until_leaving(node: &Node, address: IpAddr) {
    while !node.addresses.is_releasing(address) {
        sleep(LEASE_POLL_INTERVAL).await;
    }
}

impl RpcListener {
    /// Listens whenever the node reaches a quorum, until the service stops.
    pub(super) async fn run(self) {
        let node = &self.service.node;
        while !self.has_ended() {
            if !node.cluster.node_lease().is_connected() {
                sleep(LEASE_POLL_INTERVAL).await;
                continue;
            }
            let listener = match bind(self.address).await {
                Ok(listener) => listener,
                Err(error) => {
                    let why = explain_bind_error(&error);
                    if node.service.record_listen_error(self.address, &why) {
                        warn!(address = %self.address, why, "cannot listen for the witness service");
                    }
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            node.service.clear_listen_error(self.address);
            info!(address = %self.address, "listening for the witness service");
            let _listening =
                (self.role == ListenerRole::Service).then(|| node.witness.register_listener());
            let closed = Arc::new(OnceSignal::new());
            self.accept_all(&listener, &closed).await;
            closed.raise();
        }
        node.service.clear_listen_error(self.address);
    }

    fn has_ended(&self) -> bool {
        let node = &self.service.node;
        let has_lost_address = self.role == ListenerRole::FloatingAddress
            && !node.addresses.assigned().contains(&self.address.ip());
        has_lost_address || self.service.stop.is_raised() || node.cluster.node_lease().is_fenced()
    }

    async fn accept_all(&self, listener: &TcpListener, closed: &Arc<OnceSignal>) {
        while !self.has_ended() && self.service.node.cluster.node_lease().is_connected() {
            tokio::select! {
                biased;
                accepted = listener.accept() => match accepted {
                    Ok((stream, peer)) => self.accept_connection(stream, peer, closed),
                    Err(error) => {
                        warn!(%error, "cannot accept a connection to the witness service");
                        sleep(RETRY_PAUSE).await;
                    }
                },
                () = sleep(LEASE_POLL_INTERVAL) => {}
            }
        }
    }

    fn accept_connection(&self, stream: TcpStream, peer: SocketAddr, closed: &Arc<OnceSignal>) {
        let client = peer.ip().to_canonical();
        let Some(slot) = self.service.admit(client) else {
            info!(%peer, "refused a connection to the witness service: there are too many");
            return;
        };
        let local = stream.local_addr();
        let Ok(local) = set_socket_options(&stream).and(local) else { return };
        let node = Arc::clone(&self.service.node);
        let port = self.service.port;
        let closed = Arc::clone(closed);
        task::spawn(async move {
            let _slot = slot;
            let endpoints =
                connection::ConnectionEndpoints { client, local: local.ip().to_canonical(), port };
            tokio::select! {
                biased;
                () = closed.wait() => {}
                // The client would not notice that the address has gone.
                () = wait_until_leaving(&node, endpoints.local) => {}
                why = connection::serve(&node, stream, endpoints) => {
                    info!(%peer, %why, "closed a connection to the witness service");
                }
            }
        });
    }
}
