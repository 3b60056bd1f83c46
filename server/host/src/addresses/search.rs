//! Checks that an address is free and belongs to the right network before the cluster takes it.
//! Taking an address that another host has would cut that host off.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use tokio::time::sleep;

use super::AddressPort;
use super::frames::HardwareAddress;

/// Number of requests that are sent to the network, because some may be lost.
const QUESTIONS: usize = 3;
/// How long replies to each request are awaited.
const ANSWER_WAIT: Duration = Duration::from_millis(300);
const ANSWER_POLL: Duration = Duration::from_millis(20);

/// A search for the host that has an address. Every call returns quickly.
pub trait AddressSearch: Send + Sync {
    /// Sends one request to the network.
    ///
    /// # Errors
    /// An error of the operating system.
    fn ask(&self) -> io::Result<()>;
    /// The hardware address of a host that has replied. `None` if none has yet.
    ///
    /// # Errors
    /// An error of the operating system.
    fn answer(&self) -> io::Result<Option<HardwareAddress>>;
}

/// Reason why the cluster must not hold an address on the interface of `port`, as text for people.
/// `None` if there is none. `own` are the addresses of this host.
///
/// # Errors
/// The interface cannot be asked.
pub async fn objection(
    port: &dyn AddressPort,
    own: &[IpAddr],
    address: IpAddr,
) -> io::Result<Option<String>> {
    if own.contains(&address) {
        return Ok(Some("this host has it already, as an address of its own".to_owned()));
    }
    if let Some(why) = misfit(address, &port.networks()?) {
        return Ok(Some(why));
    }
    let found = holder(&*port.search(address)?).await?;
    Ok(found.map(|hardware| {
        let hardware = hardware.map(|byte| format!("{byte:02x}")).join(":");
        format!("another host has it, with the hardware address {hardware}")
    }))
}

async fn holder(search: &dyn AddressSearch) -> io::Result<Option<HardwareAddress>> {
    for _ in 0..QUESTIONS {
        search.ask()?;
        for _ in 0..ANSWER_WAIT.as_millis() / ANSWER_POLL.as_millis() {
            sleep(ANSWER_POLL).await;
            if let Some(found) = search.answer()? {
                return Ok(Some(found));
            }
        }
    }
    Ok(None)
}

/// Reason why an address does not fit into the networks of an interface. `networks` has the
/// interface's addresses with the lengths of their prefixes. `None` if the address fits, or if the
/// interface has no network of the same IP version.
fn misfit(address: IpAddr, networks: &[(IpAddr, u8)]) -> Option<String> {
    let networks: Vec<Network> =
        networks.iter().filter_map(|(of, prefix)| Network::new(*of, *prefix)).collect();
    let mut alike = networks.iter().filter(|network| network.bits == bits_of(address)).peekable();
    alike.peek()?;
    let number = number_of(address);
    match alike.clone().find(|network| number & network.mask() == network.number) {
        Some(network) if number == network.number && network.has_reserved() => {
            Some(format!("it names the network {network} itself"))
        }
        Some(network)
            if address.is_ipv4() && number == network.last() && network.has_reserved() =>
        {
            Some(format!("it is the broadcast address of the network {network}"))
        }
        Some(_) => None,
        None => {
            let known: Vec<String> = alike.map(Network::to_string).collect();
            Some(format!("the interface is in another network: {}", known.join(", ")))
        }
    }
}

/// A network of more than one address.
#[derive(Clone, Copy)]
struct Network {
    number: u128,
    prefix: u8,
    /// Number of bits in an address.
    bits: u8,
}

impl Network {
    /// The network of an address. `None` for a single host's address, and for link-local ones.
    fn new(of: IpAddr, prefix: u8) -> Option<Network> {
        let bits = bits_of(of);
        let is_local = matches!(of, IpAddr::V6(six) if six.is_unicast_link_local());
        let network = Network { number: number_of(of), prefix, bits };
        let is_one = prefix < bits && !is_local;
        is_one.then(|| Network { number: network.number & network.mask(), ..network })
    }

    fn hosts(&self) -> u128 {
        (1 << (self.bits - self.prefix).min(127)) - 1
    }

    fn mask(&self) -> u128 {
        !self.hosts()
    }

    fn last(&self) -> u128 {
        self.number | self.hosts()
    }

    /// True if the network has reserved addresses. A link between two hosts has none (RFC 3021, RFC 6164).
    fn has_reserved(&self) -> bool {
        self.bits - self.prefix > 1
    }
}

impl std::fmt::Display for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.bits {
            32 => write!(f, "{}/{}", Ipv4Addr::from(self.number as u32), self.prefix),
            _ => write!(f, "{}/{}", Ipv6Addr::from(self.number), self.prefix),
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
            assert_eq!(misfit(ip(good), &networks), None, "{good}");
        }
        for (wrong, why) in [
            ("192.0.2.0", "names the network 192.0.2.0/24 itself"),
            ("192.0.2.255", "broadcast address of the network 192.0.2.0/24"),
            ("192.0.3.10", "another network: 192.0.2.0/24, 198.51.100.4/31"),
            ("2001:db8::", "names the network 2001:db8::/64 itself"),
            ("2001:db9::1", "another network: 2001:db8::/64"),
        ] {
            let told = misfit(ip(wrong), &networks).unwrap_or_default();
            assert!(told.contains(why), "{wrong}: {told}");
        }
        assert_eq!(misfit(ip("2001:db9::1"), &networks[..4]), None, "nothing to compare with");
    }
}
