//! Clients of a floating address that this node has given to another one.
//!
//! A client whose connection is closed connects again at once. If its address is on no node at that
//! moment, its TCP only tries again after a second. So the address goes first, and its clients
//! notice nothing. Once the next holder serves the address, this node sends them tickle ACKs. Their
//! responses reach the next holder, which resets the connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::ClientPath;
use holdfast_cluster::task;
use holdfast_host::addresses::FloatingAddressPort;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::tickle;

/// How long one attempt to connect to the next holder may take.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(10);
/// Pause after an attempt that was refused.
const RETRY_PAUSE: Duration = Duration::from_millis(2);
/// How long a next holder is waited for.
const NEXT_HOLDER_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay of a second round of tickle ACKs, because segments get lost. Clients respond to them at
/// most twice a second.
const TICKLE_REPEAT_DELAY: Duration = Duration::from_millis(600);

/// The connections through one address.
pub struct MovedClients {
    pub port: Arc<dyn FloatingAddressPort>,
    /// Where nodes listen. The port of a client's path may be that of QUIC.
    pub tcp_port: Option<u16>,
    pub paths: Vec<ClientPath>,
}

impl MovedClients {
    /// Makes the clients notice the move as soon as the next holder serves the address. Drops `_pending` then.
    pub async fn tickle_once_served(self, _pending: watch::Receiver<()>) {
        let Some(first) = self.paths.first() else { return };
        let address = SocketAddr::new(first.address, self.tcp_port.unwrap_or(first.port));
        let served = async {
            while !is_served(address).await {
                sleep(RETRY_PAUSE).await;
            }
        };
        // After a tickle ACK that comes too early, a client ignores the next one for half a second.
        if timeout(NEXT_HOLDER_TIMEOUT, served).await.is_err() {
            // The log tells the next holder about the first connection of each session.
            return;
        }
        tickle(&*self.port, &self.paths).await;
        task::spawn(async move {
            sleep(TICKLE_REPEAT_DELAY).await;
            tickle(&*self.port, &self.paths).await;
        });
    }
}

async fn is_served(address: SocketAddr) -> bool {
    matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}
