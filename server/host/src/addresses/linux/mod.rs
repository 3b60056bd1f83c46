//! An Ethernet interface of this host, accessed by netlink and raw sockets.

mod interfaces;
mod link;
pub(crate) mod netlink;
mod probe;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_cluster::command::ClientPath;
use parking_lot::Mutex;
use rustix::net::{AddressFamily, Protocol, SendFlags, SocketFlags, SocketType, ipproto};
use rustix::thread::{CapabilitySet, capabilities};
use socket2::Socket;

use super::conflict::AddressProbe;
use super::frames::HardwareAddress;
use super::{FloatingAddressPort, frames};
pub use interfaces::HostInterfaces;
use probe::RawSocketProbe;

use link::LinkSocket;
use netlink::{AssignedAddress, LinkState, NetlinkSocket};

/// How to give the process the capabilities that it needs.
const CAPABILITY_REMEDY: &str = "run it as root, or with AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW in its \
     systemd unit, or leave [addresses] out of its settings";

/// Why an interface cannot carry floating addresses.
#[derive(Debug, thiserror::Error)]
pub enum InterfaceError {
    #[error(transparent)]
    UnknownCapabilities(rustix::io::Errno),
    #[error("floating addresses need {0}, which this process does not have: {CAPABILITY_REMEDY}")]
    MissingCapability(&'static str),
    #[error("there is no interface \"{name}\" on this host ({error}); \"ip link\" lists them")]
    NotFound { name: String, error: io::Error },
    #[error(
        "interface \"{0}\" is not an Ethernet interface, so addresses cannot be announced on it: \
         name the interface through which clients reach this host"
    )]
    NotEthernet(String),
    #[error("interface \"{name}\": {error}")]
    Io { name: String, error: io::Error },
}

/// The interface that the configuration names.
#[derive(Debug)]
pub struct HostInterface {
    name: String,
    netlink: Mutex<NetlinkSocket>,
    binding: Mutex<InterfaceBinding>,
}

/// The interface that has the configured name now. If the interface is created again, it has another index.
#[derive(Debug)]
struct InterfaceBinding {
    index: u32,
    link: LinkSocket,
}

impl HostInterface {
    /// Opens everything that is needed to carry addresses on the interface with this name.
    ///
    /// # Errors
    /// There is no such interface, it is not an Ethernet interface, or this process lacks a
    /// capability. The text says what to do.
    pub fn open(name: &str) -> Result<HostInterface, InterfaceError> {
        let effective = capabilities(None).map_err(InterfaceError::UnknownCapabilities)?.effective;
        for (capability, text) in
            [(CapabilitySet::NET_ADMIN, "CAP_NET_ADMIN"), (CapabilitySet::NET_RAW, "CAP_NET_RAW")]
        {
            if !effective.contains(capability) {
                return Err(InterfaceError::MissingCapability(text));
            }
        }
        let failed = |error| InterfaceError::Io { name: name.to_owned(), error };
        let mut netlink = NetlinkSocket::open().map_err(failed)?;
        let index = link::index_of(name)
            .map_err(|error| InterfaceError::NotFound { name: name.to_owned(), error })?;
        if netlink.link(index).map_err(failed)?.hardware.is_none() {
            return Err(InterfaceError::NotEthernet(name.to_owned()));
        }
        let link = LinkSocket::open(index).map_err(failed)?;
        let netlink = Mutex::new(netlink);
        let binding = Mutex::new(InterfaceBinding { index, link });
        Ok(HostInterface { name: name.to_owned(), netlink, binding })
    }

    fn addresses(&self) -> io::Result<Vec<AssignedAddress>> {
        let index = self.index();
        self.netlink.lock().addresses(index)
    }

    fn hardware(&self) -> io::Result<HardwareAddress> {
        let hardware = self.link()?.hardware;
        hardware.ok_or_else(|| io::Error::other("it has no hardware address"))
    }

    fn index(&self) -> u32 {
        self.binding.lock().index
    }

    fn link(&self) -> io::Result<LinkState> {
        let index = self.index();
        self.netlink.lock().link(index)
    }

    fn refresh_binding(&self) -> io::Result<()> {
        let index = link::index_of(&self.name)?;
        let mut binding = self.binding.lock();
        if binding.index != index {
            *binding = InterfaceBinding { index, link: LinkSocket::open(index)? };
        }
        Ok(())
    }
}

impl FloatingAddressPort for HostInterface {
    fn check_usable(&self) -> io::Result<()> {
        self.refresh_binding()?;
        match self.link()? {
            LinkState { hardware: None, .. } => {
                Err(io::Error::other("it is not an Ethernet interface"))
            }
            LinkState { up: false, .. } => {
                Err(io::Error::other(format!("interface \"{}\" is down", self.name)))
            }
            LinkState { .. } => Ok(()),
        }
    }

    fn assigned_addresses(&self) -> io::Result<Vec<IpAddr>> {
        Ok(self.addresses()?.into_iter().map(|assigned| assigned.address).collect())
    }

    fn networks(&self) -> io::Result<Vec<(IpAddr, u8)>> {
        let assigned = self.addresses()?.into_iter();
        Ok(assigned.map(|assigned| (assigned.address, assigned.prefix)).collect())
    }

    fn open_probe(&self, address: IpAddr) -> io::Result<Box<dyn AddressProbe>> {
        Ok(Box::new(RawSocketProbe::open(self.index(), self.hardware()?, address)?))
    }

    fn add(&self, address: IpAddr, lifetime: Duration) -> io::Result<()> {
        let index = self.index();
        self.netlink.lock().add_address(index, address, lifetime)
    }

    fn remove(&self, address: IpAddr) -> io::Result<()> {
        let index = self.index();
        self.netlink.lock().remove_address(index, address)
    }

    fn announce(&self, address: IpAddr) -> io::Result<()> {
        let hardware = self.hardware()?;
        for frame in frames::announcements(hardware, address) {
            self.binding.lock().link.send(&frame)?;
        }
        Ok(())
    }

    fn send_tickle_ack(&self, path: ClientPath) -> io::Result<()> {
        let segment =
            frames::tickle_ack((path.address, path.port), (path.client, path.client_port));
        send_raw(path, ipproto::TCP, &segment)
    }
}

/// Sends a small UDP datagram from a floating address to a client, whether or not this host has the address.
pub fn send_udp_datagram(path: ClientPath, payload: &[u8]) -> io::Result<()> {
    let datagram =
        frames::udp_datagram((path.address, path.port), (path.client, path.client_port), payload);
    send_raw(path, ipproto::UDP, &datagram)
}

/// Sends an IP packet from a floating address to a client.
fn send_raw(path: ClientPath, protocol: Protocol, body: &[u8]) -> io::Result<()> {
    let family = match path.address {
        IpAddr::V4(_) => AddressFamily::INET,
        IpAddr::V6(_) => AddressFamily::INET6,
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(family, SocketType::RAW, flags, Some(protocol))?;
    // The address may have moved to another host already.
    let socket = Socket::from(socket);
    match path.address {
        IpAddr::V4(_) => socket.set_ip_transparent_v4(true)?,
        IpAddr::V6(_) => socket.set_ip_transparent_v6(true)?,
    }
    // The kernel writes the IP header, with the address to which the socket is bound.
    rustix::net::bind(&socket, &SocketAddr::new(path.address, 0))?;
    let to = SocketAddr::new(path.client, 0);
    rustix::net::sendto(&socket, body, SendFlags::empty(), &to)?;
    Ok(())
}
