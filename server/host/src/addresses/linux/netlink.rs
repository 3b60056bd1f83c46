//! Requests to the kernel about interfaces (rtnetlink(7)): reading a link, reading its addresses,
//! and adding or removing an address. Numbers are in the host's byte order.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt};

use crate::addresses::frames::HardwareAddress;

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const RTM_NEWLINK: u16 = 16;
const RTM_GETLINK: u16 = 18;
const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const RTM_GETADDR: u16 = 22;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_ACK: u16 = 4;
const NLM_F_DUMP: u16 = 0x300;
const NLM_F_REPLACE: u16 = 0x100;
const NLM_F_CREATE: u16 = 0x400;
const IFLA_ADDRESS: u16 = 1;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_CACHEINFO: u16 = 6;
const IFA_FLAGS: u16 = 8;
/// No duplicate address detection, which takes a second. The log gives an address to one node only.
const IFA_F_NODAD: u32 = 2;
const ARPHRD_ETHER: u16 = 1;
const IFF_UP: u32 = 1;
const IFF_LOWER_UP: u32 = 1 << 16;
const HEADER: usize = 16;
/// Length of the header in messages about a link. The header in messages about an address is half as long.
const LINK_HEADER: usize = 16;
const ADDRESS_HEADER: usize = 8;
/// The kernel answers at once. This timeout only prevents waiting forever.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// State of an interface.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkState {
    /// Hardware address. `None` if this is no Ethernet interface.
    pub hardware: Option<HardwareAddress>,
    /// True if the interface is switched on and its cable is connected.
    pub up: bool,
}

/// An address on an interface.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AssignedAddress {
    /// Index of the interface.
    pub index: u32,
    pub address: IpAddr,
    /// Length of the network prefix, in bits.
    pub prefix: u8,
}

/// A netlink socket.
#[derive(Debug)]
pub struct NetlinkSocket {
    socket: OwnedFd,
    sequence: u32,
}

impl NetlinkSocket {
    pub fn open() -> io::Result<NetlinkSocket> {
        let flags = SocketFlags::CLOEXEC;
        let socket =
            rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
        sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, Some(REPLY_TIMEOUT))?;
        rustix::net::bind(&socket, &SocketAddrNetlink::new(0, 0))?;
        Ok(NetlinkSocket { socket, sequence: 0 })
    }

    /// Reads the state of an interface.
    pub fn link(&mut self, index: u32) -> io::Result<LinkState> {
        let mut body = vec![0; LINK_HEADER];
        body[4..8].copy_from_slice(&index.to_ne_bytes());
        let mut link = None;
        self.ask(RTM_GETLINK, NLM_F_ACK, &body, |kind, body| {
            if kind == RTM_NEWLINK && body.len() >= LINK_HEADER && number(&body[4..8]) == index {
                let ethernet = body[2..4] == ARPHRD_ETHER.to_ne_bytes();
                let flags = number(&body[8..12]);
                let address =
                    attributes(&body[LINK_HEADER..]).find(|(kind, _)| *kind == IFLA_ADDRESS);
                let hardware = address.and_then(|(_, value)| value.try_into().ok());
                link = Some(LinkState {
                    hardware: hardware.filter(|_| ethernet),
                    up: flags & (IFF_UP | IFF_LOWER_UP) == IFF_UP | IFF_LOWER_UP,
                });
            }
        })?;
        link.ok_or_else(|| io::Error::other("the interface does not exist"))
    }

    /// The addresses on an interface.
    pub fn addresses(&mut self, index: u32) -> io::Result<Vec<AssignedAddress>> {
        let all = self.all_addresses()?;
        Ok(all.into_iter().filter(|assigned| assigned.index == index).collect())
    }

    /// Every address of this host.
    pub fn all_addresses(&mut self) -> io::Result<Vec<AssignedAddress>> {
        let mut found = Vec::new();
        self.ask(RTM_GETADDR, NLM_F_DUMP, &[0; ADDRESS_HEADER], |kind, body| {
            if kind != RTM_NEWADDR || body.len() < ADDRESS_HEADER {
                return;
            }
            let prefix = body[1];
            let index = number(&body[4..8]);
            let of = |wanted| attributes(&body[ADDRESS_HEADER..]).find(|(kind, _)| *kind == wanted);
            // For IPv4, the local address. The other one is the remote end's if there is one.
            if let Some((_, value)) = of(IFA_LOCAL).or_else(|| of(IFA_ADDRESS)) {
                let four = <[u8; 4]>::try_from(value).map(IpAddr::from);
                let sixteen = || <[u8; 16]>::try_from(value).map(IpAddr::from);
                let address = four.or_else(|_| sixteen());
                found.extend(address.map(|address| AssignedAddress { index, address, prefix }));
            }
        })?;
        Ok(found)
    }

    /// Puts an address on an interface for some time, or renews it there. It is a host address, so that
    /// no other address depends on it. This host does not choose it as the source of its own connections.
    pub fn add_address(
        &mut self,
        index: u32,
        address: IpAddr,
        lifetime: Duration,
    ) -> io::Result<()> {
        let mut body = about(index, address);
        let valid = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX).max(1);
        let preferred = 0u32;
        let times = [preferred, valid, 0, 0].map(u32::to_ne_bytes).concat();
        attribute(&mut body, IFA_CACHEINFO, &times);
        attribute(&mut body, IFA_FLAGS, &IFA_F_NODAD.to_ne_bytes());
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
        self.ask(RTM_NEWADDR, flags, &body, |_, _| {})
    }

    /// Removes an address from an interface, if it is there.
    pub fn remove_address(&mut self, index: u32, address: IpAddr) -> io::Result<()> {
        let removed = self.ask(RTM_DELADDR, NLM_F_ACK, &about(index, address), |_, _| {});
        // The interface itself may be gone, and its addresses with it.
        let absent = [Errno::ADDRNOTAVAIL, Errno::NODEV].map(|error| Some(error.raw_os_error()));
        match removed {
            Err(error) if absent.contains(&error.raw_os_error()) => Ok(()),
            other => other,
        }
    }

    /// Sends a request, and calls `each` with every message of the reply.
    fn ask(
        &mut self,
        kind: u16,
        flags: u16,
        body: &[u8],
        mut each: impl FnMut(u16, &[u8]),
    ) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);
        let length = (HEADER + body.len()) as u32;
        let mut message = length.to_ne_bytes().to_vec();
        message.extend_from_slice(&kind.to_ne_bytes());
        message.extend_from_slice(&(NLM_F_REQUEST | flags).to_ne_bytes());
        message.extend_from_slice(&self.sequence.to_ne_bytes());
        message.extend_from_slice(&[0; 4]);
        message.extend_from_slice(body);
        let kernel = SocketAddrNetlink::new(0, 0);
        rustix::net::sendto(&self.socket, &message, SendFlags::empty(), &kernel)?;
        let mut buffer = vec![0; 64 << 10];
        loop {
            let (_, received) =
                rustix::net::recv(&self.socket, &mut buffer[..], RecvFlags::empty())?;
            let mut rest = &buffer[..received.min(buffer.len())];
            while rest.len() >= HEADER {
                let length = (number(&rest[..4]) as usize).clamp(HEADER, rest.len());
                let kind = u16::from_ne_bytes([rest[4], rest[5]]);
                let body = &rest[HEADER..length];
                // Messages that reply to an earlier request are skipped.
                if number(&rest[8..12]) == self.sequence {
                    match kind {
                        NLMSG_DONE => return Ok(()),
                        NLMSG_ERROR => return acknowledged(body),
                        kind => each(kind, body),
                    }
                }
                rest = &rest[length.next_multiple_of(4).min(rest.len())..];
            }
        }
    }
}

/// Body of a message about an address with a prefix for a single host.
fn about(index: u32, address: IpAddr) -> Vec<u8> {
    let (family, octets) = match address {
        IpAddr::V4(address) => (AddressFamily::INET, address.octets().to_vec()),
        IpAddr::V6(address) => (AddressFamily::INET6, address.octets().to_vec()),
    };
    let mut body = vec![family.as_raw() as u8, octets.len() as u8 * 8, 0, 0];
    body.extend_from_slice(&index.to_ne_bytes());
    attribute(&mut body, IFA_LOCAL, &octets);
    attribute(&mut body, IFA_ADDRESS, &octets);
    body
}

fn attribute(message: &mut Vec<u8>, kind: u16, value: &[u8]) {
    message.extend_from_slice(&(4 + value.len() as u16).to_ne_bytes());
    message.extend_from_slice(&kind.to_ne_bytes());
    message.extend_from_slice(value);
    message.resize(message.len().next_multiple_of(4), 0);
}

fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        if bytes.len() < 4 {
            return None;
        }
        let length = usize::from(u16::from_ne_bytes([bytes[0], bytes[1]])).clamp(4, bytes.len());
        let kind = u16::from_ne_bytes([bytes[2], bytes[3]]);
        let value = &bytes[4..length];
        bytes = &bytes[length.next_multiple_of(4).min(bytes.len())..];
        Some((kind, value))
    })
}

fn number(bytes: &[u8]) -> u32 {
    bytes.try_into().map_or(0, u32::from_ne_bytes)
}

/// Converts the kernel's acknowledgement of a request: 0, or the negative number of an error.
fn acknowledged(body: &[u8]) -> io::Result<()> {
    match body.get(..4).map(number).unwrap_or_default() as i32 {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(error.wrapping_neg())),
    }
}
