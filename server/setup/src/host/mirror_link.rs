//! The network over which a mirror runs: a link of its own, a WireGuard tunnel, or the hosts' network in clear.

use std::net::IpAddr;
use std::str::FromStr;

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_admin::drill::MIRROR_PORT;
use holdfast_host::own_address::{is_address_of_this_host, source_address_towards};
use holdfast_maintenance::tunnel;
use holdfast_mounter::drbd::is_tunnel_address;
use holdfast_terminal::confirmation::ask;
use serde::{Deserialize, Serialize};

const QUESTION: &str = "A mirror is fastest on a link of its own, such as a direct cable. Without one, WireGuard encrypts it \
    if both servers have that.\nAddresses of this server and of the other one on such a link";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorLink {
    /// Between the addresses of the nodes. Also that of a server which is alone.
    #[default]
    Clear,
    Own(LinkAddresses),
    /// Until the second server has joined, this is an offer, which that server may decline.
    Tunnel,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LinkAddresses {
    /// Of the server on which `holdfast setup` or `holdfast invite` runs.
    pub first: IpAddr,
    pub other: IpAddr,
}

impl FromStr for LinkAddresses {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<LinkAddresses> {
        let words = text.split([' ', ',']).filter(|word| !word.is_empty());
        match words.map(str::parse).collect::<Result<Vec<IpAddr>, _>>().as_deref() {
            Ok(&[first, other]) if first != other && first.is_ipv4() == other.is_ipv4() => {
                Ok(LinkAddresses { first, other })
            }
            _ => bail!(
                "write the IP addresses of this server and of the other one, such as 10.0.0.1,10.0.0.2"
            ),
        }
    }
}

/// Fails unless this host reaches `peer` from its address `own`.
pub fn check_own_link(own: IpAddr, peer: IpAddr) -> anyhow::Result<()> {
    if !is_address_of_this_host(own) {
        bail!(
            "this host lacks the address {own} on the mirror's link. Give it to that interface for good, and run this again"
        );
    }
    if is_address_of_this_host(peer) {
        bail!(
            "{peer} is an address of this host, and cannot be that of the other server on the mirror's link"
        );
    }
    let source = source_address_towards((peer, MIRROR_PORT).into())?;
    if source != own {
        bail!(
            "this host reaches {peer} from {source}, and not over the link of {own}. Check the addresses and their networks"
        );
    }
    Ok(())
}

#[derive(Args, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LinkOptions {
    /// IP addresses of this server and of the other one on a link that only the mirror uses, such as a direct cable. Without
    /// one, WireGuard encrypts a new mirror if both servers have it
    #[arg(long, value_name = "THIS,OTHER")]
    mirror_link: Option<LinkAddresses>,
    /// Do not encrypt a new mirror, although it has no link of its own
    #[arg(long, conflicts_with = "mirror_link")]
    #[serde(default)]
    mirror_in_clear: bool,
}

impl LinkOptions {
    pub fn ensure_unused(&self) -> anyhow::Result<()> {
        if *self != LinkOptions::default() {
            bail!(
                "--mirror-link and --mirror-in-clear need a second server for a mirror that `holdfast setup --disk` makes"
            );
        }
        Ok(())
    }

    /// The link of a mirror that gets its first peer.
    pub fn choose(&self, may_ask: bool) -> anyhow::Result<MirrorLink> {
        let checked = |link: LinkAddresses| check_own_link(link.first, link.other).map(|()| link);
        let parse = |answer: &str| (answer != "none").then(|| checked(answer.parse()?)).transpose();
        let own = match self.mirror_link {
            Some(link) => Some(checked(link).map_err(|error| anyhow!("--mirror-link: {error}"))?),
            None if may_ask && !self.mirror_in_clear => {
                ask(QUESTION, Some("none"), parse)?.flatten()
            }
            None => None,
        };
        Ok(match own {
            Some(link) => MirrorLink::Own(link),
            None if !self.mirror_in_clear && tunnel::check_host().is_ok() => MirrorLink::Tunnel,
            None => MirrorLink::Clear,
        })
    }

    /// The link for the successor of a server. `present` are the addresses in the resource's file, and `node_address`
    /// is that of this host's node. A mirror keeps its kind of link.
    pub fn keep(&self, present: LinkAddresses, node_address: IpAddr) -> anyhow::Result<MirrorLink> {
        let link = match present.first {
            own if is_tunnel_address(own) => MirrorLink::Tunnel,
            own if own == node_address => MirrorLink::Clear,
            _ => MirrorLink::Own(self.mirror_link.unwrap_or(present)),
        };
        let is_same_link = self
            .mirror_link
            .is_none_or(|named| link == MirrorLink::Own(named) && named.first == present.first);
        if !is_same_link || self.mirror_in_clear && link != MirrorLink::Clear {
            bail!(
                "the mirror keeps its link, on which this server has the address {}. To change it, see \"The mirror's \
                 link\" in docs/drbd.md",
                present.first
            );
        }
        Ok(link)
    }
}

impl MirrorLink {
    pub fn is_clear(&self) -> bool {
        *self == MirrorLink::Clear
    }

    /// A sentence about the protection and the ports, for the plan that a command shows.
    pub fn describe(self) -> String {
        match self {
            MirrorLink::Own(LinkAddresses { first, other }) => format!(
                "The mirror uses its own link between {first} and {other}, with TCP port {MIRROR_PORT}. Nothing encrypts it."
            ),
            MirrorLink::Tunnel => format!(
                "WireGuard encrypts the mirror. The servers need UDP port {MIRROR_PORT}, and the same TCP port on the interface {}.",
                tunnel::INTERFACE
            ),
            MirrorLink::Clear => {
                let cause = tunnel::check_host().err().map(|cause| format!(", because {cause}"));
                format!(
                    "warning: the mirror is IN CLEAR, on TCP port {MIRROR_PORT}{}. Whoever can read the servers' network \
                     can read the files, also those of encrypted shares. See \"The mirror's link\" in docs/drbd.md.",
                    cause.unwrap_or_default()
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_two_different_addresses_of_one_family() {
        for text in ["10.0.0.1,10.0.0.2", "10.0.0.1 10.0.0.2", "fd00::1, fd00::2"] {
            assert!(text.parse::<LinkAddresses>().is_ok(), "{text}");
        }
        for text in [
            "",
            "10.0.0.1",
            "10.0.0.1,10.0.0.1",
            "10.0.0.1,fd00::2",
            "a,b",
            "10.0.0.1,10.0.0.2,10.0.0.3",
        ] {
            assert!(text.parse::<LinkAddresses>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_replacement_keeps_the_kind_of_link() {
        let keep = |present: &str, named: Option<&str>, mirror_in_clear| {
            let mirror_link = named.map(|text| text.parse().unwrap());
            let options = LinkOptions { mirror_link, mirror_in_clear };
            options.keep(present.parse().unwrap(), [192, 0, 2, 1].into()).ok()
        };
        let own = |text: &str| Some(MirrorLink::Own(text.parse().unwrap()));
        let tunnel = "169.254.77.89,169.254.77.90";
        let cable = "10.0.0.1,10.0.0.2";
        assert_eq!(keep(tunnel, None, false), Some(MirrorLink::Tunnel));
        assert_eq!(keep(tunnel, None, true), None);
        assert_eq!(keep("192.0.2.1,192.0.2.2", None, false), Some(MirrorLink::Clear));
        assert_eq!(keep("192.0.2.1,192.0.2.2", Some(cable), false), None);
        assert_eq!(keep(cable, None, false), own(cable));
        assert_eq!(keep(cable, Some("10.0.0.1,10.0.0.4"), false), own("10.0.0.1,10.0.0.4"));
    }
}
