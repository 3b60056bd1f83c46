//! The IP address at which a node listens for other nodes, if its configuration has a DNS name. Lookups block.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use holdfast_cluster::peer_address::PeerAddress;

use crate::config::NodeConfig;

const DEBIAN_HOST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);
/// An address for documentation (RFC 5737), to which only the default route leads. Nothing is sent there.
pub const DISTANT_ADDRESS: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1)), 1);

/// Why a name leads to no usable address.
#[derive(Debug, thiserror::Error)]
pub enum HostAddressError {
    #[error("cannot resolve {}: {error}. Check DNS and /etc/hosts on this host", address.host())]
    Unresolved { address: PeerAddress, error: io::Error },
    #[error(
        "{} resolves to {found}, which is not an address of this host. Correct the name's record, or the host's address",
        address.host()
    )]
    OtherHost { address: PeerAddress, found: IpAddr },
    #[error("this host has no route to {address}: {error}. Check the address and the network")]
    NoRoute { address: IpAddr, error: io::Error },
}

/// This host's view of names, addresses and routes.
trait HostNetwork {
    fn look_up(&self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>>;
    fn has_address(&self, address: SocketAddr) -> bool;
    fn source_towards(&self, destination: SocketAddr) -> Result<IpAddr, HostAddressError>;
}

struct SystemNetwork;

impl HostNetwork for SystemNetwork {
    fn look_up(&self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok((name, port).to_socket_addrs()?.collect())
    }

    fn has_address(&self, address: SocketAddr) -> bool {
        is_address_of_this_host(address.ip())
    }

    fn source_towards(&self, destination: SocketAddr) -> Result<IpAddr, HostAddressError> {
        source_address_towards(destination)
    }
}

pub fn is_address_of_this_host(address: IpAddr) -> bool {
    // A socket can only have an address of its own host.
    UdpSocket::bind((address, 0)).is_ok()
}

/// Asks the routing table. Connecting a UDP socket sends nothing.
pub fn source_address_towards(destination: SocketAddr) -> Result<IpAddr, HostAddressError> {
    let any = if destination.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    UdpSocket::bind(any)
        .and_then(|socket| socket.connect(destination).and_then(|()| socket.local_addr()))
        .map(|source| source.ip())
        .map_err(|error| HostAddressError::NoRoute { address: destination.ip(), error })
}

/// The IP addresses behind `address`, at least one, in the resolver's order of preference.
pub fn resolve(address: &PeerAddress) -> Result<Vec<SocketAddr>, HostAddressError> {
    resolve_in(&SystemNetwork, address)
}

/// Where the node of `config` listens. `current` is kept while it is still right.
pub fn of_node(
    config: &NodeConfig,
    current: Option<SocketAddr>,
) -> Result<SocketAddr, HostAddressError> {
    let members: Vec<PeerAddress> = config.peers.values().cloned().collect();
    locate(&SystemNetwork, &config.peer_listen, &members, current)
}

/// Where the member `own` of a new cluster of `members` would listen.
pub fn among(own: &PeerAddress, members: &[PeerAddress]) -> Result<SocketAddr, HostAddressError> {
    locate(&SystemNetwork, own, members, None)
}

fn resolve_in(
    network: &dyn HostNetwork,
    address: &PeerAddress,
) -> Result<Vec<SocketAddr>, HostAddressError> {
    let found = match address {
        PeerAddress::Ip(socket) => Ok(vec![*socket]),
        PeerAddress::Name { name, port } => network.look_up(name.as_str(), *port),
    };
    let error = match found {
        Ok(mut found) => {
            // Name servers that block a name reply with 0.0.0.0.
            found.retain(|socket| !socket.ip().is_unspecified());
            if !found.is_empty() {
                return Ok(found);
            }
            io::Error::other("the name has no address")
        }
        Err(error) => error,
    };
    Err(HostAddressError::Unresolved { address: address.clone(), error })
}

fn locate(
    network: &dyn HostNetwork,
    own: &PeerAddress,
    members: &[PeerAddress],
    current: Option<SocketAddr>,
) -> Result<SocketAddr, HostAddressError> {
    if let PeerAddress::Ip(socket) = own {
        return Ok(*socket);
    }
    let current = current.filter(|socket| network.has_address(*socket));
    let found = resolve_in(network, own)?;
    let routable: Vec<SocketAddr> =
        found.iter().copied().filter(|socket| !socket.ip().is_loopback()).collect();
    if let Some(first) = routable.first() {
        let kept = current.filter(|socket| routable.contains(socket));
        return kept
            .or_else(|| routable.iter().copied().find(|socket| network.has_address(*socket)))
            .ok_or_else(|| HostAddressError::OtherHost {
                address: own.clone(),
                found: first.ip(),
            });
    }
    // Debian's /etc/hosts resolves a host's own name to 127.0.1.1, where other hosts cannot connect.
    if let Some(current) = current {
        return Ok(current);
    }
    let mut failure = None;
    for member in members.iter().filter(|member| *member != own) {
        match resolve_in(network, member).map(|found| found[0]) {
            Ok(other) if other.ip().is_loopback() => {}
            Ok(other) => {
                return Ok(SocketAddr::new(network.source_towards(other)?, found[0].port()));
            }
            Err(error) => failure = Some(error),
        }
    }
    // A node that waits to be added may know no other member.
    let is_alone = members.iter().all(|member| member == own);
    if is_alone
        && found[0].ip() == DEBIAN_HOST_ADDRESS
        && let Ok(source) = network.source_towards(DISTANT_ADDRESS)
    {
        return Ok(SocketAddr::new(source, found[0].port()));
    }
    failure.map_or(Ok(found[0]), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host with the addresses 192.0.2.1 and 192.0.2.11. Its routes begin at the first.
    struct TestNetwork<'a> {
        records: &'a [(&'a str, &'a str)],
    }

    impl HostNetwork for TestNetwork<'_> {
        fn look_up(&self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
            let own = self.records.iter().filter(|(owner, _)| *owner == name);
            Ok(own.map(|(_, address)| SocketAddr::new(address.parse().unwrap(), port)).collect())
        }

        fn has_address(&self, address: SocketAddr) -> bool {
            ["192.0.2.1", "192.0.2.11"].contains(&&*address.ip().to_string())
        }

        fn source_towards(&self, _: SocketAddr) -> Result<IpAddr, HostAddressError> {
            Ok([192, 0, 2, 1].into())
        }
    }

    /// The address of the member `a`, or the error.
    fn located(records: &[(&str, &str)], current: Option<&str>) -> String {
        let members = ["a:7", "b:7", "c:7"].map(|text| text.parse().unwrap());
        let current = current.map(|text| text.parse().unwrap());
        let found = locate(&TestNetwork { records }, &members[0], &members, current);
        found.map_or_else(|error| error.to_string(), |socket| socket.to_string())
    }

    #[test]
    fn a_node_listens_at_the_address_of_its_name_that_its_host_has() {
        let records = [("a", "127.0.1.1"), ("a", "192.0.2.9"), ("a", "192.0.2.11")];
        assert_eq!(located(&records, None), "192.0.2.11:7");
        assert!(
            located(&records[..2], None).contains("192.0.2.9, which is not an address of this")
        );
        assert!(located(&[("a", "0.0.0.0")], None).starts_with("cannot resolve a"));
    }

    #[test]
    fn a_node_moves_only_if_its_name_or_its_host_has_lost_the_address() {
        let records = [("a", "192.0.2.1"), ("a", "192.0.2.11"), ("a", "192.0.2.9")];
        assert_eq!(located(&records, Some("192.0.2.11:7")), "192.0.2.11:7");
        assert_eq!(located(&records[..1], Some("192.0.2.11:7")), "192.0.2.1:7");
        assert_eq!(located(&records, Some("192.0.2.9:7")), "192.0.2.1:7");
    }

    #[test]
    fn a_name_on_loopback_gives_way_to_the_route_to_another_host() {
        let records = [("a", "127.0.1.1"), ("c", "192.0.2.3")];
        assert_eq!(located(&records, None), "192.0.2.1:7");
        assert_eq!(located(&records, Some("192.0.2.11:7")), "192.0.2.11:7");
        assert!(located(&records[..1], None).starts_with("cannot resolve c"));
        let one_host = [("a", "127.0.0.1"), ("b", "127.0.0.2"), ("c", "127.0.0.3")];
        assert_eq!(located(&one_host, None), "127.0.0.1:7");
    }

    #[test]
    fn a_node_without_other_members_leaves_debians_loopback_address_only() {
        let members = ["a:7".parse().unwrap()];
        for (record, expected) in [("127.0.1.1", "192.0.2.1:7"), ("127.0.0.1", "127.0.0.1:7")] {
            let network = TestNetwork { records: &[("a", record)] };
            let found = locate(&network, &members[0], &members, None).unwrap();
            assert_eq!(found.to_string(), expected);
        }
    }
}
