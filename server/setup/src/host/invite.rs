//! `holdfast invite`: adds hosts to a running cluster, or replaces one.
//!
//! The command records nothing. Each run finds out from the cluster which steps are left.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use holdfast_admin::pb::change_members_request::Change;
use holdfast_admin::pb::contact::State;
use holdfast_admin::{AdminClient, health, pb};
use holdfast_cli::node::drain_until_done;
use holdfast_cli::node::members;
use holdfast_cli::volume;
use holdfast_cluster::peer_address::PeerHost;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::own_address::{self, is_address_of_this_host};
use holdfast_maintenance::tunnel;
use holdfast_mounter::drbd::creation::RESOURCE;
use holdfast_mounter::drbd::{MirrorEnds, is_tunnel_address};
use holdfast_terminal::argument_values::parse_node_id;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::{DEFAULT_CONFIG_FILE, print_success};
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_terminal::{CommandResult, block_on};
use tokio::time::sleep;

use super::choices::{DEFAULT_AUTHORITY, parse_other_host};
use super::fence_choice::FenceChoice;
use super::mirror::mirror_ends;
use super::mirror_link::{LinkAddresses, LinkOptions, MirrorLink};
use super::plan::{ClusterPlan, PlannedHost, VOLUME};
use super::record::{SetupLock, SetupRecord};
use super::{console, installation, invitation, service};

pub const INVITE_HELP: &str = "Add hosts to the running cluster that `holdfast setup` has created, or replace one.\n\n\
    Run this as root on a server that stays, with the cluster's CA in --authority. It prints a `holdfast join` command for each \
    new host, and waits until you have run it there. It then makes the host a member, takes the replaced node out, connects \
    the mirror, and waits until the new server's copy is current. Clients go on working.\n\n\
    A mirror that gets its first peer is encrypted as by `holdfast setup`. For a server that replaces another, the mirror keeps \
    its kind of link. A new server also gets the console that `holdfast setup` has switched on.\n\n\
    A new host may have the address of the one that it replaces, if that is off. If the command is interrupted, run it again.";

pub const INVITE_EXAMPLES: &str = "Give a single server a second one and an arbiter:\n  \
    holdfast invite --peer 192.0.2.2 --arbiter 192.0.2.3\n\n\
    Replace the server with node 2, or the arbiter with node 3:\n  \
    holdfast invite --peer 192.0.2.4 --replace 2\n  \
    holdfast invite --arbiter 192.0.2.3 --replace 3";

const CHANGE_TIMEOUT_SECONDS: u64 = 600;
/// `holdfast join` listens for one connection to test its firewall. Only a node keeps listening.
const PROBES_OF_A_NODE: usize = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(700);

#[derive(Args)]
#[command(group(clap::ArgGroup::new("hosts").required(true).multiple(true)))]
pub struct InviteArguments {
    /// Address or DNS name of a new host that serves clients
    #[arg(long, value_name = "HOST", group = "hosts")]
    peer: Option<String>,
    /// Address or DNS name of a new host that only votes
    #[arg(long, value_name = "HOST", group = "hosts")]
    arbiter: Option<String>,
    /// Number of the node that the new host replaces, for good
    #[arg(long, value_name = "NODE", value_parser = parse_node_id)]
    replace: Option<u64>,
    #[command(flatten)]
    link: LinkOptions,
    /// Directory of the cluster's CA
    #[arg(long, value_name = "DIR", default_value = DEFAULT_AUTHORITY)]
    authority: PathBuf,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// A change of the hosts whose checks have passed.
struct HostChange {
    /// The cluster as it will be, with this host first.
    plan: ClusterPlan,
    new_hosts: Vec<PlannedHost>,
    replaced: Option<u64>,
    /// None unless a new server gets a copy of a mirror that Holdfast has made.
    mirror: Option<MirrorEnds>,
}

pub fn run_invite(arguments: &InviteArguments) -> CommandResult {
    let lock = SetupLock::acquire()?;
    let record =
        SetupRecord::load(&lock)?.filter(|record| record.is_installed && record.serves_clients());
    let record = record.context(
        "this host is no server that `holdfast setup` or `join` has set up. Run this on one, or see `holdfast node add --help`",
    )?;
    let config = NodeConfig::load(Path::new(DEFAULT_CONFIG_FILE))?;
    block_on(async {
        let mut client = AdminClient::connect(&DataDirectory::at(&config.data_directory)).await?;
        let status = client.status().await?;
        let change = HostChange::prepare(arguments, &record, &config, &status)?;
        if installation::ensure_configuration_is_planned(&record).is_err() {
            println!(
                "{DEFAULT_CONFIG_FILE} has been edited here. Repeat those edits on the new host after it has joined."
            );
        }
        confirm(&change.describe(&status), arguments.yes)?;
        change.wait_for_hosts(&arguments.authority, &config).await?;
        change.carry_out(&mut client).await?;
        let drill = if change.new_hosts.iter().all(|it| it.is_arbiter) {
            ""
        } else {
            " Test a failover with `holdfast drill`."
        };
        print_success(format_args!(
            "The change is complete.{drill} Move {} to a safe place again: its key can issue node certificates.",
            arguments.authority.display()
        ))
    })
}

impl HostChange {
    fn prepare(
        arguments: &InviteArguments,
        record: &SetupRecord,
        config: &NodeConfig,
        status: &pb::StatusReply,
    ) -> anyhow::Result<HostChange> {
        if let Some(problem) = health::quorum_problem(status) {
            bail!("{problem}");
        }
        if status.next_node_id == 0 || !status.outdated_nodes.is_empty() {
            bail!("all nodes must run, and have this version of Holdfast: see `holdfast status`");
        }
        let arbiter = arguments.arbiter.as_deref().map(parse_other_host).transpose()?;
        let members = status.nodes.iter().map(|node| planned_host(node, arbiter.as_ref()));
        let mut hosts = members.collect::<anyhow::Result<Vec<_>>>()?;
        hosts.retain(|host| Some(host.node) != arguments.replace);
        let new_hosts = number_new_hosts(arguments, &mut hosts, status.next_node_id)?;
        if let Some(old) = arguments.replace {
            check_replacement(status, old, &new_hosts)?;
        }
        let first_host = hosts.extract_if(.., |host| host.node == status.node).next();
        let mut plan = ClusterPlan {
            first_host: first_host.context("this node is no member")?,
            other_hosts: hosts,
            mail: config.maintenance.mail.clone(),
            has_console: config.console == Some(console::settings(&record.host()?.address)),
            has_snapshots: false,
            ..record.plan.clone()
        };
        let mut mirror = None;
        if let Some(server) = new_hosts.iter().find(|host| !host.is_arbiter)
            && matches!(plan.fence, FenceChoice::Drbd(_))
        {
            check_mirror(&plan, status)?;
            let new_node = (server.node >= status.next_node_id).then_some(server.node);
            if let Some(present) = &plan.mirror {
                plan.mirror =
                    Some(present.for_later_server(new_node, choose_link(arguments, config)?)?);
                mirror = Some(mirror_ends(&plan, status.node)?);
            }
        }
        match &mirror {
            Some(ends) => ends.check_file()?,
            None => arguments.link.ensure_unused()?,
        }
        Ok(HostChange { plan, new_hosts, replaced: arguments.replace, mirror })
    }

    /// The link of the mirror, if a new server gets a copy.
    fn link(&self) -> Option<MirrorLink> {
        self.mirror.as_ref().and(self.plan.mirror.as_ref()).map(|mirror| mirror.link)
    }

    fn describe(&self, status: &pb::StatusReply) -> String {
        let mut text = format!("The cluster {} will have these hosts:\n", self.plan.name);
        for host in self.plan.hosts() {
            let role = if host.is_arbiter { ", arbiter" } else { "" };
            let change = if self.new_hosts.contains(host) { " (new)" } else { "" };
            text += &format!("  node {}     {}{role}{change}\n", host.node, host.address);
        }
        if let Some(old) = status.nodes.iter().find(|node| Some(node.id) == self.replaced) {
            text += &format!("Node {} at {} is removed for good.\n", old.id, old.peer_address);
        }
        text.extend(self.link().map(|link| link.describe() + "\n"));
        if self.plan.hosts().count() == 2 {
            text += "warning: two hosts stop when either is lost. Add a third one, such as an --arbiter.\n";
        }
        if matches!(self.plan.fence, FenceChoice::Agent { .. }) {
            text += "warning: if the fence agent has parameters for each host, add the new host's on every server.\n";
        }
        text + "Change the hosts?"
    }

    async fn wait_for_hosts(&self, authority: &Path, config: &NodeConfig) -> CommandResult {
        let mut absent = Vec::new();
        for host in &self.new_hosts {
            absent.extend((!self.has_joined(host).await?).then(|| host.clone()));
        }
        if absent.is_empty() {
            return Ok(());
        }
        println!("{}", invitation::issue_tokens(&self.plan, authority, config, &absent, true)?);
        let mut progress = ProgressPoller::without_limit();
        // Every host is tried in each round, because `holdfast join` waits for that.
        while let Some(first) = absent.first() {
            progress.pause(&format!("waiting for `holdfast join` on {}", first.address)).await;
            for host in std::mem::take(&mut absent) {
                absent.extend((!self.has_joined(&host).await?).then_some(host));
            }
        }
        Ok(())
    }

    /// `holdfast join` also listens at the node's port while it waits for the pairing of a tunnel.
    async fn has_joined(&self, host: &PlannedHost) -> anyhow::Result<bool> {
        let is_paired = self.link() != Some(MirrorLink::Tunnel) || tunnel::has_answer(host.node)?;
        Ok(runs_node(host).await && is_paired)
    }

    async fn carry_out(&self, client: &mut AdminClient) -> CommandResult {
        if let Some(old) = self.replaced {
            self.drain(client, old).await?;
        }
        self.connect_mirror()?;
        for host in &self.new_hosts {
            let address = host.peer_address();
            let changes = match self.replaced {
                Some(old) => {
                    members::steps_of_replacement(&client.status().await?, old, host.node, &address)
                }
                None => vec![Change::Add(pb::AddMember {
                    node: host.node,
                    address: address.to_string(),
                })],
            };
            for change in changes {
                members::carry_out(client, change, CHANGE_TIMEOUT_SECONDS).await?;
            }
        }
        for server in
            self.new_hosts.iter().filter(|host| !host.is_arbiter && self.plan.fence.is_device())
        {
            volume::wait_for_standby(client, VOLUME.0, server.node).await?;
        }
        Ok(())
    }

    fn connect_mirror(&self) -> CommandResult {
        let server = self.new_hosts.iter().find(|host| !host.is_arbiter);
        let Some((ends, server)) = self.mirror.as_ref().zip(server) else { return Ok(()) };
        if self.link() != Some(MirrorLink::Tunnel) {
            ends.apply()?;
            return tunnel::remove();
        }
        tunnel::activate(server.node)?;
        if !RESOURCE.peer_addresses()?.into_iter().flatten().any(is_tunnel_address) {
            println!(
                "{} has declined the tunnel.\n{}",
                server.address,
                MirrorLink::Clear.describe()
            );
        }
        Ok(())
    }

    /// Takes the clients and volumes off a node that still runs.
    async fn drain(&self, client: &mut AdminClient, old: u64) -> CommandResult {
        let status = client.status().await?;
        let is_serving = |node: &pb::Node| {
            node.id == old && !node.is_arbiter() && node.standing() == pb::node::Standing::Live
        };
        if !status.nodes.iter().any(is_serving) {
            return Ok(());
        }
        for owned in status.moving_volumes.iter().filter(|it| it.owner == old) {
            volume::move_to(client, owned, Some(status.node)).await?;
        }
        let request = pb::DrainNodeRequest { node: old, force: false, has_begun: false };
        drain_until_done(client, request, &mut ProgressPoller::without_limit(), |_| {}).await
    }
}

/// An interrupted run may leave the arbiter as a learner, whose kind the status does not show. `arbiter` is its address.
fn planned_host(node: &pb::Node, arbiter: Option<&PeerHost>) -> anyhow::Result<PlannedHost> {
    let address = members::member_address(node)?.host();
    let is_learning_arbiter =
        node.role == "learns" && arbiter.is_some_and(|it| is_same_host(&address, it));
    Ok(PlannedHost { node: node.id, address, is_arbiter: node.is_arbiter() || is_learning_arbiter })
}

/// Adds the new hosts to `hosts`, and returns them. One that an earlier run has added keeps its number.
fn number_new_hosts(
    arguments: &InviteArguments,
    hosts: &mut Vec<PlannedHost>,
    mut next_id: u64,
) -> anyhow::Result<Vec<PlannedHost>> {
    let mut new_hosts = Vec::new();
    for (name, is_arbiter) in [(&arguments.peer, false), (&arguments.arbiter, true)] {
        let Some(address) = name.as_deref().map(parse_other_host).transpose()? else { continue };
        let host = match hosts.iter().find(|host| is_same_host(&host.address, &address)) {
            Some(member) if member.is_arbiter == is_arbiter && !new_hosts.contains(member) => {
                member.clone()
            }
            Some(member) => {
                bail!("{address} is the host of node {}, and each node needs its own", member.node)
            }
            None => PlannedHost { node: next_id, address, is_arbiter },
        };
        if !hosts.contains(&host) {
            hosts.push(host.clone());
            next_id += 1;
        }
        new_hosts.push(host);
    }
    Ok(new_hosts)
}

fn is_same_host(one: &PeerHost, other: &PeerHost) -> bool {
    let resolve = |address: &PeerHost| {
        PlannedHost { node: 0, address: address.clone(), is_arbiter: false }.resolve().ok()
    };
    one == other || resolve(one).is_some_and(|found| Some(found) == resolve(other))
}

fn check_replacement(
    status: &pb::StatusReply,
    old: u64,
    new_hosts: &[PlannedHost],
) -> CommandResult {
    let [new] = new_hosts else {
        bail!("one host replaces one node: name either --peer or --arbiter")
    };
    if old == status.node || old >= status.next_node_id || new.node < old {
        bail!(
            "node {old} cannot be replaced from here by {}: see `holdfast node status`",
            new.address
        );
    }
    let Some(node) = status.nodes.iter().find(|node| node.id == old) else { return Ok(()) };
    if node.is_arbiter() != new.is_arbiter {
        bail!(
            "node {old} is {}",
            if new.is_arbiter { "a server: use --peer" } else { "an arbiter: use --arbiter" }
        );
    }
    if node.contact_state() == Some(State::Reached)
        && is_same_host(&members::member_address(node)?.host(), &new.address)
    {
        bail!(
            "node {old} still runs at {}. Turn its host off, or give the new one another address",
            new.address
        );
    }
    Ok(())
}

/// The new server's disk is empty, so this host's copy is the only one afterwards.
fn check_mirror(plan: &ClusterPlan, status: &pb::StatusReply) -> CommandResult {
    if plan.hosts().filter(|host| !host.is_arbiter).count() > 2 {
        bail!("DRBD has two copies: name the server that the new one replaces with --replace");
    }
    let is_current = |volume: &pb::MovingVolume| {
        // A cluster whose second server has never joined has not served its volume yet.
        let is_new = volume.epoch == 0 && volume.hosts.len() == 1;
        is_new || volume.owner == status.node || volume.standbys().any(|node| node == status.node)
    };
    match status.moving_volumes.iter().find(|volume| !is_current(volume)) {
        Some(volume) => {
            bail!("this host has no current copy of volume {}. {}", volume.volume, volume.problem)
        }
        None => Ok(()),
    }
}

fn choose_link(arguments: &InviteArguments, config: &NodeConfig) -> anyhow::Result<MirrorLink> {
    let Some(addresses) = RESOURCE.peer_addresses()? else {
        return arguments.link.choose(!arguments.yes);
    };
    let [mut first, mut other] = addresses[..] else {
        bail!("{} does not have two addresses: see docs/drbd.md", RESOURCE.file().display());
    };
    if is_address_of_this_host(other) {
        std::mem::swap(&mut first, &mut other);
    }
    arguments.link.keep(LinkAddresses { first, other }, own_address::of_node(config, None)?.ip())
}

async fn runs_node(host: &PlannedHost) -> bool {
    for _ in 0..PROBES_OF_A_NODE {
        if !service::listens(host).await {
            return false;
        }
        sleep(PROBE_INTERVAL).await;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_learner_becomes_the_arbiter_by_its_address() {
        let is_arbiter = |role: &str, arbiter: Option<&str>| {
            let arbiter = arbiter.map(|it| parse_other_host(it).unwrap());
            let peer_address = "192.0.2.3:14451".to_owned();
            let node = pb::Node { role: role.to_owned(), peer_address, ..pb::Node::default() };
            planned_host(&node, arbiter.as_ref()).unwrap().is_arbiter
        };
        assert!(is_arbiter("learns", Some("192.0.2.3")));
        assert!(is_arbiter("arbiter", None));
        assert!(!is_arbiter("learns", Some("192.0.2.4")));
        assert!(!is_arbiter("votes", Some("192.0.2.3")));
    }
}
