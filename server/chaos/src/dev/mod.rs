//! `holdfast dev`: a whole cluster on one machine, to try things out and to test against.
//!
//! Each node is a separate `holdfast serve` process, as in a real cluster. This module creates the
//! directories, starts the processes, restarts them when they exit, and stops them when it exits.

mod console;
mod listeners;
pub(super) mod screen;
mod takeover;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_admin::{check_share_name, check_user_name};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::external_command;
use holdfast_host::config::{FenceMethod, FencePolicy, FenceSettings, NODES_MAX};
use holdfast_proto::types::NodeId;
use holdfast_system::files::write_atomically;
use holdfast_terminal::CommandResult;
use holdfast_terminal::password;
use tokio::sync::{mpsc, oneshot, watch};

use crate::child_nodes::ChildNodes;
use crate::fault_injector::FaultInjector;
use crate::live::{FailoverBoard, FaultControls, LivePage};
use crate::local_cluster::layout::{
    ClientPorts, ClusterLayout, ClusterShape, NodeSettings, RequestedLogin, parse_drain_grace,
};
use crate::local_cluster::stop_signals::StopSignals;
use crate::local_cluster::supervisor::{
    ClusterSupervisor, NodeProcesses, RestartPolicy, SupervisorEvent,
};
use crate::local_cluster::{FAILED_STARTS_MAX, SHUTDOWN_TIMEOUT, readiness};
use crate::proxy::FaultProxy;
use crate::timeline::{RoundTimeline, TimelineEvent as Happened};
use listeners::{DevListeners, ListenArguments};

/// Introduction of `holdfast dev --help`.
pub const LONG_ABOUT: &str = "Start a whole cluster on this machine, to try things out.\n\n\
    Three nodes, each a process of its own, serve one share over one directory. Node 1 listens on \
    127.0.0.1, node 2 on 127.0.0.2, and so on, all on one port. Kill one, freeze one, and watch \
    what was open through it go on through another. A node that ends is started again.\n\n\
    The command prints the address of the console with a token that administers. It works on this machine.\n\n\
    Tests ask for faults through an HTTP interface, or by `holdfast fault`. They start the cluster with \
    --smb-port 0 --info-file FILE --stop-on-eof. With --listen, other machines and containers can use it.\n\n\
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
    #[command(flatten)]
    listen: ListenArguments,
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
    /// Write addresses, password and the URL of the control interface to this file as JSON, when every node serves
    #[arg(long, value_name = "FILE")]
    info_file: Option<PathBuf>,
    /// End when standard input ends, so that the cluster cannot outlive a test that holds the other end of a pipe
    #[arg(long)]
    stop_on_eof: bool,
    /// Do not restart nodes that exit
    #[arg(long)]
    no_respawn: bool,
    /// Use TLS between the nodes, with certificates made for this cluster
    #[arg(long)]
    tls: bool,
    /// Let one node serve the volume at a time, as with DRBD or a shared disk. The others are standbys
    #[arg(long)]
    moving_volume: bool,
    /// Close connections at a drain or restart, instead of handing them over. Waits this long for a client that cannot reconnect
    #[arg(long, value_name = "TIME", value_parser = parse_drain_grace)]
    drain_grace: Option<Duration>,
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
        let mut command = external_command::from_argv(self.fence_command.clone())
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
    // First of all: process 1 of a container ignores a signal that has no handler.
    let mut stop_signals = StopSignals::listen()?;
    let login = RequestedLogin::from_arguments(&arguments)?;
    let settings = NodeSettings { fence: arguments.fence()?, drain_grace: arguments.drain_grace };
    let started_at = HostClock.boot();
    [&arguments.ready_file, &arguments.info_file]
        .into_iter()
        .flatten()
        .try_for_each(remove_stale)?;
    let listeners = arguments.listen.bind().await?;
    let dir = arguments.dir.as_deref();
    let DevArguments { nodes, tls, moving_volume, .. } = arguments;
    let ports = ClientPorts {
        smb: arguments.listen.node_port(),
        witness: arguments.witness_port,
        endpoint_mapper: arguments.endpoint_mapper,
        console: true,
    };
    let layout =
        ClusterLayout::open(dir, ClusterShape { nodes, tls, moving_volume }, ports, settings)
            .await?;
    let layout = Arc::new(layout);
    let (stop_tx, stop) = watch::channel(false);
    let (events_tx, events) = mpsc::unbounded_channel();
    let restart = if arguments.no_respawn { RestartPolicy::Never } else { RestartPolicy::Always };
    let supervisor = ClusterSupervisor::start(&layout, restart, &events_tx, &stop);
    drop(events_tx);

    let timeline = Arc::new(RoundTimeline::new());
    let processes = Arc::clone(&supervisor.processes);
    let startup = async {
        let (page, controls) =
            start_service(&layout, processes, &login, listeners, &timeline).await?;
        announce(&controls, &arguments, started_at).await.map(|()| page)
    };
    let result = tokio::select! {
        biased;
        () = stop_signals.received() => Ok(()),
        () = end_of_input(), if arguments.stop_on_eof => Ok(()),
        result = supervise(&layout, startup, &timeline, events) => result,
    };
    screen::print_line("Ending all nodes ...");
    // Sending fails if every node has exited already.
    let _ = stop_tx.send(true);
    supervisor.wait_for_exit(SHUTDOWN_TIMEOUT).await;
    result.and(arguments.info_file.iter().try_for_each(remove_stale))
}

async fn end_of_input() {
    let (ended_tx, ended) = oneshot::channel::<()>();
    #[expect(
        clippy::disallowed_methods,
        reason = "the runtime would wait for a blocking task at its end"
    )]
    std::thread::spawn(move || {
        // Input that cannot be read has ended, too.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(ended_tx);
    });
    let _ = ended.await;
}

/// Adds the share and the user, and starts the console, the proxy and the live page.
async fn start_service(
    layout: &Arc<ClusterLayout>,
    processes: NodeProcesses,
    login: &RequestedLogin,
    listeners: DevListeners,
    timeline: &Arc<RoundTimeline>,
) -> anyhow::Result<(LivePage, Arc<FaultControls>)> {
    let login = readiness::set_up(layout, login).await?;
    let console_url = console::start(layout).await?;
    // Without the password, the proxy cannot change signed or encrypted messages.
    let password = login.password.clone().unwrap_or_default();
    let nodes = Arc::new(ChildNodes::new(Arc::clone(layout), Arc::clone(&processes)));
    let cluster = Arc::new(FaultInjector::dedicated(nodes, login));
    let (listener, endpoint) = listeners.complete(layout.address(NodeId(1)).port()).await?;
    let controls = Arc::new(FaultControls {
        layout: Arc::clone(layout),
        processes,
        cluster: Arc::clone(&cluster),
        proxy: FaultProxy::start(listener, Arc::clone(&cluster), Arc::clone(timeline), &password)?,
        timeline: Arc::clone(timeline),
        url: endpoint.url.clone(),
        console_url,
    });
    let board = Arc::new(FailoverBoard::without_rounds(Arc::clone(timeline)));
    Ok((LivePage::start(endpoint, cluster, board, Some(Arc::clone(&controls))), controls))
}

/// Waits until every node serves, and says so on the screen and in the files that were asked for.
async fn announce(
    controls: &FaultControls,
    arguments: &DevArguments,
    started_at: Duration,
) -> CommandResult {
    let statuses = readiness::wait_until_all_serve(&controls.layout, &controls.cluster.login).await;
    screen::print_line(&screen::welcome(controls, &statuses, HostClock.boot() - started_at));
    let write = |file: &Option<PathBuf>, content: String, mode| {
        let Some(file) = file else { return Ok(()) };
        write_atomically(file, content.as_bytes(), mode)
            .map_err(|error| anyhow!("{}: {error}", file.display()))
    };
    write(&arguments.info_file, format!("{:#}\n", controls.cluster_info()), 0o600)?;
    write(&arguments.ready_file, screen::ready_file_content(&controls.layout, &statuses), 0o644)
}

/// Runs `startup`, and reports the events of the cluster until all nodes have exited.
async fn supervise(
    layout: &ClusterLayout,
    startup: impl Future<Output = anyhow::Result<LivePage>>,
    timeline: &Arc<RoundTimeline>,
    mut events: mpsc::UnboundedReceiver<SupervisorEvent>,
) -> CommandResult {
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
                    report_event(layout, event, page.is_some().then_some(timeline));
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
    screen::print_line(&screen::format_event(layout, &event));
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
