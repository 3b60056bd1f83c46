//! `holdfast serve`: runs one node, from opening its data directory to its graceful shutdown.
//!
//! The order matters. The node locks its data directory before it reads anything there, and takes
//! its incarnation lock before other nodes learn of the incarnation. The watchdog starts before the
//! storage is used, and the listeners start last. Shutdown reverses the order.

mod assembly;
mod faults;
mod generation_file;
mod listen_address;
mod moving_volumes;
mod ownership;
mod process;
pub mod progress_file;
mod readmission;
mod resources;
mod storage;
mod systemd;
mod token_revocation;
mod watchdog_device;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_cluster::raft::{SnapshotConfig, StartError};
use holdfast_cluster::version;
use holdfast_host::build_info;
use holdfast_host::config::{ConfigError, NodeConfig};
use holdfast_host::data_directory::DataDirectoryError;
use holdfast_system::service_manager;
use holdfast_terminal::CommandResult;
use holdfast_terminal::log::log_to_stderr;
use holdfast_terminal::node_selector::ConfigFileArgument;
use holdfast_vfs::local::BLOCKING_THREADS_MAX;
use tokio::signal::unix::{SignalKind, signal};

use self::resources::acquire_resources;
use assembly::ShutdownReason;
pub use faults::{FreezeArguments, freeze_process};

/// systemd restarts the node at once, which speeds up a failover. A node that cannot start must not
/// flood the journal.
const FAILED_RUN_DURATION_MIN: Duration = Duration::from_secs(1);

/// Exit status for systemd if a restart cannot help until an administrator acts.
const EXIT_PERMANENT: u8 = 3;

/// What to serve.
#[derive(Args)]
pub struct ServeArguments {
    #[command(flatten)]
    config: ConfigFileArgument,
    /// Exit when this process exits
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<u32>,
    /// Make a snapshot after so many log entries
    #[arg(long, value_name = "N", hide = true)]
    snapshot_every: Option<u64>,
}

/// Runs the node. Under systemd, the exit status tells whether to start it again. Other supervisors
/// get 1 for every failure.
pub fn run(arguments: ServeArguments) -> ExitCode {
    let started_at = HostClock.boot();
    let Err(error) = run_node(arguments) else { return ExitCode::SUCCESS };
    eprintln!("holdfast: {error}");
    if !service_manager::is_service() {
        return ExitCode::FAILURE;
    }
    if is_permanent(&error) {
        return ExitCode::from(EXIT_PERMANENT);
    }
    let elapsed = HostClock.boot().saturating_sub(started_at);
    #[allow(clippy::disallowed_methods, reason = "the runtime has ended")]
    std::thread::sleep(FAILED_RUN_DURATION_MIN.saturating_sub(elapsed));
    ExitCode::FAILURE
}

fn run_node(arguments: ServeArguments) -> CommandResult {
    if cfg!(feature = "planted") {
        bail!("this program was built with bugs on purpose, for the simulation only");
    }
    if let Some(parent) = arguments.parent {
        process::exit_with_parent(parent)?;
    }
    log_to_stderr();
    let config = arguments.config.load()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .build()?;
    let mut snapshots = SnapshotConfig::default();
    snapshots.interval_entries = arguments.snapshot_every.unwrap_or(snapshots.interval_entries);
    let result = runtime.block_on(serve(config, snapshots));
    // Storage calls that hang must not keep the process alive, as far as the kernel allows that.
    runtime.shutdown_background();
    match result? {
        ShutdownReason::Requested => Ok(()),
        ShutdownReason::StorageLost => Err(process::re_exec().into()),
    }
}

/// True for failures that every restart would repeat: the cluster has removed the node or misses
/// its votes, or the configuration or the owner of its files is wrong.
/// A disk, port or interface that is missing may appear later.
fn is_permanent(error: &anyhow::Error) -> bool {
    use DataDirectoryError::{OtherMembers, OtherNode, OtherRole};
    matches!(error.downcast_ref(), Some(StartError::Rejected(_)))
        || error.is::<ownership::OwnershipError>()
        || matches!(error.downcast_ref(), Some(ConfigError::Invalid { .. }))
        || matches!(
            error.downcast_ref(),
            Some(OtherMembers { .. } | OtherNode { .. } | OtherRole(_))
        )
}

async fn serve(config: NodeConfig, snapshots: SnapshotConfig) -> anyhow::Result<ShutdownReason> {
    // `systemctl reload` sends SIGHUP, which would end a node that has no certificates to reload.
    let _hangup = signal(SignalKind::hangup())?;
    let peer_address = listen_address::find(&config).await?;
    let resources = &acquire_resources(&config, peer_address)?;
    tracing::info!(
        node = config.id.0,
        folder = %config.data_directory.display(),
        pid = resources.stamp.pid,
        version = build_info::describe(build_info::VERSION, build_info::commit(), version::NEWEST),
        "starting"
    );
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut new_address = None;
    let shutdown_requested = async {
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            address = listen_address::wait_for_change(&config, peer_address) => new_address = Some(address),
        }
    };
    let result = assembly::run(&config, snapshots, resources, shutdown_requested).await;
    // The supervisor starts the node again. It has been told that this process stops, so a re-execution would be killed.
    let result = match (result, new_address) {
        (Ok(_), Some(address)) => Err(anyhow!(
            "{} has moved from {} to {}. The node must be restarted to use that address, which systemd does automatically",
            config.peer_listen.host(),
            peer_address.ip(),
            address.ip()
        )),
        (result, _) => result,
    };
    match &result {
        Ok(ShutdownReason::Requested) => tracing::info!("stopped cleanly"),
        Ok(ShutdownReason::StorageLost) => tracing::info!("restarting to wait for the storage"),
        Err(error) => tracing::error!(%error, "stopped with an error"),
    }
    result
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::Write;

    use holdfast_admin::AdminClient;
    use holdfast_host::data_directory::{DataDirectory, InitMode};
    use holdfast_proto::types::Guid;
    use rustix::fs::{Mode, OFlags};
    use tempfile::TempDir;
    use tokio::time::{sleep, timeout};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);
    /// The configuration of a sole node, with a port that is free and needs no root.
    fn config_text() -> String {
        let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        format!(
            "[node]\nid = 1\nfolder = \"node\"\n[cluster]\nlisten = \"{address}\"\n\
             [[cluster.peer]]\nid = 1\naddress = \"{address}\"\n[[volume]]\nid = 1\npath = \"volume\"\n"
        )
    }

    #[test]
    fn only_errors_that_a_restart_would_repeat_are_permanent() {
        assert!(is_permanent(&StartError::Rejected("it was removed".to_owned()).into()));
        assert!(is_permanent(&DataDirectoryError::OtherRole("node".into()).into()));
        assert!(!is_permanent(&DataDirectoryError::Uninitialized("node".into()).into()));
        assert!(!is_permanent(&StartError::Closed.into()));
        assert!(!is_permanent(&anyhow!("the disk is full")));
    }

    #[tokio::test]
    async fn a_node_with_hanging_storage_reports_it_and_can_be_stopped() {
        let scratch = TempDir::new().unwrap();
        fs::create_dir(scratch.path().join("volume")).unwrap();
        let config = NodeConfig::parse(&scratch.path().join("node.toml"), &config_text()).unwrap();
        let directory = DataDirectory::at(&config.data_directory);
        directory
            .initialize(&config, Guid([7; 16]), "HOLDFAST", InitMode::Bootstrap)
            .await
            .unwrap();
        // The node reads this file when it opens the volume, and blocks: nothing writes to the
        // pipe.
        let volume_record = config.data_directory.join("volume-1");
        rustix::fs::mkfifoat(rustix::fs::CWD, &volume_record, Mode::RUSR | Mode::WUSR).unwrap();
        let peer_address = listen_address::find(&config).await.unwrap();
        let resources = acquire_resources(&config, peer_address).unwrap();
        let mut status = None;
        let mut pipe = None;
        let shutdown_requested = async {
            // The node has begun to read the file once the pipe can be opened for writing.
            let nonblocking = OFlags::WRONLY | OFlags::NONBLOCK;
            while pipe.is_none() {
                sleep(Duration::from_millis(5)).await;
                pipe = rustix::fs::open(&volume_record, nonblocking, Mode::empty()).ok();
            }
            while status.is_none() {
                sleep(Duration::from_millis(5)).await;
                if let Ok(mut client) = AdminClient::connect(&directory).await {
                    status = client.status().await.ok();
                }
            }
        };
        let running =
            assembly::run(&config, SnapshotConfig::default(), &resources, shutdown_requested);
        let result = timeout(TIMEOUT, running).await;
        // The test's runtime waits for the thread that still reads.
        let mut writer = File::from(pipe.expect("the node has opened the pipe"));
        fs::remove_file(&volume_record).unwrap();
        writer.write_all(b"\xff").unwrap();
        drop(writer);
        assert!(matches!(result, Ok(Ok(ShutdownReason::Requested))), "{result:?}");
        assert!(status.unwrap().waits_for_storage);
    }
}
