//! Network addresses of the simulated hosts.

use std::net::{IpAddr, Ipv4Addr};

use holdfast_proto::types::VolumeId;

/// Port at which nodes accept connections of other nodes.
pub const PEER_PORT: u16 = 4460;

/// Address of a node. Numbers begin at 1.
pub fn node_ip(node: u64) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, node as u8))
}

/// Address of a client. Numbers begin at 0.
pub fn client_ip(client: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 1, client + 1))
}

/// Address of a volume's storage. No host connects to it.
pub fn storage_ip(volume: VolumeId) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 2, volume.0 as u8))
}

/// A floating address whose connections can move. Numbers begin at 1.
pub fn floating_ip(number: u64) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 3, number as u8))
}
