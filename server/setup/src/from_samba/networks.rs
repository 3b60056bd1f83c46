//! Converts `hosts allow` and `hosts deny`, in which an allowed address overrides a denied one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use holdfast_admin::policy_values::parse_network;
use holdfast_cluster::state::limits;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::smb_conf::split_list;

const LOCALHOST: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// One of the two lists.
#[derive(Default)]
pub struct HostList {
    /// The networks before, between and after the words `EXCEPT`. Empty for an empty list.
    parts: Vec<Vec<IpNet>>,
    /// Names of hosts, netgroups and wildcards, and entries beyond the limit. They match no address here.
    pub unsupported: Vec<String>,
}

impl HostList {
    pub fn parse(value: &str) -> HostList {
        let mut words = split_list(value);
        let mut list = HostList::default();
        if words.is_empty() {
            return list;
        }
        list.unsupported = words.split_off(words.len().min(limits::POLICY_ENTRIES));
        for part in words.split(|word| word.eq_ignore_ascii_case("except")) {
            list.unsupported
                .extend(part.iter().filter(|word| networks_of(word).is_none()).cloned());
            list.parts.push(part.iter().filter_map(|word| networks_of(word)).flatten().collect());
        }
        list
    }

    /// Unlike in hosts_access(5), exceptions do not nest: in Samba, all that follows the first `EXCEPT` is excepted.
    fn contains(&self, address: IpAddr) -> bool {
        let matches = |part: &Vec<IpNet>| part.iter().any(|network| network.contains(&address));
        self.parts
            .split_first()
            .is_some_and(|(listed, excepted)| matches(listed) && !excepted.iter().any(matches))
    }
}

fn all_networks() -> Vec<IpNet> {
    vec![Ipv4Net::default().into(), Ipv6Net::default().into()]
}

fn networks_of(word: &str) -> Option<Vec<IpNet>> {
    let network = match &*word.to_ascii_lowercase() {
        "all" => return Some(all_networks()),
        "localhost" => return Some(LOCALHOST.map(IpNet::from).into()),
        prefix if prefix.ends_with('.') => {
            let octets = prefix.matches('.').count();
            format!("{prefix}{}0/{}", "0.".repeat(3_usize.checked_sub(octets)?), 8 * octets)
                .parse()
                .ok()?
        }
        word => parse_network(word).ok().or_else(|| {
            let (address, mask) = word.split_once('/')?;
            IpNet::with_netmask(address.parse().ok()?, mask.parse().ok()?).ok()
        })?,
    };
    Some(vec![IpNet::trunc(&network)])
}

/// The two lists of one section.
pub struct HostRules {
    pub allow: HostList,
    pub deny: HostList,
}

impl HostRules {
    /// With both lists, Samba admits what neither names. So it does with the local host.
    fn admits(&self, address: IpAddr) -> bool {
        let admits_others = self.allow.parts.is_empty()
            || !self.deny.parts.is_empty()
            || LOCALHOST.contains(&address);
        self.allow.contains(address) || admits_others && !self.deny.contains(address)
    }
}

/// The key and networks of the shorter list that admits exactly the addresses which pass all `rules`.
pub fn convert(rules: &[HostRules]) -> (&'static str, Vec<IpNet>) {
    let lists = rules.iter().flat_map(|rules| [&rules.allow, &rules.deny]);
    let mut named: Vec<IpNet> = lists.flat_map(|list| list.parts.concat()).collect();
    // Only a list can treat the local host differently.
    if rules.iter().any(|rules| !rules.allow.parts.is_empty() || !rules.deny.parts.is_empty()) {
        named.extend(LOCALHOST.map(IpNet::from));
    }
    let mut allowed = Vec::new();
    let mut denied = Vec::new();
    let mut undecided = all_networks();
    while let Some(network) = undecided.pop() {
        if named.iter().any(|inner| network.contains(inner) && network != *inner) {
            undecided.extend(network.subnets(network.prefix_len() + 1).into_iter().flatten());
        } else if rules.iter().all(|rules| rules.admits(network.addr())) {
            allowed.push(network);
        } else {
            denied.push(network);
        }
    }
    let allowed = IpNet::aggregate(&allowed);
    let denied = IpNet::aggregate(&denied);
    if allowed.is_empty() || denied.len() < allowed.len() {
        ("denied_networks", denied)
    } else {
        ("allowed_networks", allowed)
    }
}
