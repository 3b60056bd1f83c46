//! Starts the node's systemd unit, and waits for the node and its peers.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::bail;
use futures::future::join_all;
use holdfast_admin::health::{self, HealthState};
use holdfast_admin::moving_volumes::state;
use holdfast_admin::{AdminClient, AdminError, pb};
use holdfast_cli::volume::force_onto;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::peer_address::PeerAddress;
use holdfast_cluster::ports::Clock;
use holdfast_doctor::reachability;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::own_address;
use holdfast_system::files::{with_path, write_atomically};
use holdfast_system::mounts::MountTable;
use holdfast_system::program::Program;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;

use super::plan::{ClusterPlan, PlannedHost};
use super::storage::DEFAULT_VOLUME;

const START_TIMEOUT_SECONDS: u64 = 60;
/// How long a complete cluster may take to elect a leader and to test its storage. `doctor` then reports what is wrong.
const SETTLE_TIMEOUT_SECONDS: u64 = 120;
pub const MOUNT_ORDER_FILE: &str = "/etc/systemd/system/holdfast.service.d/volume.conf";

/// Refuses to create a cluster with a host that is a node already.
pub async fn ensure_no_node_listens(plan: &ClusterPlan) -> CommandResult {
    for host in plan.hosts() {
        if listens(host).await {
            bail!(
                "a node runs at {} already, so this would be a second cluster. Nothing was changed. Run `holdfast \
                 setup` on that cluster's first host, which prints the command for this host",
                host.peer_address()
            );
        }
    }
    Ok(())
}

pub async fn listens(host: &PlannedHost) -> bool {
    reachability::probe(host.id(), &host.peer_address()).await.connected.is_ok()
}

pub fn start(config: &NodeConfig) -> CommandResult {
    DataDirectory::at(&config.data_directory).check_initialized()?;
    order_after_mounts(config)?;
    systemctl(&["enable", "--now", "--no-block", "holdfast"])
}

/// The unit itself names only the default volume.
fn volumes_unknown_to_unit(config: &NodeConfig) -> impl Iterator<Item = &PathBuf> {
    config.volumes.values().filter(|path| *path != Path::new(DEFAULT_VOLUME))
}

/// True if [`start`] writes [`MOUNT_ORDER_FILE`].
pub fn needs_mount_order(config: &NodeConfig) -> bool {
    volumes_unknown_to_unit(config).next().is_some() && !Path::new(MOUNT_ORDER_FILE).exists()
}

/// Has systemd unmount the storage only after the node has exited.
fn order_after_mounts(config: &NodeConfig) -> CommandResult {
    if !needs_mount_order(config) {
        return Ok(());
    }
    let mounted = MountTable::mounted()?;
    let mut units = String::new();
    for volume in volumes_unknown_to_unit(config) {
        let path = volume.canonicalize().map_err(|error| with_path(volume, &error))?;
        let mount_point = match mounted.entry_containing(&path) {
            _ if !config.devices.is_empty() => path.to_string_lossy(),
            Some(mount) => mount.mount_point.to_string_lossy(),
            None => continue,
        };
        units += &format!(
            "After={}",
            Program::of_user(
                "systemd-escape",
                "systemd",
                &["--path", "--suffix=mount", &mount_point]
            )
            .run()?
        );
    }
    if units.is_empty() {
        Ok(())
    } else {
        write_drop_in(MOUNT_ORDER_FILE, &format!("[Unit]\n{units}"))
    }
}

/// `systemctl enable` makes systemd read the file.
pub fn write_drop_in(file: &str, text: &str) -> CommandResult {
    let file = Path::new(file);
    file.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| write_atomically(file, text.as_bytes(), 0o644))
        .map_err(|error| with_path(file, &error).into())
}

pub fn stop() -> CommandResult {
    systemctl(&["stop", "holdfast", "holdfast-mount"])
}

fn systemctl(arguments: &[&str]) -> CommandResult {
    Program::of_user("systemctl", "systemd", arguments).run()?;
    Ok(())
}

/// Waits until this host's node runs, and if all others do, until the cluster is healthy. Returns the hosts that are not set
/// up yet.
pub async fn wait_for_node(
    config: &NodeConfig,
    plan: &ClusterPlan,
) -> anyhow::Result<Vec<PlannedHost>> {
    let directory = DataDirectory::at(&config.data_directory);
    let mut status = wait_until_running(config, &directory).await?;
    let mut progress = ProgressPoller::without_limit();
    while status.waits_to_be_added {
        let inviter = &plan.first_host.address;
        progress
            .pause(&format!(
                "waiting for `holdfast invite` on {inviter}. If that has ended, run it again"
            ))
            .await;
        status = wait_until_running(config, &directory).await?;
    }
    // A node that has joined once is set up, even if it is down now, or has been replaced.
    let has_joined =
        |host: &PlannedHost| match status.nodes.iter().find(|node| node.id == host.node) {
            Some(node) => node.incarnation != 0,
            None => host.node < status.next_node_id,
        };
    let others = plan.hosts().filter(|host| host.id() != config.id && !has_joined(host));
    let absent =
        join_all(others.map(async |host| (!listens(host).await).then(|| host.clone()))).await;
    let absent: Vec<PlannedHost> = absent.into_iter().flatten().collect();
    if absent.is_empty() {
        if plan.other_hosts.is_empty() && plan.mirror.is_some() {
            serve_sole_copy(config, &directory).await?;
        }
        wait_until_settled(config, &directory).await;
    }
    Ok(absent)
}

/// A new cluster serves a mirror only after DRBD has compared both copies. This one has just been made, and has no other.
async fn serve_sole_copy(config: &NodeConfig, directory: &DataDirectory) -> CommandResult {
    let mut progress = ProgressPoller::start(SETTLE_TIMEOUT_SECONDS);
    loop {
        let status = read_status(directory).await?;
        let obstacle = match status.moving_volumes.first() {
            Some(volume) if volume.epoch > 0 || status.next_node_id > config.id.0 + 1 => {
                return Ok(());
            }
            Some(volume) => {
                match force_onto(&mut AdminClient::connect(directory).await?, volume, config.id.0)
                    .await
                {
                    Ok(()) => return Ok(()),
                    Err(error) => error.to_string(),
                }
            }
            None => health::assess(&status, HostClock.wall()).headline,
        };
        if progress.has_timed_out() {
            bail!("the volume is not served: {obstacle}");
        }
        progress.pause(&obstacle).await;
    }
}

/// The server that does not own the moving volume. `None` for a shared volume, and while the owner is unknown.
pub async fn find_standby<'p>(
    config: &NodeConfig,
    plan: &'p ClusterPlan,
) -> Option<&'p PlannedHost> {
    let status = read_status(&DataDirectory::at(&config.data_directory)).await.ok()?;
    let owner = status.moving_volumes.iter().find(|it| !it.is_down())?.owner;
    plan.hosts().find(|host| !host.is_arbiter && host.node != owner)
}

async fn wait_until_running(
    config: &NodeConfig,
    directory: &DataDirectory,
) -> anyhow::Result<pb::StatusReply> {
    let address = PeerAddress::Ip(own_address::of_node(config, None)?);
    let mut progress = ProgressPoller::start(START_TIMEOUT_SECONDS);
    loop {
        // The node hands out certificates at this port.
        let listening = reachability::probe(config.id, &address).await.connected;
        let obstacle = match (read_status(directory).await, listening) {
            (Ok(status), Ok(_)) => return Ok(status),
            (Ok(status), Err(_)) => health::assess(&status, HostClock.wall()).headline,
            (Err(error), _) => error.to_string(),
        };
        if progress.has_timed_out() {
            bail!(
                "the node does not start: {obstacle}\nSee `journalctl -u holdfast`, and then run this command again"
            );
        }
        progress.pause("waiting for the node to start; `journalctl -u holdfast` has its log").await;
    }
}

async fn wait_until_settled(config: &NodeConfig, directory: &DataDirectory) {
    let mut progress = ProgressPoller::start(SETTLE_TIMEOUT_SECONDS);
    while !progress.has_timed_out() {
        let obstacle = match read_status(directory).await {
            Ok(status) => {
                let verdict = health::assess(&status, HostClock.wall());
                let is_ready =
                    |node: &pb::Node| !health::is_absent(node) && node.volume_troubles.is_empty();
                let is_settled = |volume: &pb::MovingVolume| {
                    volume.state == state::FAILED
                        || volume.state == state::SERVED && volume.problem.is_empty()
                };
                if verdict.state != HealthState::Down
                    && !status.nodes.is_empty()
                    && status.nodes.iter().all(is_ready)
                    && status.moving_volumes.len() >= config.devices.len()
                    && status.moving_volumes.iter().all(is_settled)
                {
                    return;
                }
                verdict.headline
            }
            Err(error) => error.to_string(),
        };
        progress.pause(&obstacle).await;
    }
}

async fn read_status(directory: &DataDirectory) -> Result<pb::StatusReply, AdminError> {
    AdminClient::connect(directory).await?.status().await
}
