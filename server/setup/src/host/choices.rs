//! The options of `holdfast setup`, and the questions for those that are missing.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use holdfast_cluster::peer_address::{DnsName, PeerHost};
use holdfast_host::addresses::InterfaceSource;
use holdfast_host::addresses::linux::HostInterfaces;
use holdfast_host::cluster_identity::{DEFAULT_NAME, new_cluster_id};
use holdfast_host::config::NODES_MAX;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::own_address::{
    DISTANT_ADDRESS, is_address_of_this_host, source_address_towards,
};
use holdfast_host::random::HostRandom;
use holdfast_mounter::drbd::creation::RESOURCE_NAME;
use holdfast_terminal::argument_values::parse_cluster_name;
use holdfast_terminal::confirmation::ask;
use holdfast_terminal::node_account::NodeAccount;
use serde::{Deserialize, Serialize};

use super::extras::ExtraOptions;
use super::fence_choice::{FenceChoice, FenceOptions};
use super::mirror_link::LinkOptions;
use super::mirror_plan::FileSystem;
use super::plan::{ClusterPlan, DATA_DIRECTORY, PlannedHost, host_name};
use super::root_service;
use super::storage::StorageKind;
use super::storage_choice::{StorageChoice, StorageOptions, parse_absolute_path};

pub const DEFAULT_AUTHORITY: &str = "/root/authority";
/// With fewer nodes, the loss of one ends the quorum.
const NODES_MIN: usize = 3;

#[derive(Args, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SetupChoices {
    /// Address or DNS name of another host that serves clients. With a name, its address may change later. Give one for each host
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    peer: Vec<String>,
    /// Address or DNS name of a host that only votes, and needs no storage
    #[arg(long, value_name = "HOST")]
    arbiter: Option<String>,
    /// Begin with this server alone. `holdfast invite` adds other hosts later
    #[arg(long, conflicts_with_all = ["peer", "arbiter"])]
    #[serde(default)]
    alone: bool,
    /// Run the nodes as root, so that they can serve existing files of other Unix users
    #[arg(long)]
    #[serde(default)]
    as_root: bool,
    /// Address or DNS name by which the other hosts reach this one [default: the address of the route to them, or this
    /// host's name if they have names and it resolves to that address]
    #[arg(long, value_name = "HOST")]
    address: Option<PeerHost>,
    #[command(flatten)]
    #[serde(flatten)]
    storage: StorageOptions,
    #[command(flatten)]
    #[serde(flatten)]
    link: LinkOptions,
    #[command(flatten)]
    #[serde(flatten)]
    extras: ExtraOptions,
    /// Name of the cluster for clients, such as FILES or files.example.org. It cannot be changed [default: HOLDFAST]
    #[arg(long, value_parser = parse_cluster_name)]
    name: Option<String>,
    /// Network interface for floating addresses, on every host [default: that of the host's address]
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// Directory for the cluster's CA [default: /root/authority]
    #[arg(long, value_name = "DIR", value_parser = parse_absolute_path)]
    authority: Option<String>,
    #[command(flatten)]
    fence: FenceOptions,
}

impl SetupChoices {
    pub fn authority(&self) -> PathBuf {
        self.authority.as_deref().unwrap_or(DEFAULT_AUTHORITY).into()
    }

    /// Plans a new cluster. What is missing is found out, or asked for. Without `may_offer`, only what is needed is asked for.
    pub fn complete(&self, may_offer: bool) -> anyhow::Result<ClusterPlan> {
        let other_hosts = self.other_hosts()?;
        let first_host = self.first_host(&other_hosts)?;
        let hosts = [&first_host].into_iter().chain(&other_hosts);
        let storage_hosts: Vec<PeerHost> =
            hosts.filter(|host| !host.is_arbiter).map(|host| host.address.clone()).collect();
        let has_two_servers = storage_hosts.len() == 2;
        let mut has_snapshots = None;
        let (volume, fence, mut mirror) = match self.storage.choose(&self.fence)? {
            StorageChoice::NewMirror(plan) => {
                has_snapshots = Some(plan.file_system == FileSystem::Btrfs);
                let resource = FenceChoice::Drbd(RESOURCE_NAME.to_owned());
                (self.storage.mount_point(), resource, Some(plan))
            }
            StorageChoice::Device(device) => (self.storage.mount_point(), device, None),
            StorageChoice::Mounted(volume) => {
                let storage = StorageKind::at(Path::new(&volume))?;
                has_snapshots = Some(storage.has_snapshots());
                (volume, self.fence.choose(&storage, storage_hosts)?, None)
            }
        };
        if matches!(fence, FenceChoice::Drbd(_)) && !has_two_servers && !other_hosts.is_empty() {
            bail!("DRBD has two copies: name one --peer, and an --arbiter");
        }
        match mirror.as_mut().filter(|_| has_two_servers) {
            Some(mirror) => mirror.link = self.link.choose(may_offer)?,
            None => self.link.ensure_unused()?,
        }
        let account = NodeAccount::of(&DataDirectory::at(DATA_DIRECTORY));
        let runs_as_root = self.as_root
            || !fence.is_device() && root_service::offer(Path::new(&volume), &account)?;
        let owner_ids =
            (fence.is_device() && !runs_as_root).then(|| (account.user_id(), account.group_id()));
        let name = self.name()?;
        let extras = self.extras.complete(has_snapshots, may_offer)?;
        Ok(ClusterPlan {
            id: new_cluster_id(&HostRandom).0,
            name,
            first_host,
            other_hosts,
            volume,
            fence,
            owner_ids,
            interface: self.interface.clone(),
            mirror,
            mail: extras.mail,
            runs_as_root,
            has_console: extras.console,
            has_snapshots: extras.snapshots,
        })
    }

    /// True if these options name the other hosts, and repeat or omit all others.
    pub fn corrects_hosts_of(&self, earlier: &SetupChoices) -> bool {
        let without_hosts =
            |it: &SetupChoices| SetupChoices { peer: Vec::new(), arbiter: None, ..it.clone() };
        let others = without_hosts(self);
        !self.peer.is_empty()
            && (others == without_hosts(earlier) || others == SetupChoices::default())
    }

    pub fn take_hosts_of(&mut self, corrected: &SetupChoices) {
        self.peer.clone_from(&corrected.peer);
        self.arbiter.clone_from(&corrected.arbiter);
    }

    pub fn other_hosts(&self) -> anyhow::Result<Vec<PlannedHost>> {
        let parse_all = |answer: &str| {
            let names = answer.split([' ', ',']).filter(|name| !name.is_empty());
            let hosts = names.map(parse_other_host).collect::<anyhow::Result<Vec<_>>>()?;
            Some(hosts).filter(|hosts| !hosts.is_empty()).context("name at least one host")
        };
        let parse_answer =
            |answer: &str| if answer == "none" { Ok(Vec::new()) } else { parse_all(answer) };
        let question = "Addresses or names of the other hosts that serve clients, or \"none\" to add them later";
        let peers = match self.peer.is_empty() {
            true if self.alone => Vec::new(),
            true => ask(question, None, parse_answer)?
                .context("name the other hosts with --peer, or begin --alone")?,
            false => parse_all(&self.peer.join(","))?,
        };
        if peers.is_empty() {
            return Ok(Vec::new());
        }
        let with_arbiter = |name: &str| {
            let arbiter = Some(name).filter(|name| !name.is_empty());
            number_hosts(peers.clone(), arbiter.map(parse_other_host).transpose()?)
        };
        if peers.len() == 1
            && self.arbiter.is_none()
            && let Some(hosts) =
                ask("Address or name of a third host, which only votes", None, with_arbiter)?
        {
            return Ok(hosts);
        }
        with_arbiter(self.arbiter.as_deref().unwrap_or_default())
    }

    fn first_host(&self, other_hosts: &[PlannedHost]) -> anyhow::Result<PlannedHost> {
        match &self.address {
            Some(PeerHost::Ip(address)) if !is_address_of_this_host(*address) => {
                bail!("--address: this host has no address {address}. `ip address` lists them")
            }
            // `Installation::prepare` checks that a name leads to this host.
            Some(address) => Ok(first_host_at(address.clone())),
            None => other_hosts.first().map_or_else(sole_first_host, default_first_host),
        }
    }

    fn name(&self) -> anyhow::Result<String> {
        if let Some(name) = &self.name {
            return Ok(name.clone());
        }
        let question = "Name of the cluster, which clients see and which cannot be changed";
        let answer = ask(question, Some(DEFAULT_NAME), parse_cluster_name)?;
        Ok(answer.unwrap_or_else(|| DEFAULT_NAME.to_owned()))
    }
}

pub fn parse_other_host(text: &str) -> anyhow::Result<PeerHost> {
    let host = first_host_at(text.parse()?);
    if is_address_of_this_host(host.resolve()?.ip()) {
        bail!("{} is an address of this host: name only the other hosts", host.address);
    }
    Ok(host.address)
}

/// Makes nodes 2 and higher of the other hosts.
fn number_hosts(
    peers: Vec<PeerHost>,
    arbiter: Option<PeerHost>,
) -> anyhow::Result<Vec<PlannedHost>> {
    let peers = peers.into_iter().map(|address| (address, false));
    let hosts: Vec<PlannedHost> = (peers.chain(arbiter.map(|address| (address, true))).zip(2..))
        .map(|((address, is_arbiter), node)| PlannedHost { node, address, is_arbiter })
        .collect();
    if !(NODES_MIN..=NODES_MAX).contains(&(hosts.len() + 1)) {
        bail!(
            "a cluster needs {NODES_MIN} to {NODES_MAX} hosts to survive the loss of one. Name the others with --peer; \
             a host without storage can be the --arbiter"
        );
    }
    let mut seen = BTreeSet::new();
    for host in &hosts {
        let address = host.resolve()?.ip();
        if !seen.insert(address) {
            bail!("{address} is named twice: each node needs a host of its own");
        }
    }
    Ok(hosts)
}

/// The address of the route to `peer`. If `peer` has a name, this host's name in the same domain is preferred, provided
/// that it resolves to that address. Otherwise nothing shows that other hosts know the name.
fn default_first_host(peer: &PlannedHost) -> anyhow::Result<PlannedHost> {
    let source = source_address_towards(peer.resolve()?)?;
    if let PeerHost::Name(peer_name) = &peer.address
        && let Ok(name) = name_in_domain_of(&host_name()?, peer_name).parse()
    {
        let named = first_host_at(PeerHost::Name(name));
        if named.resolve().is_ok_and(|found| found.ip() == source) {
            return Ok(named);
        }
    }
    Ok(first_host_at(PeerHost::Ip(source)))
}

/// The address of the default route, or else the host's only one that other hosts can reach.
fn sole_first_host() -> anyhow::Result<PlannedHost> {
    let mut own: Vec<IpAddr> = HostInterfaces.all()?.into_iter().map(|it| it.address).collect();
    own.retain(|address| address.is_ipv4() && !address.is_loopback());
    let only = own.first().copied().filter(|_| own.len() == 1);
    let address = source_address_towards(DISTANT_ADDRESS).ok().or(only);
    let address = address
        .context("name the address at which later hosts will reach this one, with --address")?;
    Ok(first_host_at(PeerHost::Ip(address)))
}

fn name_in_domain_of(host_name: &str, peer: &DnsName) -> String {
    match peer.as_str().split_once('.') {
        Some((_, domain)) if !host_name.contains('.') => format!("{host_name}.{domain}"),
        _ => host_name.to_owned(),
    }
}

fn first_host_at(address: PeerHost) -> PlannedHost {
    PlannedHost { node: 1, address, is_arbiter: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(peers: &[u8], arbiter: Option<u8>) -> anyhow::Result<Vec<PlannedHost>> {
        let address = |last: u8| PeerHost::Ip([192, 0, 2, last].into());
        number_hosts(peers.iter().copied().map(address).collect(), arbiter.map(address))
    }

    #[test]
    fn the_choices_that_release_0_4_has_recorded_are_read() {
        let recorded = r#"{"peer":["192.0.2.2"],"arbiter":null,"address":null,"volume":"/data","name":null,
            "interface":null,"authority":null,"fence":{"agent_parameter":[],"agent_secret":[],"no_fence":true}}"#;
        let choices: SetupChoices = serde_json::from_str(recorded).unwrap();
        assert_eq!(choices.storage.mount_point(), "/data");
    }

    #[test]
    fn the_arbiter_is_the_last_node() {
        let hosts = numbered(&[7], Some(5)).unwrap();
        let roles: Vec<_> = hosts.iter().map(|host| (host.node, host.is_arbiter)).collect();
        assert_eq!(roles, [(2, false), (3, true)]);
    }

    #[test]
    fn the_name_of_this_host_is_completed_by_the_domain_of_its_peer() {
        let name = |own, peer: &str| name_in_domain_of(own, &peer.parse().unwrap());
        assert_eq!(name("host1", "host2.example.org"), "host1.example.org");
        assert_eq!(name("host1", "host2"), "host1");
        assert_eq!(name("host1.example.net", "host2.example.org"), "host1.example.net");
    }

    #[test]
    fn too_few_too_many_and_repeated_hosts_are_refused() {
        let refusal = |peers: &[u8], arbiter| numbered(peers, arbiter).unwrap_err().to_string();
        assert!(refusal(&[2], None).contains("--arbiter"));
        assert!(refusal(&[2, 3, 4, 5, 6, 7, 8, 9, 10], None).contains("3 to 9 hosts"));
        assert!(refusal(&[2], Some(2)).contains("named twice"));
    }
}
