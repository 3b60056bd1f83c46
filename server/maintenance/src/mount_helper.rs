//! `holdfast mount-helper`: mounts and unmounts volumes on request of this host's node. The only part of
//! Holdfast that needs root.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Args;
use futures::future::join_all;
use holdfast_device::DeviceKind;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::fence::unfence;
use holdfast_host::mounts::{self, RemountRequest, UnmountMode};
use holdfast_mounter::{MovingVolume, NodeIds, Risk, SOCKET, check_configuration_access};
use holdfast_proto::types::VolumeId;
use holdfast_system::service_manager::notify_ready;
use holdfast_terminal::log::log_to_stderr;
use holdfast_terminal::node_account::NodeAccount;
use holdfast_terminal::node_selector::{ConfigFileArgument, print_success};
use holdfast_terminal::{CommandResult, block_on};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use crate::tunnel;

pub const LONG_ABOUT: &str = "Mount and unmount volumes for this host's node.\n\n\
    Runs as root beside `holdfast serve`; the package starts it as holdfast-mount.service. It serves the volumes with \
    [volume.device], [fence.cephfs] or an unfence_command, and exits at once if there are none.\n\n\
    It attaches and detaches the devices of moving volumes, as the configuration file said when the helper started. The \
    node can name neither a path nor a command, so only root should be able to change that file. The helper refuses a \
    file that users other than root and the node's can change. If the helper is stopped \
    while no node runs, it unmounts the volumes. It also keeps the WireGuard tunnel of a mirror that has one.\n\n\
    After a fence on shared storage, the helper unmounts the volume, runs the unfence_command if there is one, and \
    mounts the volume as /etc/fstab says. The volume's path must be the mount point there. What other programs have not \
    yet written through the old mount is lost.";

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a step has failed.
const RETRY_DELAY: Duration = Duration::from_secs(3);

#[derive(Args)]
pub struct MountHelperArguments {
    #[command(flatten)]
    config: ConfigFileArgument,
}

pub fn run(arguments: &MountHelperArguments) -> CommandResult {
    let config_path = arguments.config.path()?;
    let config = NodeConfig::load(&config_path)?;
    let volumes: Vec<VolumeId> =
        config.volumes.keys().copied().filter(|id| needs_remount_helper(&config, *id)).collect();
    let moving_volumes = moving_volumes(&config);
    if !is_needed(&config) {
        // systemd counts an exit without this as a failure.
        notify_ready();
        return print_success(format_args!(
            "no volume has [volume.device], [fence.cephfs] or an unfence_command: nothing to do"
        ));
    }
    if !rustix::process::geteuid().is_root() {
        bail!("only root can mount: run the mount helper as root");
    }
    log_to_stderr();
    if let Some(Risk { problem, remedy }) = check_access(&config_path, &config)? {
        tracing::warn!("{problem} To prevent that, {remedy}");
    }
    let has_mirror =
        moving_volumes.iter().any(|volume| matches!(volume.device.kind, DeviceKind::Drbd { .. }));
    // DRBD cannot listen before the tunnel has its address. Without the tunnel, this host can still serve alone.
    if has_mirror && let Err(error) = tunnel::bring_up() {
        tracing::error!("the mirror cannot connect without its tunnel: {error:#}");
    }
    // Requests for a remount are files, which wait for the helper.
    if moving_volumes.is_empty() {
        notify_ready();
    }
    block_on(async {
        let remounts = volumes
            .iter()
            .map(|volume| serve_requests(&config_path, &config.data_directory, *volume));
        tokio::select! {
            biased;
            _ = join_all(remounts), if !volumes.is_empty() => Ok(()),
            ended = serve_devices(&config, &moving_volumes), if !moving_volumes.is_empty() => ended,
            never = tunnel::keep(), if has_mirror => never,
        }
    })
}

/// True if the configuration gives the helper anything to do.
pub fn is_needed(config: &NodeConfig) -> bool {
    !moving_volumes(config).is_empty()
        || config.volumes.keys().any(|id| needs_remount_helper(config, *id))
}

/// Fails if users other than root and the node's can change the configuration file.
pub fn check_access(config_path: &Path, config: &NodeConfig) -> anyhow::Result<Option<Risk>> {
    let account = NodeAccount::of(&DataDirectory::at(&config.data_directory));
    let node = NodeIds { user: account.user_id(), group: account.group_id() };
    Ok(check_configuration_access(config_path, node)?)
}

/// The volumes whose devices need root.
pub fn moving_volumes(config: &NodeConfig) -> Vec<MovingVolume> {
    let devices = config.devices.iter().filter(|(_, device)| device.kind != DeviceKind::Emulated);
    devices
        .map(|(id, device)| MovingVolume {
            id: id.0,
            mount_point: config.volumes[id].clone(),
            device: device.clone(),
        })
        .collect()
}

async fn serve_devices(config: &NodeConfig, volumes: &[MovingVolume]) -> CommandResult {
    let node_user = NodeAccount::of(&DataDirectory::at(&config.data_directory)).user_id();
    let mut terminate = signal(SignalKind::terminate())?;
    let stop_requested = async {
        terminate.recv().await;
    };
    let on_ready = || notify_ready();
    holdfast_mounter::serve(
        Path::new(SOCKET),
        node_user,
        volumes.to_vec(),
        on_ready,
        stop_requested,
    )
    .await
    .map_err(|error| anyhow!("{SOCKET}: {error}"))
}

/// DRBD takes the exit status for the state of the peer.
pub fn run_drbd_fence_peer() -> ExitCode {
    match block_on(async { Ok(holdfast_mounter::drbd_fence_peer(Path::new(SOCKET)).await) }) {
        Ok(status) => ExitCode::from(status),
        Err(error) => {
            eprintln!("holdfast: {error}");
            ExitCode::FAILURE
        }
    }
}

fn needs_remount_helper(config: &NodeConfig, volume: VolumeId) -> bool {
    config.fence.cephfs(volume).is_some() || config.fence.unfence_command(volume).is_some()
}

/// Never returns.
async fn serve_requests(config_path: &Path, data_directory: &Path, volume: VolumeId) {
    let request = RemountRequest::new(data_directory, volume);
    loop {
        match serve_request(config_path, &request, volume).await {
            Ok(()) => sleep(POLL_INTERVAL).await,
            Err(reason) => {
                tracing::error!("volume {} is not remounted yet: {reason}", volume.0);
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn serve_request(
    config_path: &Path,
    request: &RemountRequest,
    volume: VolumeId,
) -> anyhow::Result<()> {
    if !request.claim()? {
        return Ok(());
    }
    // An administrator may have corrected the file since the last attempt.
    let config = NodeConfig::load(config_path)?;
    check_access(config_path, &config)?;
    if let Some(path) =
        config.volumes.get(&volume).filter(|_| needs_remount_helper(&config, volume))
    {
        remount(&config, volume, path).await?;
    }
    Ok(request.finish()?)
}

async fn remount(config: &NodeConfig, volume: VolumeId, path: &Path) -> anyhow::Result<()> {
    mounts::check_fstab(path)?;
    tracing::info!(path = %path.display(), "remounting volume {}", volume.0);
    match config.fence.unfence_command(volume) {
        None => mounts::unmount(path, UnmountMode::Detach).await?,
        Some(command) => {
            mounts::unmount(path, UnmountMode::Complete).await?;
            unfence(command, config, volume).await?;
        }
    }
    mounts::mount(path).await?;
    tracing::info!("volume {} is mounted", volume.0);
    Ok(())
}
