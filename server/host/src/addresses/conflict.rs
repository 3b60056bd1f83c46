//! Checks that an address is free and belongs to the right network before the cluster takes it.
//! Taking an address that another host has would cut that host off.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use tokio::time::sleep;

use super::FloatingAddressPort;
use super::frames::HardwareAddress;

/// Number of requests that are sent to the network, because some may be lost.
const PROBE_COUNT: usize = 3;
/// How long replies to each request are awaited.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);
const REPLY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Probes a network for the host that has an address. Every call returns quickly.
pub trait AddressProbe: Send + Sync {
    /// Sends one request to the network.
    ///
    /// # Errors
    /// An error of the operating system.
    fn send(&self) -> io::Result<()>;
    /// The hardware address of a host that has replied. `None` if none has yet.
    ///
    /// # Errors
    /// An error of the operating system.
    fn poll_reply(&self) -> io::Result<Option<HardwareAddress>>;
}

/// Reason why the cluster must not hold an address on the interface of `port`, as a message for the administrator.
/// `None` if there is none. `own` are the addresses of this host.
///
/// # Errors
/// The interface cannot be queried, or the probe fails.
pub async fn find_conflict(
    port: &dyn FloatingAddressPort,
    own: &[IpAddr],
    address: IpAddr,
) -> io::Result<Option<String>> {
    if own.contains(&address) {
        return Ok(Some("this host has it already, as an address of its own".to_owned()));
    }
    if let Some(reason) = subnet_mismatch(address, &port.networks()?) {
        return Ok(Some(reason));
    }
    let found = find_owner(&*port.open_probe(address)?).await?;
    Ok(found.map(|hardware| {
        let hardware = hardware.map(|byte| format!("{byte:02x}")).join(":");
        format!("another host has it, with the hardware address {hardware}")
    }))
}

async fn find_owner(probe: &dyn AddressProbe) -> io::Result<Option<HardwareAddress>> {
    for _ in 0..PROBE_COUNT {
        probe.send()?;
        for _ in 0..REPLY_TIMEOUT.as_millis() / REPLY_POLL_INTERVAL.as_millis() {
            sleep(REPLY_POLL_INTERVAL).await;
            if let Some(found) = probe.poll_reply()? {
                return Ok(Some(found));
            }
        }
    }
    Ok(None)
}

/// Reason why an address does not fit into the networks of an interface. `networks` has the
/// interface's addresses with the lengths of their prefixes. `None` if the address fits, or if the
/// interface has no network of the same IP version.
fn subnet_mismatch(address: IpAddr, networks: &[(IpAddr, u8)]) -> Option<String> {
    let networks: Vec<Subnet> =
        networks.iter().filter_map(|(address, prefix)| Subnet::new(*address, *prefix)).collect();
    let mut same_family =
        networks.iter().filter(|network| network.bits == bits_of(address)).peekable();
    same_family.peek()?;
    let number = number_of(address);
    match same_family.clone().find(|network| number & network.mask() == network.base) {
        Some(network) if number == network.base && network.has_reserved_addresses() => {
            Some(format!("it names the network {network} itself"))
        }
        Some(network)
            if address.is_ipv4()
                && number == network.last()
                && network.has_reserved_addresses() =>
        {
            Some(format!("it is the broadcast address of the network {network}"))
        }
        Some(_) => None,
        None => {
            let known: Vec<String> = same_family.map(Subnet::to_string).collect();
            Some(format!("the interface is in another network: {}", known.join(", ")))
        }
    }
}

/// A network of more than one address.
#[derive(Clone, Copy)]
struct Subnet {
    base: u128,
    prefix: u8,
    /// Number of bits in an address.
    bits: u8,
}

impl Subnet {
    /// The network of an address. `None` for a single host's address, and for link-local ones.
    fn new(address: IpAddr, prefix: u8) -> Option<Subnet> {
        let bits = bits_of(address);
        let is_local = matches!(address, IpAddr::V6(six) if six.is_unicast_link_local());
        let network = Subnet { base: number_of(address), prefix, bits };
        let is_subnet = prefix < bits && !is_local;
        is_subnet.then(|| Subnet { base: network.base & network.mask(), ..network })
    }

    fn host_mask(&self) -> u128 {
        (1 << (self.bits - self.prefix).min(127)) - 1
    }

    fn mask(&self) -> u128 {
        !self.host_mask()
    }

    fn last(&self) -> u128 {
        self.base | self.host_mask()
    }

    /// True if the network has reserved addresses. A link between two hosts has none (RFC 3021, RFC 6164).
    fn has_reserved_addresses(&self) -> bool {
        self.bits - self.prefix > 1
    }
}

impl std::fmt::Display for Subnet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.bits {
            32 => write!(f, "{}/{}", Ipv4Addr::from(self.base as u32), self.prefix),
            _ => write!(f, "{}/{}", Ipv6Addr::from(self.base), self.prefix),
        }
    }
}

fn bits_of(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn number_of(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u32::from(address).into(),
        IpAddr::V6(address) => address.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_must_fit_the_networks_of_the_interface() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let networks = [
            (ip("192.0.2.1"), 24),
            (ip("192.0.2.77"), 32),
            (ip("198.51.100.4"), 31),
            (ip("fe80::1"), 64),
            (ip("2001:db8::1"), 64),
        ];
        for good in ["192.0.2.10", "198.51.100.4", "198.51.100.5", "2001:db8::ffff:ffff:ffff:ffff"]
        {
            assert_eq!(subnet_mismatch(ip(good), &networks), None, "{good}");
        }
        for (wrong, reason) in [
            ("192.0.2.0", "names the network 192.0.2.0/24 itself"),
            ("192.0.2.255", "broadcast address of the network 192.0.2.0/24"),
            ("192.0.3.10", "another network: 192.0.2.0/24, 198.51.100.4/31"),
            ("2001:db8::", "names the network 2001:db8::/64 itself"),
            ("2001:db9::1", "another network: 2001:db8::/64"),
        ] {
            let reason_found = subnet_mismatch(ip(wrong), &networks).unwrap_or_default();
            assert!(reason_found.contains(reason), "{wrong}: {reason_found}");
        }
        assert_eq!(
            subnet_mismatch(ip("2001:db9::1"), &networks[..4]),
            None,
            "nothing to compare with"
        );
    }
}
