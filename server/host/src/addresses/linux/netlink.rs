//! Requests to the kernel about interfaces (rtnetlink(7)): reading a link, reading its addresses, and adding or removing
//! an address. The socket also carries requests of generic netlink and of netfilter.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use netlink_packet_core::{
    DecodeError, Emitable, ErrorBuffer, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE,
    NLM_F_REQUEST, NetlinkBuffer, NetlinkMessage, NlasIterator, Parseable,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage,
};
use netlink_packet_route::link::{LinkFlags, LinkHeader, LinkLayerType, LinkMessage};
use rustix::io::Errno;
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{
    AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt,
};

use crate::addresses::frames::HardwareAddress;

/// Type of the message that acknowledges or refuses a request.
const NLMSG_ERROR: u16 = 2;
/// Type of the message that ends a dump.
const NLMSG_DONE: u16 = 3;
/// Length of `struct nlmsghdr`.
const MESSAGE_HEADER_LEN: usize = 16;
/// Length of `struct ifinfomsg`, which precedes the attributes of a link.
const LINK_HEADER_LEN: usize = 16;
/// Type of the attribute with the hardware address of a link.
const IFLA_ADDRESS: u16 = 1;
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
        NetlinkSocket::with_protocol(None)
    }

    pub fn open_generic() -> io::Result<NetlinkSocket> {
        NetlinkSocket::with_protocol(Some(netlink::GENERIC))
    }

    pub fn open_netfilter() -> io::Result<NetlinkSocket> {
        NetlinkSocket::with_protocol(Some(netlink::NETFILTER))
    }

    fn with_protocol(protocol: Option<Protocol>) -> io::Result<NetlinkSocket> {
        let flags = SocketFlags::CLOEXEC;
        let socket =
            rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?;
        sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, Some(REPLY_TIMEOUT))?;
        rustix::net::bind(&socket, &SocketAddrNetlink::new(0, 0))?;
        Ok(NetlinkSocket { socket, sequence: 0 })
    }

    /// Reads the state of an interface.
    pub fn link(&mut self, index: u32) -> io::Result<LinkState> {
        let mut request = LinkMessage::default();
        request.header.index = index;
        let replies = self.request(RouteNetlinkMessage::GetLink(request), NLM_F_ACK)?;
        let reply =
            replies.first().ok_or_else(|| io::Error::other("the interface does not exist"))?;
        parse_link(reply).map_err(io::Error::other)
    }

    /// The addresses on an interface.
    pub fn addresses(&mut self, index: u32) -> io::Result<Vec<AssignedAddress>> {
        let all = self.all_addresses()?;
        Ok(all.into_iter().filter(|assigned| assigned.index == index).collect())
    }

    /// Every address of this host.
    pub fn all_addresses(&mut self) -> io::Result<Vec<AssignedAddress>> {
        let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
        let replies = self.request(request, NLM_F_DUMP)?;
        // A dump also has the addresses of families other than IPv4 and IPv6, which cannot be parsed.
        let messages = replies.iter().filter_map(|reply| AddressMessage::parse(reply).ok());
        Ok(messages.filter_map(|message| assigned_address(&message)).collect())
    }

    /// Puts an address on an interface for some time, or renews it there. It is a host address, so that
    /// no other address depends on it. This host does not choose it as the source of its own connections.
    pub fn add_address(
        &mut self,
        index: u32,
        address: IpAddr,
        lifetime: Duration,
    ) -> io::Result<()> {
        let mut lifetimes = AddressCacheInfo::default();
        lifetimes.ifa_valid = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX).max(1);
        // The kernel does not choose a deprecated address as a source address.
        lifetimes.ifa_preferred = 0;
        let mut message = host_address_message(index, address);
        message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
        // Duplicate address detection would take a second. The log assigns an address to one node only.
        message.attributes.push(AddressAttribute::Flags(AddressFlags::NoDad));
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
        self.request(RouteNetlinkMessage::NewAddress(message), flags).map(drop)
    }

    /// Removes an address from an interface, if it is there.
    pub fn remove_address(&mut self, index: u32, address: IpAddr) -> io::Result<()> {
        let request = RouteNetlinkMessage::DelAddress(host_address_message(index, address));
        let removed = self.request(request, NLM_F_ACK).map(drop);
        // The interface itself may be gone, and its addresses with it.
        let absent = [Errno::ADDRNOTAVAIL, Errno::NODEV].map(|error| Some(error.raw_os_error()));
        match removed {
            Err(error) if absent.contains(&error.raw_os_error()) => Ok(()),
            other => other,
        }
    }

    /// Sends a request. Returns the payloads of the replies before the acknowledgement, or before the end of the dump.
    fn request(&mut self, request: RouteNetlinkMessage, flags: u16) -> io::Result<Vec<Vec<u8>>> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut message = NetlinkMessage::from(request);
        message.header.flags = NLM_F_REQUEST | flags;
        message.header.sequence_number = self.sequence;
        let mut bytes = Vec::new();
        message.emit(&mut bytes).map_err(io::Error::other)?;
        self.exchange(&bytes)
    }

    /// Like `request`, for a payload that the caller has encoded.
    pub fn request_raw(
        &mut self,
        kind: u16,
        flags: u16,
        payload: &[u8],
    ) -> io::Result<Vec<Vec<u8>>> {
        self.sequence = self.sequence.wrapping_add(1);
        let length = ((MESSAGE_HEADER_LEN + payload.len()) as u32).to_ne_bytes();
        let flags = (NLM_F_REQUEST | flags).to_ne_bytes();
        let sequence = self.sequence.to_ne_bytes();
        self.exchange(
            &[&length[..], &kind.to_ne_bytes(), &flags, &sequence, &[0; 4], payload].concat(),
        )
    }

    fn exchange(&mut self, bytes: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let kernel = SocketAddrNetlink::new(0, 0);
        rustix::net::sendto(&self.socket, bytes, SendFlags::empty(), &kernel)?;

        let mut payloads = Vec::new();
        let mut buffer = vec![0; 64 << 10];
        loop {
            let (_, received) =
                rustix::net::recv(&self.socket, &mut buffer[..], RecvFlags::empty())?;
            let mut rest = &buffer[..received.min(buffer.len())];
            while !rest.is_empty() {
                let reply = NetlinkBuffer::new(rest).map_err(io::Error::other)?;
                // Replies to an earlier request are skipped.
                if reply.sequence_number() == self.sequence {
                    match reply.message_type() {
                        NLMSG_DONE => return Ok(payloads),
                        NLMSG_ERROR => {
                            return check_acknowledgement(&reply).map(|()| payloads);
                        }
                        _ => payloads.push(reply.payload().to_vec()),
                    }
                }
                rest = &rest[(reply.length() as usize).next_multiple_of(4).min(rest.len())..];
            }
        }
    }
}

/// Encodes an attribute for [`NetlinkSocket::request_raw`].
pub fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = 4 + value.len();
    let mut bytes = [&(length as u16).to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(length.next_multiple_of(4), 0);
    bytes
}

/// Parses the header and one attribute only. `LinkMessage::parse` would fail if a newer kernel changed any of the
/// dozens of other attributes.
fn parse_link(payload: &[u8]) -> Result<LinkState, DecodeError> {
    let header = LinkHeader::parse(payload)?;
    let mut attributes = NlasIterator::new(&payload[LINK_HEADER_LEN..])?;
    let address = attributes.find(|attribute| attribute.kind_bare() == IFLA_ADDRESS);
    let hardware = address.and_then(|attribute| attribute.value().try_into().ok());
    Ok(LinkState {
        hardware: hardware.filter(|_| header.link_layer_type == LinkLayerType::Ether),
        up: header.flags.contains(LinkFlags::Up | LinkFlags::LowerUp),
    })
}

fn assigned_address(message: &AddressMessage) -> Option<AssignedAddress> {
    let mut local = None;
    let mut address = None;
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(value) => local = Some(*value),
            AddressAttribute::Address(value) => address = Some(*value),
            _ => {}
        }
    }
    // On a point-to-point link, IFA_ADDRESS is the address of the remote end.
    let address = local.or(address)?;
    Some(AssignedAddress {
        index: message.header.index,
        address,
        prefix: message.header.prefix_len,
    })
}

/// A message about an address with the prefix of a single host.
fn host_address_message(index: u32, address: IpAddr) -> AddressMessage {
    let mut message = AddressMessage::default();
    (message.header.family, message.header.prefix_len) = match address {
        IpAddr::V4(_) => (netlink_packet_route::AddressFamily::Inet, 32),
        IpAddr::V6(_) => (netlink_packet_route::AddressFamily::Inet6, 128),
    };
    message.header.index = index;
    message.attributes = vec![AddressAttribute::Local(address), AddressAttribute::Address(address)];
    message
}

/// Converts the kernel's acknowledgement of a request, which has 0 or a negative error number.
fn check_acknowledgement(reply: &NetlinkBuffer<&[u8]>) -> io::Result<()> {
    match ErrorBuffer::new(reply.payload(), reply.flags()).map_err(io::Error::other)?.code() {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code.wrapping_neg())),
    }
}
