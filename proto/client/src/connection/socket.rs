//! Sets up TCP connections as clients of a file server do. Small messages are sent immediately, and a lost path is
//! noticed after about two seconds. With the system's timeouts, that takes minutes unless the other side resets the
//! connection.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::net::sockopt::{
    set_socket_keepalive, set_tcp_keepidle, set_tcp_keepintvl, set_tcp_user_timeout,
};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{BreakHandler, ClientConnection, ConnectionMonitor, LeaseCache, SharedConnection};

/// Time within which the other host must acknowledge data, in milliseconds. A slow or stopped server process
/// does not matter, because its host acknowledges.
const TCP_USER_TIMEOUT_MS: u32 = 1_000;
/// Time without data after which the connection probes the other host. Linux accepts whole seconds only.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

impl ClientConnection {
    /// Connects to a node within `limit`. Leases are recorded in `leases`, and their breaks are acknowledged
    /// immediately. With `use_system_timeouts`, neither keepalive nor `TCP_USER_TIMEOUT` is set.
    pub async fn open(
        address: SocketAddr,
        limit: Duration,
        use_system_timeouts: bool,
        monitor: Arc<dyn ConnectionMonitor>,
        leases: Arc<Mutex<LeaseCache>>,
    ) -> io::Result<ClientConnection> {
        let stream = timeout(limit, connect(address, use_system_timeouts)).await??;
        let (reader, mut writer) = stream.into_split();
        let (inner, frames) = SharedConnection::new(monitor, BreakHandler::Cache(leases));
        let writing = inner.clone();
        tokio::spawn(async move {
            writing.write_frames(&mut writer, frames).await;
            // The reader closes the socket, which [`CloseMode::Silent`] delays.
            writer.forget();
        });
        tokio::spawn(inner.clone().read(reader));
        Ok(ClientConnection(inner))
    }
}

async fn connect(address: SocketAddr, use_system_timeouts: bool) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    if use_system_timeouts {
        return Ok(stream);
    }
    set_socket_keepalive(&stream, true)?;
    set_tcp_keepidle(&stream, KEEPALIVE_INTERVAL)?;
    set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL)?;
    set_tcp_user_timeout(&stream, TCP_USER_TIMEOUT_MS)?;
    Ok(stream)
}
