//! The transport in the simulator, which has its own network.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tonic::transport::server::Router;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::ConnectError;
use super::PeerSecurity;
use crate::peer_address::PeerAddress;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens the streams to one other node.
pub struct PeerDialer {
    address: PeerAddress,
}

impl PeerDialer {
    /// Dials the node at that address.
    pub fn new(_peer: u64, address: PeerAddress, _security: PeerSecurity) -> PeerDialer {
        PeerDialer { address }
    }

    /// A new connection.
    ///
    /// # Errors
    /// Why there is none.
    pub async fn dial(&self) -> Result<(Channel, RemotePeer), ConnectError> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address))
            .map_err(ConnectError::new)?
            .connect_timeout(CONNECT_TIMEOUT);
        let channel = endpoint.connect().await.map_err(ConnectError::new)?;
        Ok((channel, RemotePeer))
    }

    /// None: the simulated network resolves names by itself.
    pub fn last_connected_address(&self) -> Option<SocketAddr> {
        None
    }

    /// Explains the failure of a call on a new connection.
    pub fn explain(&self, status: &Status) -> ConnectError {
        ConnectError::new(status)
    }
}

/// The other end of a connection. The simulator does not authenticate it.
#[derive(Clone, Debug)]
pub struct RemotePeer;

impl RemotePeer {
    /// The sender of that request.
    ///
    /// # Errors
    /// None in the simulator.
    pub fn of<T>(_request: &Request<T>) -> Result<RemotePeer, Status> {
        Ok(RemotePeer)
    }

    /// Every end may act as every node.
    ///
    /// # Errors
    /// None in the simulator.
    pub fn verify_node_id(&self, _node: u64) -> Result<(), ConnectError> {
        Ok(())
    }

    /// Never resolves, because there are no certificates.
    pub async fn wait_credentials_replaced(&self) {
        std::future::pending().await
    }

    /// Never resolves, because there are no certificates.
    pub async fn wait_untrusted(&self) -> String {
        std::future::pending().await
    }
}

/// The address at which the other nodes reach this one.
pub struct PeerListener(SocketAddr);

impl PeerListener {
    /// The simulator's transport takes the address when it serves.
    ///
    /// # Errors
    /// None in the simulator.
    pub async fn bind(address: SocketAddr) -> io::Result<PeerListener> {
        Ok(PeerListener(address))
    }

    /// Serves until `until` resolves.
    ///
    /// # Errors
    /// The address is taken, or accepting fails.
    pub async fn serve(
        self,
        router: Router,
        _security: PeerSecurity,
        until: impl Future<Output = ()>,
    ) -> Result<(), tonic::transport::Error> {
        router.serve_with_shutdown(self.0, until).await
    }
}
