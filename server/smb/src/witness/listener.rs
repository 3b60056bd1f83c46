//! A listener for remote procedure calls. It is open only while the node reaches a quorum: otherwise the
//! node would not learn that others are lost, and clients should register elsewhere.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::signal::Signal;
use holdfast_node::Node;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tracing::{info, warn};

use super::{Shared, connection};
use crate::transport::{prepare, refusal};

/// How often the node lease is checked.
const LEASE_POLL: Duration = Duration::from_millis(100);
/// Pause before another attempt to listen on an address.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Listener {
    pub(super) shared: Arc<Shared>,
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
async fn leaving(node: &Node, address: IpAddr) {
    while !node.addresses.refuses(address) {
        sleep(LEASE_POLL).await;
    }
}

impl Listener {
    /// Listens whenever the node reaches a quorum, until the service stops.
    pub(super) async fn run(self) {
        let node = &self.shared.node;
        while !self.is_over() {
            if !node.cluster.node_lease().is_connected() {
                sleep(LEASE_POLL).await;
                continue;
            }
            let listener = match TcpListener::bind(self.address).await {
                Ok(listener) => listener,
                Err(error) => {
                    let why = refusal(&error);
                    if node.service.cannot_listen(self.address, &why) {
                        warn!(address = %self.address, why, "cannot listen for the witness service");
                    }
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            node.service.need_not_listen(self.address);
            info!(address = %self.address, "listening for the witness service");
            let _on = (self.role == ListenerRole::Service).then(|| node.witness.listens());
            let closed = Arc::new(Signal::new());
            self.accept_all(&listener, &closed).await;
            closed.raise();
        }
        node.service.need_not_listen(self.address);
    }

    fn is_over(&self) -> bool {
        let node = &self.shared.node;
        let has_lost_address = self.role == ListenerRole::FloatingAddress
            && !node.addresses.held().contains(&self.address.ip());
        has_lost_address || self.shared.stop.is_raised() || node.cluster.node_lease().is_fenced()
    }

    async fn accept_all(&self, listener: &TcpListener, closed: &Arc<Signal>) {
        while !self.is_over() && self.shared.node.cluster.node_lease().is_connected() {
            tokio::select! {
                biased;
                accepted = listener.accept() => match accepted {
                    Ok((stream, peer)) => self.take(stream, peer, closed),
                    Err(error) => {
                        warn!(%error, "cannot accept a connection to the witness service");
                        sleep(RETRY_PAUSE).await;
                    }
                },
                () = sleep(LEASE_POLL) => {}
            }
        }
    }

    fn take(&self, stream: TcpStream, peer: SocketAddr, closed: &Arc<Signal>) {
        let client = peer.ip().to_canonical();
        let Some(admitted) = self.shared.admit(client) else {
            info!(%peer, "refused a connection to the witness service: there are too many");
            return;
        };
        let local = stream.local_addr();
        let Ok(local) = prepare(&stream).and(local) else { return };
        let node = Arc::clone(&self.shared.node);
        let port = self.shared.port;
        let closed = Arc::clone(closed);
        tokio::spawn(async move {
            let _admitted = admitted;
            let ends = connection::Ends { client, local: local.ip().to_canonical(), port };
            tokio::select! {
                biased;
                () = closed.wait() => {}
                // The client would not notice that the address has gone.
                () = leaving(&node, ends.local) => {}
                why = connection::serve(&node, stream, ends) => {
                    info!(%peer, %why, "closed a connection to the witness service");
                }
            }
        });
    }
}
