//! `holdfast serve`: runs one node, from opening its folder to its orderly end.
//!
//! The order matters. The node locks its folder before it reads anything there, and takes the lock
//! of its life before other nodes learn of it. The watchdog starts before the storage is used, and
//! the listeners start last. At the end the order is reversed.

mod assembly;
mod faults;
mod process;
mod readmission;
mod storage;
mod systemd;
mod watchdog_device;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use holdfast_cli::CommandResult;
use holdfast_cli::node_selector::ConfigFile;
use holdfast_cluster::command::NodeIdentity;
use holdfast_cluster::ports::Clock;
use holdfast_cluster::raft::{Snapshots, StartError};
use holdfast_cluster::version;
use holdfast_host::clock::HostClock;
use holdfast_host::config::{NodeConfig, WatchdogSettings};
use holdfast_host::folder::{FolderLock, LifeLock, LifeStamp, NodeFolder};
use holdfast_host::random::HostRandom;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::local::BLOCKING_THREADS_MAX;
use tokio::signal::unix::{SignalKind, signal};

use assembly::Ended;
pub use faults::{FreezeArguments, freeze_process};
pub use process::log_to_stderr;

/// systemd restarts the node at once, which speeds up a failover. A node that cannot start must not flood the journal.
const SHORTEST_FAILED_RUN: Duration = Duration::from_secs(1);

/// Exit status for systemd if the cluster has refused the node for good, because it was removed or lacks its votes.
const REFUSED: u8 = 3;

/// What to serve.
#[derive(Args)]
pub struct ServeArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// End when this process does
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<u32>,
    /// Make a snapshot after so many log entries
    #[arg(long, value_name = "N", hide = true)]
    snapshot_every: Option<u64>,
}

pub fn run(arguments: ServeArguments) -> CommandResult {
    let begun = HostClock.boot();
    let served = run_node(arguments);
    if served.is_err() && std::env::var_os("NOTIFY_SOCKET").is_some() {
        let rest = SHORTEST_FAILED_RUN.saturating_sub(HostClock.boot().saturating_sub(begun));
        #[allow(clippy::disallowed_methods, reason = "the runtime has ended")]
        std::thread::sleep(rest);
    }
    served
}

fn run_node(arguments: ServeArguments) -> CommandResult {
    if cfg!(feature = "planted") {
        return Err("this program was built with bugs on purpose, for the simulation only".into());
    }
    if let Some(parent) = arguments.parent {
        process::end_with_parent(parent)?;
    }
    process::log_to_stderr();
    let config = arguments.config.load()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .build()?;
    let mut snapshots = Snapshots::default();
    snapshots.every = arguments.snapshot_every.unwrap_or(snapshots.every);
    let served = runtime.block_on(serve(config, snapshots));
    // Storage calls that hang must not keep the process alive, as far as the kernel allows that.
    runtime.shutdown_background();
    match served? {
        Ended::Asked => Ok(()),
        Ended::WithoutStorage => Err(process::start_anew().into()),
    }
}

/// The exit status after an error. By [`REFUSED`], systemd knows that another start cannot help. Other supervisors get the
/// status 1 that they always got.
pub fn exit_status(
    error: &(dyn Error + Send + Sync + 'static),
    notifies_systemd: bool,
) -> ExitCode {
    match error.downcast_ref::<StartError>() {
        Some(StartError::TurnedAway(_)) if notifies_systemd => ExitCode::from(REFUSED),
        _ => ExitCode::FAILURE,
    }
}

/// What this process holds as long as it lives.
struct Held {
    folder: NodeFolder,
    _folder_lock: FolderLock,
    life_lock: LifeLock,
    stamp: LifeStamp,
}

async fn serve(config: NodeConfig, snapshots: Snapshots) -> Result<Ended, assembly::Error> {
    // Other nodes conclude from the free locks that this process has ended. A storage call that
    // hangs may outlive everything else here. So only the end of the process releases the locks.
    let held: &'static Held = Box::leak(Box::new(hold(&config)?));
    tracing::info!(
        node = config.id.0,
        folder = %config.folder.display(),
        pid = held.stamp.pid,
        "starting"
    );
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let asked_to_end = async move {
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    let ended = assembly::run(&config, snapshots, held, asked_to_end).await;
    match &ended {
        Ok(Ended::Asked) => tracing::info!("ended in order"),
        Ok(Ended::WithoutStorage) => tracing::info!("starts anew, to wait for its storage"),
        Err(error) => tracing::error!(%error, "ended"),
    }
    ended
}

/// Locks the node's folder and begins a life in it.
fn hold(config: &NodeConfig) -> Result<Held, Box<dyn std::error::Error + Send + Sync>> {
    let folder = NodeFolder::at(&config.folder);
    folder.must_have_begun()?;
    let folder_lock = FolderLock::take(&folder)?;
    folder.write_pid().map_err(|error| format!("{}: {error}", folder.pid().display()))?;
    let stamp = LifeStamp::of_this_process()?;
    let life_lock = LifeLock::begin(&folder, &stamp, &HostRandom)
        .map_err(|error| format!("{}: {error}", folder.lives().display()))?;
    Ok(Held { folder, _folder_lock: folder_lock, life_lock, stamp })
}

/// What other nodes learn about this life when it joins.
fn identity(config: &NodeConfig, held: &Held) -> NodeIdentity {
    let address = config.smb_listen.first().map(ToString::to_string).unwrap_or_default();
    let demands = |volume: &VolumeId| config.fence.demands_command(*volume);
    let all = !config.volumes.is_empty() && config.volumes.keys().all(demands);
    let some = config.volumes.keys().copied().filter(|volume| !all && demands(volume));
    NodeIdentity {
        name: config.name.clone(),
        smb_address: address,
        peer_address: config.peer_listen.to_string(),
        boot_id: held.stamp.boot_id.clone(),
        pid: held.stamp.pid,
        process_start: held.stamp.process_start,
        lock_path: held.life_lock.path().to_string_lossy().into_owned(),
        machine_version: version::NEWEST,
        // Filled in later, from the folder itself.
        folder: None,
        fenced_by_command: all,
        volumes_by_command: some.collect(),
        // Filled in later, when the volumes are mounted.
        storage_clients: Vec::new(),
        watchdog_seconds: config
            .fence
            .watchdog
            .as_ref()
            .map_or(0, WatchdogSettings::timeout_seconds),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::Write;

    use holdfast_admin::AdminClient;
    use holdfast_host::folder::Beginning;
    use holdfast_proto::types::Guid;
    use rustix::fs::Mode;
    use tempfile::TempDir;
    use tokio::time::{sleep, timeout};

    use super::*;

    const SOON: Duration = Duration::from_secs(5);
    const SETTINGS: &str = "[node]\nid = 1\nfolder = \"node\"\n[cluster]\nlisten = \"127.0.0.1:1\"\n\
        [[cluster.peer]]\nid = 1\naddress = \"127.0.0.1:1\"\n[[volume]]\nid = 1\npath = \"volume\"\n";

    #[test]
    fn only_a_refused_node_tells_systemd_to_give_up() {
        let status = |error: assembly::Error| format!("{:?}", exit_status(&*error, true));
        let refused = format!("{:?}", ExitCode::from(REFUSED));
        let removed = || assembly::Error::from(StartError::TurnedAway("it was removed".to_owned()));
        assert_eq!(status(removed()), refused);
        assert_ne!(format!("{:?}", exit_status(&*removed(), false)), refused);
        assert_ne!(status(StartError::Closed.into()), refused);
        assert_ne!(status("the disk is full".into()), refused);
    }

    #[tokio::test]
    async fn a_node_with_hanging_storage_reports_it_and_can_be_stopped() {
        let scratch = TempDir::new().unwrap();
        fs::create_dir(scratch.path().join("volume")).unwrap();
        let config = NodeConfig::parse(&scratch.path().join("node.toml"), SETTINGS).unwrap();
        let folder = NodeFolder::at(&config.folder);
        folder.begin(&config, Guid([7; 16]), "HOLDFAST", Beginning::Founds).await.unwrap();
        // The node reads this file when it opens the volume, and blocks: nothing writes to the
        // pipe.
        let note = config.folder.join("volume-1");
        rustix::fs::mkfifoat(rustix::fs::CWD, &note, Mode::RUSR | Mode::WUSR).unwrap();
        let held = hold(&config).unwrap();
        let mut status = None;
        let asked_to_end = async {
            while status.is_none() {
                sleep(Duration::from_millis(5)).await;
                if let Ok(mut client) = AdminClient::connect(&folder).await {
                    status = client.status().await.ok();
                }
            }
        };
        let running = assembly::run(&config, Snapshots::default(), &held, asked_to_end);
        let ended = timeout(SOON, running).await;
        // The test's runtime waits for the thread that still reads.
        let mut writer = File::options().read(true).write(true).open(&note).unwrap();
        fs::remove_file(&note).unwrap();
        writer.write_all(b"\xff").unwrap();
        drop(writer);
        assert!(matches!(ended, Ok(Ok(Ended::Asked))), "{ended:?}");
        assert!(status.unwrap().waits_for_storage);
    }
}
