//! `holdfast node`: commands for single nodes of a running cluster.

pub mod members;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use holdfast_admin::{AdminClient, pb};
use holdfast_system::input::printable;
use holdfast_terminal::argument_values::{parse_node_id, parse_seconds};
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::fence_wait::{OnUnknownOutcome, fence_and_wait};
use holdfast_terminal::listing::ListFormat;
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::plural::pluralize;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_terminal::{CommandResult, block_on};

use self::members::{AddNodeArguments, RemoveNodeArguments, ReplaceNodeArguments};
use crate::status::fencing;
use crate::status::{NODE_COLUMNS, NodeFilter, format_node, node_json};

/// Commands for nodes.
#[derive(Subcommand)]
pub enum NodeCommand {
    /// Show the nodes, and how they were fenced
    #[command(aliases = ["list", "show", "ls"])]
    Status {
        /// Show only this node
        #[arg(value_name = "NODE", value_parser = parse_node_id)]
        number: Option<u64>,
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// End a node at once, or cut it off from the storage
    #[command(long_about = "End a node at once, or cut it off from the storage.\n\n\
        Use this for a node that answers but does not work. Another node kills its process (on the same host) or runs \
        the fence command (for other hosts). The other nodes then take over its open files. A supervisor can start \
        the node again.\n\n\
        The exit status is 1 if there is no proof in time that the node can no longer write. If the node still \
        answers, it is left alone after about 15 s.")]
    Fence(FenceArguments),
    /// Take a node out of service, to restart or repair it
    #[command(long_about = "Take a node out of service, to restart or repair it.\n\n\
        The connections at its floating addresses move to other nodes, and their clients notice only a short pause.\n\n\
        Other clients reconnect. The node waits up to 20 s (timers.drain_grace_ms) for those that cannot to finish their \
        open files. It then answers the running requests, stops listening, and closes the connections. The command shows \
        whose connection does not move and why, whom it waits for, and whom it has cut off.\n\n\
        The node stays in the cluster and votes. It serves again after `holdfast node resume` or a restart. The \
        command warns if the cluster would lose its quorum when the node is stopped.\n\n\
        A node that ends because of SIGTERM is drained first.")]
    Drain(DrainArguments),
    /// Add a new node to the cluster
    #[command(long_about = members::ADD_HELP, after_help = members::ADD_EXAMPLE)]
    Add(AddNodeArguments),
    /// Remove a node from the cluster for good
    #[command(long_about = members::REMOVE_HELP)]
    Remove(RemoveNodeArguments),
    /// Replace a node by a new one
    #[command(long_about = members::REPLACE_HELP)]
    Replace(ReplaceNodeArguments),
    /// Put a drained node back into service
    Resume {
        /// Number of the node
        #[arg(value_name = "NODE", value_parser = parse_node_id)]
        number: u64,
        #[command(flatten)]
        node: NodeSelector,
    },
}

/// The node to fence.
#[derive(Args)]
pub struct FenceArguments {
    /// Number of the node
    #[arg(value_name = "NODE", value_parser = parse_node_id)]
    number: u64,
    /// Do not ask. This confirms that the node may be ended, whatever it is doing
    #[arg(long)]
    yes: bool,
    /// Fence the node even if the other nodes have no quorum without it
    #[arg(long)]
    force: bool,
    /// You have made sure that the node can no longer write, for example because you pulled the
    /// plug of its host. The cluster then waits for no fence command. If the node can still write,
    /// files are destroyed
    #[arg(long, alias = "confirmed")]
    confirm_off: bool,
    /// Seconds to wait for the proof that the node can no longer write
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = parse_seconds)]
    wait: u64,
    #[command(flatten)]
    node: NodeSelector,
}

/// The node to drain.
#[derive(Args)]
pub struct DrainArguments {
    /// Number of the node
    #[arg(value_name = "NODE", value_parser = parse_node_id)]
    number: u64,
    /// Drain the node even if no other node serves clients
    #[arg(long)]
    force: bool,
    /// Seconds to wait until the node serves no client
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = parse_seconds)]
    wait: u64,
    #[command(flatten)]
    node: NodeSelector,
}

pub fn run(command: NodeCommand) -> CommandResult {
    block_on(async {
        match command {
            NodeCommand::Status { number, format, node } => {
                let status = node.connect().await?.status().await?;
                let filter = NodeFilter(number);
                if status.nodes.iter().all(|node| !filter.matches(node.id)) {
                    bail!("there is no such node");
                }
                let nodes: Vec<pb::Node> =
                    status.nodes.iter().filter(|node| filter.matches(node.id)).cloned().collect();
                format.print(&nodes, node_json, NODE_COLUMNS, |node| {
                    format_node(node).trim_end().to_owned()
                });
                if !format.is_json() {
                    print!("{}", fencing::format_fencings(&status, |node| filter.matches(node)));
                }
                Ok(())
            }
            NodeCommand::Add(arguments) => members::add(arguments).await,
            NodeCommand::Remove(arguments) => members::remove(arguments).await,
            NodeCommand::Replace(arguments) => members::replace(arguments).await,
            NodeCommand::Fence(arguments) => fence(arguments).await,
            NodeCommand::Drain(arguments) => drain(arguments).await,
            NodeCommand::Resume { number, node } => resume(number, &node).await,
        }
    })
}

async fn fence(arguments: FenceArguments) -> CommandResult {
    let FenceArguments { number, yes, force, confirm_off: confirmed, wait, node } = arguments;
    let mut client = node.connect().await?;
    if !yes {
        let status = client.status().await?;
        let target = status.nodes.iter().find(|node| node.id == number);
        let target = target.context("there is no such node: `holdfast node status` lists them")?;
        let prompt = if confirmed { confirm_off_prompt(target) } else { fence_prompt(target) };
        confirm(&prompt, yes)?;
    }
    let mut request = pb::FenceNodeRequest { node: number, incarnation: 0, force, confirmed };
    let first = client.fence_node(request).await?;
    if first.ended {
        return print_success(format_args!("Node {number} is not running: {}", first.detail));
    }
    request.incarnation = first.incarnation;
    // The request above has checked that a quorum remains.
    request.force = true;
    let mut progress = ProgressPoller::start(wait);
    let time_limit = Duration::from_secs(wait);
    let report = |obstacle: &str| progress.report(obstacle);
    let result =
        fence_and_wait(&mut client, request, time_limit, OnUnknownOutcome::Fail, report).await?;
    print_success(format_args!("{result}"))
}

async fn drain(arguments: DrainArguments) -> CommandResult {
    let DrainArguments { number, force, wait, node } = arguments;
    let mut client = node.connect().await?;
    let mut progress = ProgressPoller::start(wait);
    let request = pb::DrainNodeRequest { node: number, force, has_begun: false };
    let warn = |warning: &str| eprintln!("warning: {warning}");
    drain_until_done(&mut client, request, &mut progress, warn).await?;
    print_success(format_args!(
        "Node {number} is drained after {:.2} s. `holdfast node resume {number}` or a restart puts it back into service",
        progress.elapsed().as_secs_f64()
    ))
}

async fn resume(number: u64, node: &NodeSelector) -> CommandResult {
    let pb::ResumeNodeReply { warning } = node.connect().await?.resume_node(number).await?;
    if warning.is_empty() {
        return print_success(format_args!("node {number} serves clients again"));
    }
    eprintln!("warning: {warning}");
    print_success(format_args!("node {number} is no longer drained"))
}

/// Calls `on_quorum_risk` at most once, if the node must not be stopped afterwards.
pub async fn drain_until_done(
    client: &mut AdminClient,
    mut request: pb::DrainNodeRequest,
    progress: &mut ProgressPoller,
    on_quorum_risk: impl FnOnce(&str),
) -> CommandResult {
    let number = request.node;
    let mut on_quorum_risk = Some(on_quorum_risk);
    let mut unmoved = BTreeSet::new();
    loop {
        let reply = client.drain_node(request).await?;
        request.has_begun = reply.has_begun;
        if let Some(warn) = on_quorum_risk.take_if(|_| !reply.warning.is_empty()) {
            warn(&reply.warning);
        }
        for client in
            reply.unmoved_clients.iter().filter(|client| unmoved.insert(client.to_string()))
        {
            eprintln!("not handed over: {}", printable(client));
        }
        if reply.drained {
            if reply.moved_connections > 0 {
                println!("Handed over {}", pluralize(reply.moved_connections, "connection"));
            }
            for client in &reply.cut_off_clients {
                eprintln!("warning: cut off {}", printable(client));
            }
            return Ok(());
        }
        let state_text = describe_drain(&reply);
        if progress.has_timed_out() {
            bail!(
                "node {number} is not drained after {} s: {state_text}. It continues to drain; `holdfast \
                 node resume {number}` cancels that",
                progress.elapsed().as_secs()
            );
        }
        progress.pause(&state_text).await;
    }
}

fn describe_drain(reply: &pb::DrainNodeReply) -> String {
    let left = format!(
        "{} and {} left",
        pluralize(reply.sessions, "session"),
        pluralize(reply.opens, "open file")
    );
    let awaited =
        reply.awaited_clients.iter().map(|client| format!("\n  waiting for {}", printable(client)));
    left + &awaited.collect::<String>()
}

/// The confirmation prompt for fencing a node.
fn fence_prompt(node: &pb::Node) -> String {
    format!(
        "This ends {}, or cuts it off from the storage, whatever it does now. It has {} and {} open. The clients \
         continue on other nodes.",
        describe_node(node),
        pluralize(node.sessions, "session"),
        pluralize(node.opens, "file"),
    )
}

/// The confirmation prompt for `--confirm-off`. The confirmation counts as a fence proof.
fn confirm_off_prompt(node: &pb::Node) -> String {
    format!(
        "Is the host of {} switched off, or cut off from the storage?\n\
         If you confirm that, other nodes take over the {} that it has open, and nothing else is checked.\n\
         DANGER: if the host still runs, it overwrites what clients save from now on. Those files are destroyed.\n\
         Go to the host, or ask its power controller. That it does not answer is not enough.",
        describe_node(node),
        pluralize(node.opens, "file"),
    )
}

fn describe_node(node: &pb::Node) -> String {
    format!("node {} (\"{}\" at {})", node.id, node.name, node.peer_address)
}
