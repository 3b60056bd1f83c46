//! `holdfast cluster shutdown`: ends the service of a whole cluster, without a failover.

use anyhow::bail;
use clap::Args;
use holdfast_admin::{health, pb};
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::plural::pluralize;
use holdfast_terminal::progress_poller::ProgressPoller;

use crate::node::drain_until_done;

pub const LONG_ABOUT: &str = "End the service of all nodes, so that the hosts can be turned off in any order.\n\n\
    The command drains every node, the owners of moving volumes last, and waits until those volumes are unmounted. Both \
    copies of a mirror are current then, so either server can serve the volume later. Nodes serve again when they restart, so \
    turning the hosts on is enough, in any order.\n\n\
    If the command is interrupted, run it again. To serve again without a restart, run `holdfast node resume` for each node.";

/// An unmount that takes longer is probably held up by a program.
const UNMOUNT_TIMEOUT_SECONDS: u64 = 120;

#[derive(Args)]
pub struct ShutdownArguments {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeSelector,
}

pub async fn run(arguments: ShutdownArguments) -> CommandResult {
    let mut client = arguments.node.connect().await?;
    let status = client.status().await?;
    if let Some(problem) = health::quorum_problem(&status) {
        bail!(
            "{problem}\nNo node serves clients without a quorum, so you can turn the hosts off now"
        );
    }
    let is_owner = |node: &pb::Node| status.moving_volumes.iter().any(|it| it.owner == node.id);
    let mut servers: Vec<&pb::Node> = status
        .nodes
        .iter()
        .filter(|node| node.standing() == pb::node::Standing::Live && !node.is_arbiter())
        .collect();
    servers.sort_by_key(|node| is_owner(node));
    let prompt = format!(
        "This ends the service of the cluster {}. Clients have {} and {}.",
        status.cluster_name,
        pluralize(status.sessions, "session"),
        pluralize(status.opens, "open file")
    );
    confirm(&prompt, arguments.yes)?;
    for node in &servers {
        let request = pb::DrainNodeRequest { node: node.id, force: true, has_begun: false };
        drain_until_done(&mut client, request, &mut ProgressPoller::without_limit(), |_| {})
            .await?;
        println!("Node {} is drained.", node.id);
    }
    let mut progress = ProgressPoller::start(UNMOUNT_TIMEOUT_SECONDS);
    while let Some(volume) = client.status().await?.moving_volumes.iter().find(|it| !it.is_down()) {
        let state = format!("volume {} is {}", volume.volume, volume.summary());
        if progress.has_timed_out() {
            bail!("{state}: see `holdfast status`, and run this command again");
        }
        progress.pause(&state).await;
    }
    let resume: Vec<String> =
        servers.iter().map(|node| format!("holdfast node resume {}", node.id)).collect();
    print_success(format_args!(
        "No node serves clients. Turn all hosts off, in any order. They serve again when you turn them on.\n\
         To serve again now: {}",
        resume.join(" && ")
    ))
}
