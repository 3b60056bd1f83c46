//! `holdfast volume`: shows and moves volumes that one host mounts at a time.

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use holdfast_admin::moving_volumes::state;
use holdfast_admin::pb::change_volume_request::Action;
use holdfast_admin::{AdminClient, pb};
use holdfast_maintenance::local_node::MaintenanceArguments;
use holdfast_maintenance::scrub;
use holdfast_system::input::printable;
use holdfast_terminal::argument_values::{parse_node_id, parse_volume_id};
use holdfast_terminal::listing::{ListFormat, TableColumns};
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::plural::pluralize;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_terminal::{CommandResult, block_on, json};
use serde_json::{Value, json};

pub const LONG_ABOUT: &str = "Show, move and enlarge volumes that one host mounts at a time.\n\n\
    A volume moves if its section in the configuration file has [volume.device]. One node mounts and serves it. If that \
    node is lost, drained or stopped, a standby takes over, and clients reclaim their handles there. See \
    docs/moving-volumes.md.";

const FORCE_HELP: &str = "Serve a volume from a copy that is out of date.\n\n\
    Use this only if the host with the current copy is lost for good. Everything that was written since this copy fell \
    behind is lost, and all open files on the volume are closed. If the other host returns, its copy is overwritten.\n\n\
    This also gives the cluster a file system that it has refused: another cluster's, one that was restored from a backup, \
    or a DRBD copy that it cannot compare with the other one. Without --accept-data-loss, the \
    command only says what would be lost.";

/// How long a command waits for the new owner. The move goes on afterwards.
const MOVE_TIMEOUT_SECONDS: u64 = 300;

#[derive(Subcommand)]
pub enum VolumeCommand {
    /// List the moving volumes with their owners and standbys
    #[command(aliases = ["show", "ls"])]
    List {
        #[command(flatten)]
        format: ListFormat,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Move a volume to a standby, or try it again after it could not be mounted
    Move {
        #[command(flatten)]
        target: VolumeSelector,
        /// Number of the new owner; any standby unless given
        #[arg(long, value_name = "NODE", value_parser = parse_node_id)]
        to: Option<u64>,
    },
    /// Check every block of a moving volume with btrfs
    #[command(long_about = scrub::LONG_ABOUT)]
    Scrub {
        /// Number of the volume
        #[arg(value_parser = parse_volume_id)]
        volume: u64,
        #[command(flatten)]
        host: MaintenanceArguments,
    },
    /// Serve a volume from a copy that is out of date
    #[command(long_about = FORCE_HELP)]
    Force {
        #[command(flatten)]
        target: VolumeSelector,
        /// Number of the node whose copy is used
        #[arg(long = "node", id = "owner", value_name = "NODE", value_parser = parse_node_id)]
        owner: u64,
        /// Carry the command out
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Make a moving volume a shared one again, while all nodes that have its device are stopped
    Forget {
        #[command(flatten)]
        target: VolumeSelector,
    },
}

#[derive(Args)]
pub struct VolumeSelector {
    /// Number of the volume
    #[arg(value_parser = parse_volume_id)]
    volume: u64,
    #[command(flatten)]
    node: NodeSelector,
}

pub fn run(command: VolumeCommand) -> CommandResult {
    match command {
        VolumeCommand::List { format, node } => block_on(async {
            let volumes = node.connect().await?.moving_volumes().await?;
            format.print_columns(&volumes, volume_json, COLUMNS);
            Ok(())
        }),
        VolumeCommand::Move { target, to } => block_on(move_volume(&target, to)),
        VolumeCommand::Scrub { volume, host } => scrub::run_command(volume, &host),
        VolumeCommand::Force { target, owner, accept_data_loss } => {
            block_on(force(&target, owner, accept_data_loss))
        }
        VolumeCommand::Forget { target } => block_on(async {
            let mut client = target.node.connect().await?;
            let volume = find(&mut client, target.volume).await?;
            client.change_volume(&volume, Action::Forget, 0).await?;
            print_success(format_args!("Volume {} does not move any more.", volume.volume))
        }),
    }
}

async fn force(target: &VolumeSelector, owner: u64, accept_data_loss: bool) -> CommandResult {
    let mut client = target.node.connect().await?;
    let volume = find(&mut client, target.volume).await?;
    if !volume.is_down() {
        bail!("volume {} is {}: nothing needs to be forced", volume.volume, volume.summary());
    }
    if !accept_data_loss {
        bail!("{} To go on, add --accept-data-loss", describe_loss(&volume, owner));
    }
    println!("{}", describe_loss(&volume, owner));
    force_onto(&mut client, &volume, owner).await
}

pub async fn force_onto(
    client: &mut AdminClient,
    volume: &pb::MovingVolume,
    owner: u64,
) -> CommandResult {
    client.change_volume(volume, Action::Force, owner).await?;
    wait_until_served(client, volume.volume, owner).await
}

/// Waits for as long as the copy of `node` takes to catch up, and prints what keeps it from being a standby.
pub async fn wait_for_standby(client: &mut AdminClient, id: u64, node: u64) -> CommandResult {
    let mut progress = ProgressPoller::without_limit();
    loop {
        let volumes = client.status().await?.moving_volumes;
        let volume = volumes.iter().find(|volume| volume.volume == id);
        let host = volume.and_then(|volume| volume.hosts.iter().find(|host| host.node == node));
        if host.is_some_and(|host| host.can_take && host.obstacle.is_empty()) {
            return print_success(format_args!("Node {node} has a current copy of volume {id}."));
        }
        let obstacle = host.map_or("it has not reported its device yet", |host| &host.obstacle);
        progress.pause(&format!("node {node}: {}", printable(obstacle))).await;
    }
}

pub async fn find(client: &mut AdminClient, id: u64) -> anyhow::Result<pb::MovingVolume> {
    let found = client.moving_volumes().await?.into_iter().find(|volume| volume.volume == id);
    found.with_context(|| {
        format!("there is no moving volume {id}: `holdfast volume list` shows them")
    })
}

async fn move_volume(target: &VolumeSelector, to: Option<u64>) -> CommandResult {
    let mut client = target.node.connect().await?;
    let volume = find(&mut client, target.volume).await?;
    move_to(&mut client, &volume, to).await
}

/// Without `to`, any standby gets the volume.
pub async fn move_to(
    client: &mut AdminClient,
    volume: &pb::MovingVolume,
    to: Option<u64>,
) -> CommandResult {
    let Some(to) = to.or_else(|| volume.standbys().next()) else {
        let obstacles = volume.hosts.iter().filter(|host| host.node != volume.owner);
        let obstacles: String =
            obstacles.map(|host| format!(". Node {}: {}", host.node, host.obstacle)).collect();
        bail!("no other node can take volume {}{}", volume.volume, printable(&obstacles));
    };
    client.change_volume(volume, Action::Move, to).await?;
    wait_until_served(client, volume.volume, to).await
}

async fn wait_until_served(client: &mut AdminClient, id: u64, node: u64) -> CommandResult {
    let mut poller = ProgressPoller::start(MOVE_TIMEOUT_SECONDS);
    loop {
        let volume = find(client, id).await?;
        let summary = volume.summary();
        match volume.state.as_str() {
            state::SERVED if volume.owner == node => {
                return print_success(format_args!("Node {node} serves volume {id}."));
            }
            state::ATTACHING | state::MOVING if poller.has_timed_out() => {
                bail!(
                    "volume {id} is still {summary}. The move goes on: see `holdfast volume list`"
                )
            }
            state::ATTACHING | state::MOVING => {
                poller.pause(&format!("volume {id} is {summary}")).await
            }
            _ => bail!(
                "node {node} has not taken volume {id}, which is {summary}. {}",
                printable(&volume.problem)
            ),
        }
    }
}

pub fn describe_loss(volume: &pb::MovingVolume, node: u64) -> String {
    let data = match volume.hosts.iter().any(|host| host.node == node && host.copy_outdated) {
        true => format!(
            "Everything that was written to volume {} since the copy of node {node} fell behind is lost, and the other \
             copy is overwritten when its host returns.",
            volume.volume
        ),
        false => format!(
            "The file system on the device of node {node} becomes volume {}, whatever it contains. Files and changes \
             that are not there are lost, and a DRBD copy on another host is overwritten.",
            volume.volume
        ),
    };
    format!("{data} Clients lose {}.", pluralize(volume.opens, "open file"))
}

const COLUMNS: TableColumns<'static, pb::MovingVolume> = &[
    ("VOLUME", |volume| volume.volume.to_string()),
    ("STATE", pb::MovingVolume::summary),
    ("NOTE", |volume| volume.problem.clone()),
];

/// A line for each volume.
pub fn format_volumes(volumes: &[pb::MovingVolume]) -> String {
    let line = |volume: &pb::MovingVolume| {
        let problem = match volume.problem.as_str() {
            "" => String::new(),
            problem => format!("          {}\n", printable(problem)),
        };
        format!("volume {}  {}\n{problem}", volume.volume, volume.summary())
    };
    volumes.iter().map(line).collect()
}

pub fn volume_json(volume: &pb::MovingVolume) -> Value {
    let host_json = |host: &pb::VolumeHost| {
        json!({
            "node": host.node,
            "can_take": host.can_take,
            "copy_outdated": host.copy_outdated,
            "obstacle": json::nonempty(&host.obstacle),
        })
    };
    json!({
        "volume": volume.volume,
        "epoch": volume.epoch,
        "state": volume.state,
        "owner": json::nonzero(volume.owner),
        "problem": json::nonempty(&volume.problem),
        "hosts": json::array(&volume.hosts, host_json),
    })
}
