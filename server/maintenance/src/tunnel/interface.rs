//! The network interface of the tunnel.

use std::io;
use std::net::{IpAddr, UdpSocket};

use anyhow::{Context, anyhow};
use holdfast_admin::drill::MIRROR_PORT;
use holdfast_host::own_address::is_address_of_this_host;
use holdfast_host::wireguard::{WireGuardInterface, WireGuardKey};
use holdfast_mounter::drbd::{TUNNEL_ADDRESSES, TUNNEL_NETWORK};
use holdfast_system::program::{Program, locate};
use rustix::net::sockopt;

use super::settings::{TunnelPeer, TunnelSettings};

pub const INTERFACE: &str = "holdfast-mirror";
const IP_PACKAGE: &str = "iproute2";
/// Both ends send, so that a host which has started again is reached at once, also behind a stateful firewall.
const KEEPALIVE_SECONDS: u16 = 5;
/// The headers of IPv6, UDP and WireGuard.
const OVERHEAD_BYTES: u32 = 40 + 8 + 32;
const ETHERNET_MTU: u32 = 1500;

/// Fails with the reason if this host cannot have the tunnel. Loads the kernel's module.
pub fn check_host() -> anyhow::Result<()> {
    open()?;
    locate("ip", IP_PACKAGE).map_err(|_| anyhow!("this host lacks the package {IP_PACKAGE}"))?;
    Ok(())
}

fn open() -> anyhow::Result<WireGuardInterface> {
    WireGuardInterface::open(INTERFACE).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => anyhow!("this host's kernel has no WireGuard"),
        _ => anyhow!("this host cannot use WireGuard: {error}"),
    })
}

fn ip(arguments: &[&str]) -> anyhow::Result<()> {
    Ok(Program::system("ip", IP_PACKAGE, arguments)?.run().map(drop)?)
}

/// Returns the public key. Sessions with the peers that stay are not disturbed.
pub(super) fn configure(settings: &TunnelSettings) -> anyhow::Result<WireGuardKey> {
    configure_with(settings, &settings.peers())
}

pub(super) fn configure_with(
    settings: &TunnelSettings,
    peers: &[TunnelPeer],
) -> anyhow::Result<WireGuardKey> {
    let mut interface = match open() {
        Err(error) if is_address_of_this_host(settings.address.into()) => return Err(error),
        Err(error) => return reserve_address(settings).and(Err(error)),
        Ok(interface) => interface,
    };
    let found = interface.state()?;
    if found.is_none() {
        ip(&["link", "add", INTERFACE, "type", "wireguard"])?;
    }
    // The key is set last, so that an interface with a key is complete.
    if found.is_none_or(|state| state.public_key.is_none()) {
        set_addresses(settings)?;
        interface.set_identity(&settings.private_key, MIRROR_PORT).map_err(|error| {
            anyhow!(
                "WireGuard cannot use UDP port {MIRROR_PORT}: {error}. `ss -lunp` shows who has it"
            )
        })?;
    }
    let state = interface.state()?.with_context(|| format!("{INTERFACE} has been removed"))?;
    for known in &state.peers {
        if peers.iter().all(|peer| peer.public_key != known.public_key) {
            interface.remove_peer(&known.public_key)?;
        }
    }
    for peer in peers {
        if state.peers.iter().all(|known| known.public_key != peer.public_key) {
            let mtu =
                path_mtu(peer.endpoint).unwrap_or(ETHERNET_MTU).saturating_sub(OVERHEAD_BYTES);
            ip(&["link", "set", INTERFACE, "mtu", &mtu.to_string()])?;
            let endpoint = (peer.endpoint, MIRROR_PORT).into();
            interface.add_peer(&peer.public_key, endpoint, peer.address, KEEPALIVE_SECONDS)?;
        }
    }
    state.public_key.with_context(|| format!("{INTERFACE} has lost its key"))
}

fn network() -> String {
    format!("{}/{}", TUNNEL_NETWORK.0, TUNNEL_NETWORK.1)
}

/// Makes a missing tunnel no worse than a cut link. `drbdadm` refuses every command unless the host has its address, and
/// DRBD's packets would leave by the default route, in clear.
fn reserve_address(settings: &TunnelSettings) -> anyhow::Result<()> {
    ip(&["route", "replace", "unreachable", &network(), "metric", "4096"])?;
    ip(&["address", "replace", &format!("{}/32", settings.address), "scope", "link", "dev", "lo"])
}

fn set_addresses(settings: &TunnelSettings) -> anyhow::Result<()> {
    reserve_address(settings)?;
    let address = format!("{}/{}", settings.address, TUNNEL_NETWORK.1);
    ip(&["address", "replace", &address, "scope", "link", "dev", INTERFACE])?;
    ip(&["link", "set", INTERFACE, "up"])
}

/// Asks the routing table. Fails while there is no route, as early in a boot.
fn path_mtu(destination: IpAddr) -> io::Result<u32> {
    let socket = UdpSocket::bind(if destination.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.connect((destination, MIRROR_PORT))?;
    Ok(if destination.is_ipv4() { sockopt::ip_mtu(&socket)? } else { sockopt::ipv6_mtu(&socket)? })
}

/// For a new private key, which an existing interface would not get.
pub(super) fn recreate(settings: &TunnelSettings) -> anyhow::Result<WireGuardKey> {
    remove()?;
    configure(settings)
}

pub(super) fn remove() -> anyhow::Result<()> {
    // A kernel without WireGuard has no such interface.
    if let Ok(mut interface) = open()
        && interface.state()?.is_some()
    {
        ip(&["link", "delete", INTERFACE])?;
    }
    if TUNNEL_ADDRESSES.into_iter().any(|address| is_address_of_this_host(address.into())) {
        ip(&["address", "flush", "dev", "lo", "to", &network()])?;
    }
    Ok(())
}

/// True if UDP packets have passed in both directions.
pub(super) fn has_shaken_hands() -> anyhow::Result<bool> {
    Ok(open()?.state()?.is_some_and(|state| state.peers.iter().any(|peer| peer.has_shaken_hands)))
}
