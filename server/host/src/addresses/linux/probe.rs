//! Probes the network of an interface for the host that has an address, by raw sockets.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto};

use super::link::{LinkSocket, try_receive};
use crate::addresses::conflict::AddressProbe;
use crate::addresses::frames;
use crate::addresses::frames::HardwareAddress;

const TYPE_ARP: u16 = 0x0806;
/// The longest frame with a reply, in bytes.
const FRAME_MAX: usize = 2_048;

/// A probe for one address: ARP for IPv4, neighbour discovery for IPv6.
pub struct RawSocketProbe {
    address: IpAddr,
    probe_frame: Vec<u8>,
    /// Sends the requests, and receives ARP.
    link: LinkSocket,
    /// Receives ICMPv6.
    icmp: Option<OwnedFd>,
}

impl RawSocketProbe {
    /// Listens on the interface with this index and hardware address. No request is sent yet.
    pub fn open(
        index: u32,
        hardware: HardwareAddress,
        address: IpAddr,
    ) -> io::Result<RawSocketProbe> {
        let (link, icmp) = match address {
            IpAddr::V4(_) => (LinkSocket::listen(index, TYPE_ARP)?, None),
            IpAddr::V6(_) => {
                let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
                let family = AddressFamily::INET6;
                let kind = SocketType::RAW;
                let icmp = rustix::net::socket_with(family, kind, flags, Some(ipproto::ICMPV6))?;
                (LinkSocket::open(index)?, Some(icmp))
            }
        };
        Ok(RawSocketProbe {
            address,
            probe_frame: frames::address_probe(hardware, address),
            link,
            icmp,
        })
    }
}

impl AddressProbe for RawSocketProbe {
    fn send(&self) -> io::Result<()> {
        self.link.send(&self.probe_frame)
    }

    fn poll_reply(&self) -> io::Result<Option<HardwareAddress>> {
        let mut buffer = [0; FRAME_MAX];
        loop {
            let packet = match &self.icmp {
                Some(icmp) => try_receive(icmp, &mut buffer)?,
                None => self.link.receive(&mut buffer)?,
            };
            let Some(packet) = packet else { return Ok(None) };
            let found = match self.address {
                IpAddr::V4(address) => frames::arp_sender(packet, address),
                IpAddr::V6(address) => frames::advertised_hardware_address(packet, address),
            };
            if found.is_some() {
                return Ok(found);
            }
        }
    }
}
