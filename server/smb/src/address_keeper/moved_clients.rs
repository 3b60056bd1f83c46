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
use tokio::time::{Instant, sleep, timeout};

use super::tickle;

/// How long one attempt to connect to the next holder may take.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(10);
/// Pause after an attempt that was refused.
const RETRY_PAUSE: Duration = Duration::from_millis(2);
/// How long a next holder is waited for. Its clients get their tickle ACKs in any case.
const NEXT_HOLDER_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay of a second round of tickle ACKs, because segments get lost. Clients respond to them at
/// most twice a second.
const TICKLE_REPEAT_DELAY: Duration = Duration::from_millis(600);

/// Makes clients of one address notice that it has moved, as soon as its next holder serves it.
/// `tcp_port` is where nodes listen; the port of a client's path may be that of QUIC.
pub async fn tickle_once_served(
    port: Arc<dyn FloatingAddressPort>,
    tcp_port: Option<u16>,
    clients: Vec<ClientPath>,
) {
    let Some(first) = clients.first() else { return };
    let address = SocketAddr::new(first.address, tcp_port.unwrap_or(first.port));
    let started_at = Instant::now();
    while !is_served(address).await && started_at.elapsed() < NEXT_HOLDER_TIMEOUT {
        sleep(RETRY_PAUSE).await;
    }
    tickle(&*port, &clients).await;
    // A node that stops does not wait for that.
    task::spawn(async move {
        sleep(TICKLE_REPEAT_DELAY).await;
        tickle(&*port, &clients).await;
    });
}

async fn is_served(address: SocketAddr) -> bool {
    matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}
