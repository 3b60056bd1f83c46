//! Reads and sets the keys and peers of an interface of the kernel's WireGuard.
//!
//! This uses generic netlink instead of the program `wg`, whose Debian package recommends a kernel. The numbers are those
//! of `<linux/wireguard.h>` and `<linux/genetlink.h>`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NlasIterator};
use rustix::io::Errno;
use rustix::net::AddressFamily;

use crate::addresses::linux::netlink::{NetlinkSocket, attribute};

pub type WireGuardKey = [u8; 32];

const GENL_HEADER_LEN: usize = 4;
const GENL_ID_CTRL: u16 = 0x10;
const CTRL_CMD_GETFAMILY: u8 = 3;
const CTRL_ATTR_FAMILY_ID: u16 = 1;
const CTRL_ATTR_FAMILY_NAME: u16 = 2;
const NLA_F_NESTED: u16 = 1 << 15;

const WG_CMD_GET_DEVICE: u8 = 0;
const WG_CMD_SET_DEVICE: u8 = 1;
const WGDEVICE_A_IFNAME: u16 = 2;
const WGDEVICE_A_PRIVATE_KEY: u16 = 3;
const WGDEVICE_A_PUBLIC_KEY: u16 = 4;
const WGDEVICE_A_LISTEN_PORT: u16 = 6;
const WGDEVICE_A_PEERS: u16 = 8;
const WGPEER_A_PUBLIC_KEY: u16 = 1;
const WGPEER_A_FLAGS: u16 = 3;
const WGPEER_A_ENDPOINT: u16 = 4;
const WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL: u16 = 5;
const WGPEER_A_LAST_HANDSHAKE_TIME: u16 = 6;
const WGPEER_A_ALLOWEDIPS: u16 = 9;
const WGPEER_F_REMOVE_ME: u32 = 1;
const WGALLOWEDIP_A_FAMILY: u16 = 1;
const WGALLOWEDIP_A_IPADDR: u16 = 2;
const WGALLOWEDIP_A_CIDR_MASK: u16 = 3;

/// What the kernel knows of an interface.
#[derive(Default)]
pub struct WireGuardState {
    /// None until the interface has a private key.
    pub public_key: Option<WireGuardKey>,
    pub peers: Vec<PeerState>,
}

pub struct PeerState {
    pub public_key: WireGuardKey,
    pub has_shaken_hands: bool,
}

/// One interface. All calls need `CAP_NET_ADMIN`.
pub struct WireGuardInterface {
    socket: NetlinkSocket,
    family: u16,
    name: &'static str,
}

impl WireGuardInterface {
    /// Loads the kernel's module, and fails with `NotFound` if there is none. The interface need not exist.
    pub fn open(name: &'static str) -> io::Result<WireGuardInterface> {
        let mut socket = NetlinkSocket::open_generic()?;
        let request =
            command(CTRL_CMD_GETFAMILY, &attribute(CTRL_ATTR_FAMILY_NAME, b"wireguard\0"));
        let replies = socket.request_raw(GENL_ID_CTRL, NLM_F_ACK, &request)?;
        let attributes = replies.first().and_then(|reply| reply.get(GENL_HEADER_LEN..));
        let id = find(attributes.unwrap_or_default(), CTRL_ATTR_FAMILY_ID)?;
        let id = id.and_then(|id| id.try_into().ok()).ok_or(io::ErrorKind::InvalidData)?;
        Ok(WireGuardInterface { socket, family: u16::from_ne_bytes(id), name })
    }

    /// None if the interface does not exist.
    pub fn state(&mut self) -> io::Result<Option<WireGuardState>> {
        let replies = match self.request(WG_CMD_GET_DEVICE, NLM_F_DUMP, &[]) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NODEV) => return Ok(None),
            replies => replies?,
        };
        // Some kernels report a missing interface only at the end of the dump.
        let Some(device) = replies.first().and_then(|reply| reply.get(GENL_HEADER_LEN..)) else {
            return Ok(None);
        };
        let key = |value: Option<&[u8]>| value.and_then(|value| value.try_into().ok());
        let mut peers = Vec::new();
        let list = find(device, WGDEVICE_A_PEERS)?.unwrap_or_default();
        for peer in NlasIterator::new(list).map_err(io::Error::other)? {
            let public_key = key(find(peer.value(), WGPEER_A_PUBLIC_KEY)?);
            let handshake = find(peer.value(), WGPEER_A_LAST_HANDSHAKE_TIME)?.unwrap_or_default();
            peers.push(PeerState {
                public_key: public_key.ok_or(io::ErrorKind::InvalidData)?,
                has_shaken_hands: handshake.iter().any(|byte| *byte != 0),
            });
        }
        Ok(Some(WireGuardState { public_key: key(find(device, WGDEVICE_A_PUBLIC_KEY)?), peers }))
    }

    /// Any 32 random bytes are a private key. Setting the present key and port changes nothing.
    pub fn set_identity(&mut self, private_key: &WireGuardKey, port: u16) -> io::Result<()> {
        let key = attribute(WGDEVICE_A_PRIVATE_KEY, private_key);
        let port = attribute(WGDEVICE_A_LISTEN_PORT, &port.to_ne_bytes());
        self.request(WG_CMD_SET_DEVICE, NLM_F_ACK, &[key, port].concat()).map(drop)
    }

    /// The peer may use only `address` within the tunnel.
    pub fn add_peer(
        &mut self,
        public_key: &WireGuardKey,
        endpoint: SocketAddr,
        address: Ipv4Addr,
        keepalive_seconds: u16,
    ) -> io::Result<()> {
        let allowed = [
            attribute(WGALLOWEDIP_A_FAMILY, &AddressFamily::INET.as_raw().to_ne_bytes()),
            attribute(WGALLOWEDIP_A_IPADDR, &address.octets()),
            attribute(WGALLOWEDIP_A_CIDR_MASK, &[32]),
        ];
        self.set_peer(&[
            attribute(WGPEER_A_PUBLIC_KEY, public_key),
            attribute(WGPEER_A_ENDPOINT, &socket_address(endpoint)),
            attribute(WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL, &keepalive_seconds.to_ne_bytes()),
            list_of_one(WGPEER_A_ALLOWEDIPS, &allowed),
        ])
    }

    pub fn remove_peer(&mut self, public_key: &WireGuardKey) -> io::Result<()> {
        self.set_peer(&[
            attribute(WGPEER_A_PUBLIC_KEY, public_key),
            attribute(WGPEER_A_FLAGS, &WGPEER_F_REMOVE_ME.to_ne_bytes()),
        ])
    }

    fn set_peer(&mut self, peer: &[Vec<u8>]) -> io::Result<()> {
        self.request(WG_CMD_SET_DEVICE, NLM_F_ACK, &list_of_one(WGDEVICE_A_PEERS, peer)).map(drop)
    }

    fn request(&mut self, number: u8, flags: u16, attributes: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let name = attribute(WGDEVICE_A_IFNAME, &[self.name.as_bytes(), &[0]].concat());
        self.socket.request_raw(self.family, flags, &command(number, &[&name, attributes].concat()))
    }
}

/// Both families that are used here have version 1.
fn command(number: u8, attributes: &[u8]) -> Vec<u8> {
    [&[number, 1, 0, 0], attributes].concat()
}

fn list_of_one(kind: u16, element: &[Vec<u8>]) -> Vec<u8> {
    attribute(kind | NLA_F_NESTED, &attribute(NLA_F_NESTED, &element.concat()))
}

fn find(attributes: &[u8], kind: u16) -> io::Result<Option<&[u8]>> {
    let mut attributes = NlasIterator::new(attributes).map_err(io::Error::other)?;
    Ok(attributes
        .find(|attribute| attribute.kind_bare() == kind)
        .map(|attribute| attribute.value()))
}

/// A `struct sockaddr_in` or `struct sockaddr_in6`.
fn socket_address(address: SocketAddr) -> Vec<u8> {
    let port = address.port().to_be_bytes();
    match address {
        SocketAddr::V4(address) => {
            let family = AddressFamily::INET.as_raw().to_ne_bytes();
            [&family[..], &port, &address.ip().octets(), &[0; 8]].concat()
        }
        SocketAddr::V6(address) => {
            let family = AddressFamily::INET6.as_raw().to_ne_bytes();
            let scope = address.scope_id().to_ne_bytes();
            [&family[..], &port, &[0; 4], &address.ip().octets(), &scope].concat()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_padded_and_endpoints_have_the_sizes_that_the_kernel_demands() {
        let attributes = [attribute(1, &[32]), attribute(2, b"next")].concat();
        assert_eq!(find(&attributes, 2).unwrap(), Some(&b"next"[..]));
        let size = |text: &str| socket_address(text.parse().unwrap()).len();
        assert_eq!([size("192.0.2.1:7789"), size("[2001:db8::1]:7789")], [16, 28]);
    }
}
