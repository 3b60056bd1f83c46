//! Where nodes find each other: at an IP address, or at a DNS name. Nothing here looks a name up.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::command::NodeIdentity;

/// Limits of RFC 1035, section 2.3.4, for a name as text.
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AddressSyntaxError {
    #[error("{0:?} is neither an IP address nor a DNS name")]
    Host(String),
    #[error(
        "{0:?} is not an address with a port, such as \"192.0.2.1:14451\", \"[2001:db8::1]:14451\" or \
         \"host1.example.org:14451\""
    )]
    Address(String),
}

/// A valid DNS name in lower case, so that nodes can compare names as text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DnsName(String);

/// The host of a node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum PeerHost {
    Ip(IpAddr),
    Name(DnsName),
}

/// The address of a node, as configuration files and Raft's membership have it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum PeerAddress {
    Ip(SocketAddr),
    Name { name: DnsName, port: u16 },
}

impl DnsName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl PeerHost {
    pub fn with_port(&self, port: u16) -> PeerAddress {
        match self {
            PeerHost::Ip(address) => PeerAddress::Ip(SocketAddr::new(*address, port)),
            PeerHost::Name(name) => PeerAddress::Name { name: name.clone(), port },
        }
    }
}

impl PeerAddress {
    /// The address by which the node of `identity` is a member. None if the identity has no valid one.
    pub fn of(identity: &NodeIdentity) -> Option<PeerAddress> {
        let socket: SocketAddr = identity.peer_address.parse().ok()?;
        Some(match identity.dns_name.as_str() {
            "" => PeerAddress::Ip(socket),
            name => PeerAddress::Name { name: name.parse().ok()?, port: socket.port() },
        })
    }

    pub fn host(&self) -> PeerHost {
        match self {
            PeerAddress::Ip(socket) => PeerHost::Ip(socket.ip().to_canonical()),
            PeerAddress::Name { name, .. } => PeerHost::Name(name.clone()),
        }
    }

    pub fn dns_name(&self) -> Option<&DnsName> {
        match self {
            PeerAddress::Ip(_) => None,
            PeerAddress::Name { name, .. } => Some(name),
        }
    }

    /// False for every name, because the next lookup may lead to another host.
    pub fn is_loopback(&self) -> bool {
        matches!(self, PeerAddress::Ip(socket) if socket.ip().is_loopback())
    }
}

impl FromStr for DnsName {
    type Err = AddressSyntaxError;

    fn from_str(text: &str) -> Result<DnsName, AddressSyntaxError> {
        let labels = text.strip_suffix('.').unwrap_or(text);
        let is_label = |label: &str| {
            (1..=LABEL_BYTES_MAX).contains(&label.len())
                && !label.starts_with('-')
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        // A mistyped IP address must not pass for a name: the resolver reads "192.0.2" as 192.0.0.2.
        let is_numeric = labels.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        if labels.len() > NAME_BYTES_MAX || is_numeric || !labels.split('.').all(is_label) {
            return Err(AddressSyntaxError::Host(text.to_owned()));
        }
        Ok(DnsName(text.to_ascii_lowercase()))
    }
}

impl FromStr for PeerHost {
    type Err = AddressSyntaxError;

    fn from_str(text: &str) -> Result<PeerHost, AddressSyntaxError> {
        match text.parse::<IpAddr>() {
            Ok(address) => Ok(PeerHost::Ip(address.to_canonical())),
            Err(_) => text.parse().map(PeerHost::Name),
        }
    }
}

impl FromStr for PeerAddress {
    type Err = AddressSyntaxError;

    fn from_str(text: &str) -> Result<PeerAddress, AddressSyntaxError> {
        let named = || {
            let (name, port) = text.split_once(':')?;
            let port = port.parse().ok().filter(|port| *port != 0)?;
            Some(PeerAddress::Name { name: name.parse().ok()?, port })
        };
        let parsed = text.parse().ok().map(PeerAddress::Ip).or_else(named);
        parsed.ok_or_else(|| AddressSyntaxError::Address(text.to_owned()))
    }
}

impl TryFrom<String> for PeerHost {
    type Error = AddressSyntaxError;

    fn try_from(text: String) -> Result<PeerHost, AddressSyntaxError> {
        text.parse()
    }
}

impl From<PeerHost> for String {
    fn from(host: PeerHost) -> String {
        host.to_string()
    }
}

impl fmt::Display for DnsName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for PeerHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PeerHost::Ip(address) => address.fmt(f),
            PeerHost::Name(name) => name.fmt(f),
        }
    }
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PeerAddress::Ip(socket) => socket.fmt(f),
            PeerAddress::Name { name, port } => write!(f, "{name}:{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_keep_their_text_except_for_its_case() {
        for text in ["192.0.2.1:7", "[fe80::1%2]:7", "host1:7", "a-1.example.org.:65535"] {
            assert_eq!(text.to_uppercase().parse::<PeerAddress>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn mistyped_addresses_are_not_taken_for_names() {
        let long_label = format!("{}:7", "a".repeat(LABEL_BYTES_MAX + 1));
        let long_name = format!("{}ab:7", "a.".repeat(NAME_BYTES_MAX / 2));
        let short =
            ["host", "host:0", ":7", "192.0.2:7", "192.0.2.300:7", "::1:7", "a..b:7", "a b:7"];
        for text in short.into_iter().chain([&*long_label, &long_name, "-a:7", "a\":7"]) {
            assert!(text.parse::<PeerAddress>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_node_with_a_name_is_a_member_by_that_name() {
        let member_address = |dns_name: &str| {
            let peer_address = "192.0.2.1:7".to_owned();
            let identity =
                NodeIdentity { peer_address, dns_name: dns_name.to_owned(), ..Default::default() };
            PeerAddress::of(&identity).unwrap().to_string()
        };
        assert_eq!(member_address(""), "192.0.2.1:7");
        assert_eq!(member_address("host1"), "host1:7");
    }
}
