//! Searches the network of an interface for the host that has an address, by raw sockets.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto};

use super::link::{LinkSocket, received};
use crate::addresses::frames;
use crate::addresses::frames::HardwareAddress;
use crate::addresses::search::AddressSearch;

const TYPE_ARP: u16 = 0x0806;
/// The longest frame with a reply, in bytes.
const FRAME_MAX: usize = 2_048;

/// A search for one address.
pub struct HostSearch {
    address: IpAddr,
    question: Vec<u8>,
    /// Sends the requests, and receives ARP.
    link: LinkSocket,
    /// Receives ICMPv6.
    icmp: Option<OwnedFd>,
}

impl HostSearch {
    /// Listens on the interface with this index and hardware address. No request is sent yet.
    pub fn open(index: u32, hardware: HardwareAddress, address: IpAddr) -> io::Result<HostSearch> {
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
        Ok(HostSearch { address, question: frames::question(hardware, address), link, icmp })
    }
}

impl AddressSearch for HostSearch {
    fn ask(&self) -> io::Result<()> {
        self.link.send(&self.question)
    }

    fn answer(&self) -> io::Result<Option<HardwareAddress>> {
        let mut buffer = [0; FRAME_MAX];
        loop {
            let packet = match &self.icmp {
                Some(icmp) => received(icmp, &mut buffer)?,
                None => self.link.receive(&mut buffer)?,
            };
            let Some(packet) = packet else { return Ok(None) };
            let found = match self.address {
                IpAddr::V4(address) => frames::arp_sender(packet, address),
                IpAddr::V6(address) => frames::advertiser(packet, address),
            };
            if found.is_some() {
                return Ok(found);
            }
        }
    }
}
