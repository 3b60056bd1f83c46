//! Removes a connection from the table of a stateful firewall.
//!
//! A connection that returns to a host still has its entry there, with old sequence numbers. The firewall would drop its segments as
//! invalid. Without an entry, it picks the connection up in the middle.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use holdfast_cluster::command::ClientPath;
use netlink_packet_core::{NLA_F_NESTED, NLM_F_ACK};

use crate::addresses::linux::netlink::{NetlinkSocket, attribute};

/// Exists while the kernel can track connections. A request would otherwise load its modules.
const TABLE_SIZE_FILE: &str = "/proc/sys/net/netfilter/nf_conntrack_count";
/// IPCTNL_MSG_CT_DELETE of the subsystem NFNL_SUBSYS_CTNETLINK.
const DELETE_ENTRY: u16 = 0x0102;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V6_SRC: u16 = 3;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;

/// Succeeds if there is no entry.
pub(super) fn forget(path: ClientPath) -> io::Result<()> {
    if !Path::new(TABLE_SIZE_FILE).exists() {
        return Ok(());
    }
    match NetlinkSocket::open_netfilter()?.request_raw(DELETE_ENTRY, NLM_F_ACK, &request(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map(drop),
    }
}

/// Names the direction from the client. The kernel finds an entry by either of its directions.
fn request(path: ClientPath) -> Vec<u8> {
    let (family, source) = match path.address {
        IpAddr::V4(_) => (libc::AF_INET, CTA_IP_V4_SRC),
        IpAddr::V6(_) => (libc::AF_INET6, CTA_IP_V6_SRC),
    };
    let address = |kind, address| match address {
        IpAddr::V4(address) => attribute(kind, &address.octets()),
        IpAddr::V6(address) => attribute(kind, &address.octets()),
    };
    let nested = |kind, members: &[Vec<u8>]| attribute(kind | NLA_F_NESTED, &members.concat());
    let addresses = [address(source, path.client), address(source + 1, path.address)];
    let ports = [
        attribute(CTA_PROTO_NUM, &[libc::IPPROTO_TCP as u8]),
        attribute(CTA_PROTO_SRC_PORT, &path.client_port.to_be_bytes()),
        attribute(CTA_PROTO_DST_PORT, &path.port.to_be_bytes()),
    ];
    let tuple = [nested(CTA_TUPLE_IP, &addresses), nested(CTA_TUPLE_PROTO, &ports)];
    [vec![family as u8, 0, 0, 0], nested(CTA_TUPLE_ORIG, &tuple)].concat()
}
