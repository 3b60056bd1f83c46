//! The options of `holdfast setup`, and the questions for those that are missing.

use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use clap::Args;
use holdfast_cli::confirmation::ask;
use holdfast_host::cluster_identity::{DEFAULT_NAME, new_cluster_id};
use holdfast_host::config::NODES_MAX;
use holdfast_host::mounts::MountTable;
use holdfast_host::random::HostRandom;
use serde::{Deserialize, Serialize};

use super::fence_choice::FenceOptions;
use super::plan::{ClusterPlan, PlannedHost};
use super::storage::{self, DEFAULT_VOLUME, StorageKind};
use crate::cluster::parse_cluster_name;
use crate::config::is_address_of_this_host;

const DEFAULT_AUTHORITY: &str = "/root/authority";
/// With fewer nodes, the loss of one ends the quorum.
const NODES_MIN: usize = 3;

#[derive(Args, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SetupChoices {
    /// Address or DNS name of another host that serves clients. A name is resolved once. Give one for each host
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    peer: Vec<String>,
    /// Address or DNS name of a host that only votes, and needs no storage
    #[arg(long, value_name = "HOST")]
    arbiter: Option<String>,
    /// Address at which the other hosts reach this one [default: that of the route to them]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Where every host mounts the shared storage [default: /srv/holdfast]
    #[arg(long, value_name = "DIR", value_parser = parse_absolute_path)]
    volume: Option<String>,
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

fn parse_absolute_path(text: &str) -> anyhow::Result<String> {
    if !Path::new(text).is_absolute() {
        bail!("write the whole path, from /");
    }
    Ok(text.to_owned())
}

impl SetupChoices {
    pub fn authority(&self) -> PathBuf {
        self.authority.as_deref().unwrap_or(DEFAULT_AUTHORITY).into()
    }

    /// Plans a new cluster. What is missing is found out, or asked for.
    pub fn complete(&self) -> anyhow::Result<ClusterPlan> {
        let other_hosts = self.other_hosts()?;
        let first_host =
            PlannedHost { node: 1, address: self.own_address(&other_hosts)?, is_arbiter: false };
        let volume = self.volume()?;
        let hosts = [&first_host].into_iter().chain(&other_hosts);
        let storage_hosts =
            hosts.filter(|host| !host.is_arbiter).map(|host| host.address).collect();
        let fence = self.fence.choose(&StorageKind::at(Path::new(&volume))?, storage_hosts)?;
        Ok(ClusterPlan {
            id: new_cluster_id(&HostRandom).0,
            name: self.name()?,
            first_host,
            other_hosts,
            volume,
            fence,
            interface: self.interface.clone(),
        })
    }

    fn other_hosts(&self) -> anyhow::Result<Vec<PlannedHost>> {
        let mut peers = self.peer.clone();
        let mut arbiter = self.arbiter.clone();
        if peers.is_empty() {
            let answer = ask("Addresses or names of the other hosts that serve clients", None)?;
            let answer = answer.context("name the other hosts with --peer")?;
            peers =
                answer.split([' ', ',']).filter(|it| !it.is_empty()).map(str::to_owned).collect();
        }
        if peers.len() == 1 && arbiter.is_none() {
            arbiter = ask("Address or name of a third host, which only votes", None)?;
        }
        let arbiter = arbiter.filter(|name| !name.is_empty());
        let peers = peers.iter().map(|name| resolve(name)).collect::<anyhow::Result<_>>()?;
        number_hosts(peers, arbiter.as_deref().map(resolve).transpose()?)
    }

    fn own_address(&self, other_hosts: &[PlannedHost]) -> anyhow::Result<IpAddr> {
        if let Some(own) = other_hosts.iter().find(|host| is_address_of_this_host(host.address)) {
            bail!("{} is an address of this host: name only the other hosts", own.address);
        }
        match self.address {
            Some(address) if is_address_of_this_host(address) => Ok(address),
            Some(address) => {
                bail!("--address: this host has no address {address}. `ip address` lists them")
            }
            None => source_address_towards(other_hosts.first().context("there is no other host")?),
        }
    }

    fn volume(&self) -> anyhow::Result<String> {
        if let Some(volume) = &self.volume {
            return Ok(volume.clone());
        }
        let found = storage::find_volume(&MountTable::mounted()?);
        if found.as_deref() == Some(DEFAULT_VOLUME) {
            return Ok(DEFAULT_VOLUME.to_owned());
        }
        // Another mount may well serve another purpose, so it is never taken unasked.
        match ask("Where is the shared storage mounted", found.as_deref())? {
            Some(answer) => parse_absolute_path(&answer),
            None => bail!(
                "nothing is mounted at {DEFAULT_VOLUME}: mount the shared storage there, or pass --volume"
            ),
        }
    }

    fn name(&self) -> anyhow::Result<String> {
        if let Some(name) = &self.name {
            return Ok(name.clone());
        }
        let answer = ask(
            "Name of the cluster, which clients see and which cannot be changed",
            Some(DEFAULT_NAME),
        )?;
        parse_cluster_name(answer.as_deref().unwrap_or(DEFAULT_NAME))
    }
}

fn resolve(host: &str) -> anyhow::Result<IpAddr> {
    let found = (host, 0).to_socket_addrs().map(|mut addresses| addresses.next());
    let found = found.map_err(|error| {
        anyhow!("\"{host}\" is neither an IP address nor a known name: {error}")
    })?;
    Ok(found.with_context(|| format!("\"{host}\" has no address"))?.ip())
}

/// Makes nodes 2 and higher of the other hosts.
fn number_hosts(peers: Vec<IpAddr>, arbiter: Option<IpAddr>) -> anyhow::Result<Vec<PlannedHost>> {
    let addresses: Vec<IpAddr> = peers.into_iter().chain(arbiter).collect();
    if !(NODES_MIN..=NODES_MAX).contains(&(addresses.len() + 1)) {
        bail!(
            "a cluster needs {NODES_MIN} to {NODES_MAX} hosts to survive the loss of one. Name the others with --peer; \
             a host without storage can be the --arbiter"
        );
    }
    let mut seen = BTreeSet::new();
    if let Some(repeated) = addresses.iter().find(|address| !seen.insert(*address)) {
        bail!("{repeated} is named twice: each node needs a host of its own");
    }
    let host =
        |(address, node)| PlannedHost { node, address, is_arbiter: Some(address) == arbiter };
    Ok(addresses.into_iter().zip(2..).map(host).collect())
}

/// Asks the routing table. Connecting a UDP socket sends nothing.
fn source_address_towards(host: &PlannedHost) -> anyhow::Result<IpAddr> {
    let any = if host.address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any)?;
    socket.connect(host.peer_address()).map_err(|error| {
        anyhow!(
            "this host has no route to {}: {error}. Check the address and the network",
            host.address
        )
    })?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(peers: &[u8], arbiter: Option<u8>) -> anyhow::Result<Vec<PlannedHost>> {
        let address = |last: u8| IpAddr::from([192, 0, 2, last]);
        number_hosts(peers.iter().copied().map(address).collect(), arbiter.map(address))
    }

    #[test]
    fn the_arbiter_is_the_last_node() {
        let hosts = numbered(&[7], Some(5)).unwrap();
        let roles: Vec<_> = hosts.iter().map(|host| (host.node, host.is_arbiter)).collect();
        assert_eq!(roles, [(2, false), (3, true)]);
    }

    #[test]
    fn too_few_too_many_and_repeated_hosts_are_refused() {
        let refusal = |peers: &[u8], arbiter| numbered(peers, arbiter).unwrap_err().to_string();
        assert!(refusal(&[2], None).contains("--arbiter"));
        assert!(refusal(&[2, 3, 4, 5, 6, 7, 8, 9, 10], None).contains("3 to 9 hosts"));
        assert!(refusal(&[2], Some(2)).contains("named twice"));
    }
}
