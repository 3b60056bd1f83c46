//! Which clients may have reached the node through an address that it does not have, such as one of NAT.
//!
//! Such a client gets no multichannel. After each reconnect, a Mac looks for the address that it has used in the server's list of
//! interfaces, and unmounts the share if that is missing. A further channel through the same address could also reach another node.

use std::net::IpAddr;

use holdfast_cluster::command::ClientPath;

/// What the administrator has said about forwarded connections, which a node cannot recognize by itself.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Forwarding {
    /// Addresses that clients use, and that NAT or a published port leads to this node.
    pub public_addresses: Vec<IpAddr>,
    /// Addresses from which proxies connect for their clients.
    pub proxies: Vec<IpAddr>,
}

impl Forwarding {
    /// True if the client may know the server by another address than the local one of this connection.
    pub fn may_hide_address(&self, path: ClientPath) -> bool {
        // NAT keeps the client's address, so any connection can have come through a public address.
        self.proxies.contains(&path.client)
            || self.public_addresses.iter().any(|public| *public != path.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_address_concerns_all_clients_and_a_proxy_only_its_own() {
        let ip = |last: u8| IpAddr::from([192, 0, 2, last]);
        let from =
            |client| ClientPath { address: ip(1), port: 445, client: ip(client), client_port: 9 };
        let hides = |public_addresses, proxies| {
            let forwarding = Forwarding { public_addresses, proxies };
            [50, 51].map(|client| forwarding.may_hide_address(from(client)))
        };
        assert_eq!(hides(vec![], vec![]), [false, false]);
        assert_eq!(hides(vec![ip(1), ip(7)], vec![]), [true, true]);
        assert_eq!(hides(vec![ip(1)], vec![]), [false, false]);
        assert_eq!(hides(vec![], vec![ip(50)]), [true, false]);
    }
}
