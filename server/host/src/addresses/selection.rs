//! Addresses at which a client may open further connections of a session ([MS-SMB2] 3.3.5.15.11).
//! All of them belong to this node, because no other node serves the session.
//!
//! A client that uses a floating address gets only that one. All of the client's connections are then
//! at this address. A node that takes the address over can make the client notice that they are lost.

use std::net::IpAddr;

use super::InterfaceAddress;

/// Selects those of `all` addresses of this host that are sent to a client which reached the node at `local`.
/// The node listens at the addresses `listen_addresses`. `is_floating` returns true for the cluster's floating addresses.
pub fn multichannel_addresses(
    local: IpAddr,
    listen_addresses: &[IpAddr],
    all: &[InterfaceAddress],
    is_floating: impl Fn(IpAddr) -> bool,
) -> Vec<InterfaceAddress> {
    let known = all.iter().copied().find(|interface| interface.address == local);
    let local = known.unwrap_or(InterfaceAddress { address: local, ..InterfaceAddress::UNKNOWN });
    if is_floating(local.address) || local.address.is_loopback() {
        return vec![local];
    }
    let is_served = |address: IpAddr| {
        listen_addresses
            .iter()
            .any(|at| *at == address || (at.is_unspecified() && wildcard_accepts(*at, address)))
    };
    let mut selected = vec![local];
    selected.extend(all.iter().copied().filter(|other| {
        other.address != local.address
            && !other.address.is_loopback()
            && !is_link_local(other.address)
            && is_served(other.address)
            && !is_floating(other.address)
    }));
    selected
}

/// Selects those of `all` addresses of this host at which the node listens and which do not float.
pub fn fixed_addresses(
    listen_addresses: &[IpAddr],
    all: &[InterfaceAddress],
    is_floating: impl Fn(IpAddr) -> bool,
) -> Vec<IpAddr> {
    let explicit = listen_addresses.iter().copied().filter(|address| !address.is_unspecified());
    let own = all.iter().map(|interface| interface.address).filter(|address| {
        let is_accepted = listen_addresses
            .iter()
            .any(|at| at.is_unspecified() && wildcard_accepts(*at, *address));
        is_accepted && !address.is_loopback() && !is_link_local(*address)
    });
    let mut found: Vec<IpAddr> =
        explicit.chain(own).filter(|address| !is_floating(*address)).collect();
    found.sort_unstable();
    found.dedup();
    found
}

/// True if a listener at all addresses accepts `address`. All IPv6 addresses include the IPv4 ones.
fn wildcard_accepts(unspecified: IpAddr, address: IpAddr) -> bool {
    unspecified.is_ipv6() || address.is_ipv4()
}

/// True for link-local addresses, which are valid only together with an interface of the client.
fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advertised(local: &str, listen_addresses: &[&str]) -> Vec<String> {
        let addresses =
            ["127.0.0.1", "192.0.2.1", "192.0.2.9", "198.51.100.1", "fe80::1", "2001:db8::1"];
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let all: Vec<InterfaceAddress> = (1..)
            .zip(addresses)
            .map(|(index, address)| InterfaceAddress {
                index,
                address: ip(address),
                ..InterfaceAddress::UNKNOWN
            })
            .collect();
        let listen_addresses: Vec<IpAddr> = listen_addresses.iter().map(|at| ip(at)).collect();
        let selected = multichannel_addresses(ip(local), &listen_addresses, &all, |address| {
            address == ip("192.0.2.9")
        });
        selected.iter().map(|interface| interface.address.to_string()).collect()
    }

    #[test]
    fn clients_get_the_nodes_own_addresses() {
        let everywhere = ["192.0.2.1", "198.51.100.1", "2001:db8::1"];
        assert_eq!(advertised("192.0.2.1", &["::"]), everywhere);
        assert_eq!(advertised("192.0.2.1", &["0.0.0.0"]), everywhere[..2]);
        assert_eq!(advertised("198.51.100.1", &["198.51.100.1"]), ["198.51.100.1"]);
        // An address that was added to this host a moment ago.
        assert_eq!(advertised("203.0.113.1", &["203.0.113.1"]), ["203.0.113.1"]);
    }

    #[test]
    fn fixed_addresses_are_those_that_stay_with_the_node() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let all = ["127.0.0.1", "192.0.2.1", "192.0.2.9", "fe80::1", "2001:db8::1"];
        let all =
            all.map(|text| InterfaceAddress { address: ip(text), ..InterfaceAddress::UNKNOWN });
        let found = |listen_addresses| {
            fixed_addresses(&[ip(listen_addresses)], &all, |address| address == ip("192.0.2.9"))
        };
        assert_eq!(found("0.0.0.0"), [ip("192.0.2.1")]);
        assert_eq!(found("::"), [ip("192.0.2.1"), ip("2001:db8::1")]);
        assert_eq!(found("127.0.0.2"), [ip("127.0.0.2")]);
    }

    #[test]
    fn clients_of_a_floating_address_get_no_other_address() {
        assert_eq!(advertised("192.0.2.9", &["::"]), ["192.0.2.9"]);
        assert_eq!(advertised("127.0.0.1", &["0.0.0.0"]), ["127.0.0.1"]);
    }
}
