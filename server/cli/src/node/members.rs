//! `holdfast node add`, `remove` and `replace`: change the members of a running cluster.

use std::io;

use anyhow::bail;
use clap::Args;
use holdfast_admin::pb::change_members_request::Change;
use holdfast_admin::{AdminClient, pb};
use holdfast_cluster::peer_address::PeerAddress;
use holdfast_doctor::reachability;
use holdfast_proto::types::NodeId;
use holdfast_terminal::CommandResult;
use holdfast_terminal::argument_values::{
    parse_new_node_id, parse_node_address, parse_node_id, parse_seconds,
};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::progress_poller::ProgressPoller;

pub const ADD_HELP: &str = "Add a new node to the running cluster.\n\n\
    If `holdfast setup` has created the cluster, `holdfast invite` does all of the following for you.\n\n\
    First create the data directory of the new node with `holdfast cluster init --join`, and start it with \
    `holdfast serve`. It waits there until you add it, and this command waits while it starts. The new node first receives the state of the cluster, and then \
    votes. Clients notice nothing. If this command is interrupted, run it again: it continues.\n\n\
    The cluster itself records its members and their addresses. You need not change the [[cluster.peer]] entries of \
    the other nodes' configuration files.";

pub const ADD_EXAMPLE: &str = "Example, for a node 4:\n  \
    holdfast cluster init --config node4.toml --cluster-id ID --join     # on its host\n  \
    holdfast serve --config node4.toml                                   # there, under a supervisor\n  \
    holdfast node add 4 --address 192.0.2.4:14451 --config node1.toml    # on the host of node 1\n\n\
    `holdfast status` shows the cluster's id. With certificates, pass --authority or --token to `holdfast cluster \
    init` instead of the id.";

pub const REMOVE_HELP: &str = "Remove a node from the cluster for good.\n\n\
    The node must no longer serve clients: drain it (`holdfast node drain`), stop it with SIGTERM, or, if it is lost, \
    fence it (`holdfast node fence`). A drained node ends itself when it is removed. The remaining nodes must have a \
    quorum. The number of a removed node is never used again, and a node with its old data directory cannot return.\n\n\
    This command also cancels the addition of a node that does not arrive.";

pub const REPLACE_HELP: &str = "Replace a node by a new one, in one step.\n\n\
    Use this if the disk or the host of a node was lost, or is to be exchanged. Create and start the new node, with a \
    new number, as `holdfast node add --help` describes. It first receives the state of the cluster. Then it votes \
    instead of the old node, so that the cluster never needs more nodes than before. If both have the same address, \
    the old node is removed first.\n\n\
    The old node must no longer serve clients: drain it, or, if it is lost, fence it.";

/// The node to add.
#[derive(Args)]
pub struct AddNodeArguments {
    /// Number of the new node. No other node of this cluster may ever have had it
    #[arg(value_name = "NODE", value_parser = parse_new_node_id)]
    number: u64,
    /// Address at which the other nodes reach the new one: cluster.listen in its configuration file
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_node_address)]
    address: PeerAddress,
    #[command(flatten)]
    common: MemberChangeOptions,
}

/// The node to remove.
#[derive(Args)]
pub struct RemoveNodeArguments {
    /// Number of the node
    #[arg(value_name = "NODE", value_parser = parse_node_id)]
    number: u64,
    #[command(flatten)]
    common: MemberChangeOptions,
}

/// The node to replace, and the new one.
#[derive(Args)]
pub struct ReplaceNodeArguments {
    /// Number of the old node
    #[arg(value_name = "OLD", value_parser = parse_node_id)]
    old: u64,
    /// Number of the new node. No other node of this cluster may ever have had it
    #[arg(value_name = "NEW", value_parser = parse_new_node_id)]
    new: u64,
    /// Address at which the other nodes reach the new one: cluster.listen in its configuration file
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_node_address)]
    address: PeerAddress,
    #[command(flatten)]
    common: MemberChangeOptions,
}

#[derive(Args)]
struct MemberChangeOptions {
    /// Seconds to wait until the change is complete
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = parse_seconds)]
    wait: u64,
    #[command(flatten)]
    node: NodeSelector,
}

pub async fn add(arguments: AddNodeArguments) -> CommandResult {
    let AddNodeArguments { number, address, common } = arguments;
    let address = address.to_string();
    run_to_completion(Change::Add(pb::AddMember { node: number, address }), common).await
}

pub async fn remove(arguments: RemoveNodeArguments) -> CommandResult {
    let RemoveNodeArguments { number, common } = arguments;
    run_to_completion(Change::Remove(pb::RemoveMember { node: number }), common).await
}

pub async fn replace(arguments: ReplaceNodeArguments) -> CommandResult {
    let ReplaceNodeArguments { old, new, address, common } = arguments;
    let mut client = common.node.connect().await?;
    let steps = steps_of_replacement(&client.status().await?, old, new, &address);
    if matches!(steps[0], Change::Remove(_)) {
        wait_for_listener(NodeId(new), &address, common.wait).await?;
    }
    for change in steps {
        carry_out(&mut client, change, common.wait).await?;
    }
    Ok(())
}

/// Waits at most `wait` seconds while the new node's host refuses connections, so that the cluster does not lose the old node for
/// nothing. Any other failure may concern only this host.
async fn wait_for_listener(node: NodeId, address: &PeerAddress, wait: u64) -> CommandResult {
    let obstacle = format!("node {} does not listen at {address}", node.0);
    let is_refusal = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    let mut progress = ProgressPoller::start(wait);
    while reachability::probe(node, address).await.connected.is_err_and(is_refusal) {
        if progress.has_timed_out() {
            bail!("{obstacle}. Start it there, and repeat the command");
        }
        progress.pause(&obstacle).await;
    }
    Ok(())
}

/// No two members may have one address, so the old node is removed first if the new one has its address.
pub fn steps_of_replacement(
    status: &pb::StatusReply,
    old: u64,
    new: u64,
    address: &PeerAddress,
) -> Vec<Change> {
    let is_joint = match status.nodes.iter().find(|node| node.id == old) {
        Some(node) => old == new || member_address(node).ok().as_ref() != Some(address),
        // A repetition, unless the old node has never been a member.
        None => old >= status.next_node_id,
    };
    let address = address.to_string();
    match is_joint {
        true => vec![Change::Replace(pb::ReplaceMember { old, new, address })],
        false => vec![
            Change::Remove(pb::RemoveMember { node: old }),
            Change::Add(pb::AddMember { node: new, address }),
        ],
    }
}

/// The address or name by which the other members know a node.
pub fn member_address(node: &pb::Node) -> anyhow::Result<PeerAddress> {
    let (host, port) = node.peer_address.rsplit_once(':').unwrap_or_default();
    let host = if node.dns_name.is_empty() { host } else { &node.dns_name };
    Ok(format!("{host}:{port}").parse()?)
}

async fn run_to_completion(change: Change, common: MemberChangeOptions) -> CommandResult {
    carry_out(&mut common.node.connect().await?, change, common.wait).await
}

/// Waits at most `wait` seconds for a change.
pub async fn carry_out(client: &mut AdminClient, change: Change, wait: u64) -> CommandResult {
    let mut progress = ProgressPoller::start(wait);
    loop {
        let request = pb::ChangeMembersRequest { change: Some(change.clone()) };
        let reply = client.change_members(request).await?;
        if reply.done {
            let elapsed = progress.elapsed().as_secs_f64();
            return print_success(format_args!("{}, after {elapsed:.2} s", reply.text));
        }
        if progress.has_timed_out() {
            bail!("not done after {wait} s ({}); repeat the command to continue", reply.text);
        }
        progress.pause(&reply.text).await;
    }
}
