//! The UDP sockets of QUIC listeners.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use holdfast_cluster::command::ClientPath;
use quinn::udp::{Transmit, UdpSocketState};
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

/// All clients of an address share its socket. The kernel grants at most `net.core.rmem_max` and `wmem_max`.
const BUFFER_SIZE: usize = 8 << 20;

/// Opens the socket for an address of `quic.listen`.
pub(super) fn bind_fixed(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = create(address)?;
    rustix::net::bind(&socket, &address)?;
    // Floating addresses get sockets beside the wildcard. Set before the bind, this would hide that the port is in use.
    sockopt::set_socket_reuseport(&socket, address.ip().is_unspecified())?;
    Ok(socket)
}

/// Opens the socket for a floating address that this host is about to get.
pub(super) fn bind_floating(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = create(address)?;
    let set_freebind = |enabled| match address {
        SocketAddr::V4(_) => sockopt::set_ip_freebind(&socket, enabled),
        SocketAddr::V6(_) => sockopt::set_ipv6_freebind(&socket, enabled),
    };
    sockopt::set_socket_reuseport(&socket, true)?;
    set_freebind(true)?;
    rustix::net::bind(&socket, &address)?;
    // The socket must send nothing once the address has left this host.
    set_freebind(false)?;
    Ok(socket)
}

fn create(address: SocketAddr) -> io::Result<UdpSocket> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_recv_buffer_size(&socket, BUFFER_SIZE)?;
    sockopt::set_socket_send_buffer_size(&socket, BUFFER_SIZE)?;
    Ok(socket.into())
}

/// True if a socket at `address` receives what the client of `path` sends.
pub(super) fn covers(address: SocketAddr, path: ClientPath) -> bool {
    let is_wildcard =
        address.ip().is_unspecified() && (address.is_ipv6() || path.address.is_ipv4());
    address.port() == path.port && (is_wildcard || address.ip() == path.address)
}

/// Sends a datagram to the client of `path`, from the address to which that client has connected.
pub(super) fn send_on_path(
    socket: &UdpSocket,
    state: &UdpSocketState,
    path: ClientPath,
    contents: &[u8],
) -> io::Result<()> {
    let is_ipv6 = socket.local_addr()?.is_ipv6();
    let for_socket = |address| match address {
        IpAddr::V4(address) if is_ipv6 => IpAddr::V6(address.to_ipv6_mapped()),
        other => other,
    };
    let transmit = Transmit {
        destination: SocketAddr::new(for_socket(path.client), path.client_port),
        src_ip: Some(for_socket(path.address)),
        contents,
        ecn: None,
        segment_size: None,
    };
    state.try_send(socket.into(), &transmit)
}
