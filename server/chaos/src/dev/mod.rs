//! `holdfast dev`: a whole cluster on one machine, to try things out and to test against.
//!
//! Each node is a separate `holdfast serve` process, as in a real cluster. This module creates the
//! directories, starts the processes, restarts them when they exit, and stops them when it exits.

mod page;
pub(super) mod screen;
mod takeover;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_admin::{check_share_name, check_user_name};
use holdfast_cli::CommandResult;
use holdfast_cli::password;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::{FenceCommand, FenceMethod, FencePolicy, FenceSettings, NODES_MAX};
use holdfast_host::data_directory::write_atomically;
use tokio::sync::{mpsc, watch};

use crate::child_nodes::ChildNodes;
use crate::fault_injector::FaultInjector;
use crate::local_cluster::layout::{ClientPorts, ClusterLayout, ClusterShape, RequestedLogin};
use crate::local_cluster::stop_signals::StopSignals;
use crate::local_cluster::supervisor::{
    ClusterSupervisor, NodeProcesses, RestartPolicy, SupervisorEvent,
};
use crate::local_cluster::{FAILED_STARTS_MAX, SHUTDOWN_TIMEOUT};
use crate::timeline::{RoundTimeline, TimelineEvent as Happened};
use page::DevPage;

/// Introduction of `holdfast dev --help`.
pub const LONG_ABOUT: &str = "Start a whole cluster on this machine, to try things out.\n\n\
    Three nodes, each a process of its own, serve one share over one directory. Node 1 listens on \
    127.0.0.1, node 2 on 127.0.0.2, and so on, all on one port. Kill one, freeze one, and watch \
    what was open through it go on through another. A node that ends is started again.\n\n\
    With --tls the nodes talk to each other as those of different hosts do; the cluster's CA \
    is then DIR/authority, and node 1's certificates are DIR/certificates/node1.\n\n\
    Ctrl-C ends all nodes. Without --dir everything is then gone; with it, the same cluster is \
    there the next time.";

/// True if `directory` is a dev cluster's: no important data depends on it.
pub fn is_dev_directory(directory: &Path) -> bool {
    directory.join(crate::local_cluster::layout::DEV_STATE_FILE).is_file()
}

/// Arguments of `holdfast dev`.
#[derive(Args)]
pub struct DevArguments {
    /// Number of nodes; 3 unless the directory already holds a cluster
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=NODES_MAX as i64))]
    nodes: Option<u8>,
    /// Keep everything in this directory; an existing cluster there is restarted
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The port on which clients connect, on every node
    #[arg(long, value_name = "PORT", default_value_t = 4451, value_parser = clap::value_parser!(u16).range(1..))]
    smb_port: u16,
    /// Run the witness service on this port of every node (see docs/witness.md)
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    witness_port: Option<u16>,
    /// Also run the endpoint mapper on port 135, where clients look up the witness port. Needs root
    #[arg(long, requires = "witness_port")]
    endpoint_mapper: bool,
    /// The user to log on as
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// The user's password; generated if left out
    #[arg(long, value_name = "PASSWORD")]
    password: Option<String>,
    /// The share, continuously available
    #[arg(long, value_name = "NAME", default_value = "demo")]
    share: String,
    /// Write this file when every node serves
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
    /// Do not restart nodes that exit
    #[arg(long)]
    no_respawn: bool,
    /// Use TLS between the nodes, with certificates made for this cluster
    #[arg(long)]
    tls: bool,
    /// Let one node serve the volume at a time, as with DRBD or a shared disk. The others are standbys
    #[arg(long)]
    moving_volume: bool,
    /// Fence nodes by this program and its arguments instead of SIGKILL (see `holdfast config check
    /// --help`)
    #[arg(long, value_name = "WORD", num_args = 1..)]
    fence_command: Vec<String>,
    /// How long the fence command may take
    #[arg(long, value_name = "SECONDS", requires = "fence_command", value_parser = clap::value_parser!(u64).range(1..=600))]
    fence_timeout: Option<u64>,
}

impl DevArguments {
    /// The nodes' `[fence]` settings. All nodes are on this host, where a command is only used if
    /// it replaces SIGKILL.
    fn fence(&self) -> anyhow::Result<FenceSettings> {
        if self.fence_command.is_empty() {
            return Ok(FenceSettings::default());
        }
        let mut command = FenceCommand::from_argv(self.fence_command.clone())
            .map_err(|error| anyhow!("--fence-command: {error}"))?;
        if let Some(seconds) = self.fence_timeout {
            command.timeout = Duration::from_secs(seconds);
        }
        let policy = FencePolicy::AlwaysUseMethod;
        let method = Some(FenceMethod::Command(command));
        Ok(FenceSettings { method, policy, ..FenceSettings::default() })
    }
}

impl RequestedLogin {
    /// Takes share, user and password from the command line, and checks them before anything is
    /// created.
    fn from_arguments(arguments: &DevArguments) -> anyhow::Result<RequestedLogin> {
        check_share_name(&arguments.share)?;
        if let Some(user) = &arguments.user {
            check_user_name(user)?;
        }
        if let Some(password) = &arguments.password {
            password::validate(password)?;
        }
        Ok(RequestedLogin {
            share: arguments.share.clone(),
            user: arguments.user.clone(),
            password: arguments.password.clone(),
        })
    }
}

pub fn run(arguments: DevArguments) -> CommandResult {
    // One thread: the children's death signal is tied to the thread that starts them.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run_cluster(arguments))
}

async fn run_cluster(arguments: DevArguments) -> CommandResult {
    let login = RequestedLogin::from_arguments(&arguments)?;
    let fence = arguments.fence()?;
    let started_at = HostClock.boot();
    if let Some(file) = &arguments.ready_file {
        remove_stale(file)?;
    }
    let dir = arguments.dir.as_deref();
    let DevArguments { nodes, tls, moving_volume, .. } = arguments;
    let ports = ClientPorts {
        smb: arguments.smb_port,
        witness: arguments.witness_port,
        endpoint_mapper: arguments.endpoint_mapper,
    };
    let layout =
        ClusterLayout::open(dir, ClusterShape { nodes, tls, moving_volume }, ports, fence).await?;
    let layout = Arc::new(layout);
    let mut stop_signals = StopSignals::listen()?;
    let (stop_tx, stop) = watch::channel(false);
    let (events_tx, events) = mpsc::unbounded_channel();
    let restart = if arguments.no_respawn { RestartPolicy::Never } else { RestartPolicy::Always };
    let supervisor = ClusterSupervisor::start(&layout, restart, &events_tx, &stop);
    drop(events_tx);

    let result = {
        let processes = Arc::clone(&supervisor.processes);
        let supervision = supervise(&layout, processes, login, &arguments, started_at, events);
        tokio::pin!(supervision);
        tokio::select! {
            biased;
            () = stop_signals.received() => Ok(()),
            result = &mut supervision => result,
        }
    };
    println!("Ending all nodes ...");
    // Sending fails if every node has exited already.
    let _ = stop_tx.send(true);
    supervisor.wait_for_exit(SHUTDOWN_TIMEOUT).await;
    result
}

/// Sets the cluster up, and reports its events until all nodes have exited.
async fn supervise(
    layout: &Arc<ClusterLayout>,
    processes: NodeProcesses,
    login: RequestedLogin,
    arguments: &DevArguments,
    started_at: Duration,
    mut events: mpsc::UnboundedReceiver<SupervisorEvent>,
) -> CommandResult {
    let timeline = Arc::new(RoundTimeline::new());
    let startup = async {
        let login = crate::local_cluster::readiness::set_up(layout, &login).await?;
        let statuses = crate::local_cluster::readiness::wait_until_all_serve(layout, &login).await;
        let elapsed = HostClock.boot() - started_at;
        let password = login.password.clone().unwrap_or_default();
        let nodes = Arc::new(ChildNodes::new(Arc::clone(layout), processes));
        let cluster = Arc::new(FaultInjector::dedicated(nodes, login));
        let page = DevPage::start(Arc::clone(&cluster), Arc::clone(&timeline), &password).await?;
        print!("{}", screen::welcome(layout, &cluster.login, &statuses, &page, elapsed));
        if let Some(file) = &arguments.ready_file {
            write_atomically(file, screen::ready_file_content(layout, &statuses).as_bytes(), 0o644)
                .map_err(|error| anyhow!("{}: {error}", file.display()))?;
        }
        anyhow::Ok(page)
    };
    tokio::pin!(startup);
    // Kept as long as the cluster runs.
    let mut page = None;
    let mut failed_starts = 0;
    loop {
        tokio::select! {
            biased;
            event = events.recv() => match event {
                Some(event) => {
                    failed_starts += u32::from(page.is_none() && event.is_start_failure());
                    report_event(layout, event, page.is_some().then_some(&timeline));
                    if failed_starts >= FAILED_STARTS_MAX {
                        bail!("the nodes do not start");
                    }
                }
                None => bail!("every node has ended"),
            },
            started = &mut startup, if page.is_none() => page = Some(started?),
        }
    }
}

/// Prints an event, and starts to report the takeover of a node that has exited. `timeline` is None
/// until the cluster is ready.
fn report_event(
    layout: &ClusterLayout,
    event: SupervisorEvent,
    timeline: Option<&Arc<RoundTimeline>>,
) {
    println!("{}", screen::format_event(layout, &event));
    if let (SupervisorEvent::Exited { node, pid, .. }, Some(timeline)) = (event, timeline) {
        timeline.record(Happened::NodeEnded { node });
        tokio::spawn(takeover::report(layout.data_directories(), Arc::clone(timeline), node, pid));
    }
}

fn remove_stale(file: &PathBuf) -> anyhow::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(anyhow!("{}: {error}", file.display()))
        }
        _ => Ok(()),
    }
}
