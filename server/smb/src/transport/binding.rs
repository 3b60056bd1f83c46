//! Listening sockets for clients.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpListener;
#[cfg(not(madsim))]
use tokio::net::TcpSocket;

#[cfg(not(madsim))]
pub(crate) async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    listen(new_socket(address)?, address)
}

#[cfg(madsim)]
pub(crate) async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::bind(address).await
}

/// Begins to listen at an address that this host is about to get, so that no client is refused
/// there. `None` if that fails: the listener tries again when the host has the address, and reports
/// what is wrong.
#[cfg(not(madsim))]
pub fn bind_in_advance(address: SocketAddr) -> Option<TcpListener> {
    use rustix::net::sockopt::{set_ip_freebind, set_ipv6_freebind};

    let socket = new_socket(address).ok()?;
    match address {
        SocketAddr::V4(_) => set_ip_freebind(&socket, true).ok()?,
        SocketAddr::V6(_) => set_ipv6_freebind(&socket, true).ok()?,
    }
    listen(socket, address).ok()
}

/// The simulated network has no addresses that move.
#[cfg(madsim)]
pub fn bind_in_advance(_address: SocketAddr) -> Option<TcpListener> {
    None
}

#[cfg(not(madsim))]
fn new_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
}

/// All clients of a lost node arrive at once, and one whose SYN is dropped waits a second or more before it sends
/// another. The backlog therefore has room for all, as far as `net.core.somaxconn` allows.
#[cfg(not(madsim))]
fn listen(socket: TcpSocket, address: SocketAddr) -> io::Result<TcpListener> {
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(holdfast_node::limits::CONNECTIONS_MAX as u32)
}

/// Explains to an administrator why an address cannot be listened on.
pub(crate) fn explain_bind_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::PermissionDenied => format!(
            "{error}; below port 1024 a node that is not root needs CAP_NET_BIND_SERVICE (systemd: \
             AmbientCapabilities=CAP_NET_BIND_SERVICE)"
        ),
        _ => error.to_string(),
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use std::net::TcpStream;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn hundreds_of_clients_can_connect_before_one_is_accepted() {
        let host_limit = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        let listener = bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        // A connection stays in the backlog after its client has closed it.
        for client in 0..host_limit.trim().parse::<usize>().unwrap().min(500) {
            let connected = TcpStream::connect_timeout(&address, Duration::from_secs(30));
            assert!(connected.is_ok(), "client {client}: {connected:?}");
        }
    }
}
