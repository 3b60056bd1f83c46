//! Starts the nodes, restarts those that exit, and stops them all.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_proto::types::NodeId;
use holdfast_system::process::{ProcessHandle, Signal};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::layout::ClusterLayout;

/// Initial delay before a restart. It doubles while the node keeps exiting early.
const BACK_OFF_MIN: Duration = Duration::from_millis(200);
/// Longest pause before a node is started again.
const BACK_OFF_MAX: Duration = Duration::from_secs(1);
/// A run of this length resets the backoff.
const STABLE_RUN_TIME: Duration = Duration::from_secs(2);
/// How long a node may take to exit after SIGTERM.
const TERMINATE_TIMEOUT: Duration = Duration::from_secs(3);

/// What happened to a node.
#[derive(Clone, Debug)]
pub enum SupervisorEvent {
    /// The node exited unexpectedly. `restart_delay` is None if it is not restarted.
    Exited { node: NodeId, pid: u32, status: ExitStatus, restart_delay: Option<Duration> },
    /// The node could not be started.
    StartFailed { node: NodeId, reason: String },
}

impl SupervisorEvent {
    /// True if the node could not be spawned, or exited with an error status rather than by a
    /// signal.
    pub fn is_start_failure(&self) -> bool {
        match self {
            SupervisorEvent::Exited { status, .. } => status.code().is_some_and(|code| code != 0),
            SupervisorEvent::StartFailed { .. } => true,
        }
    }
}

/// Whether a node that exits is started again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RestartPolicy {
    Always,
    Never,
}

/// The running processes of the nodes.
pub type NodeProcesses = Arc<Mutex<BTreeMap<NodeId, Arc<ProcessHandle>>>>;

/// All nodes of a dev cluster.
pub struct ClusterSupervisor {
    tasks: JoinSet<()>,
    pub processes: NodeProcesses,
}

impl ClusterSupervisor {
    /// Starts every node. Each is stopped when `stop` becomes true, or when this process exits.
    pub fn start(
        layout: &ClusterLayout,
        restart: RestartPolicy,
        events: &mpsc::UnboundedSender<SupervisorEvent>,
        stop: &watch::Receiver<bool>,
    ) -> ClusterSupervisor {
        let mut tasks = JoinSet::new();
        let processes = NodeProcesses::default();
        for node in layout.nodes() {
            let supervisor = NodeSupervisor {
                node,
                config_path: layout.config_path(node),
                log_path: layout.log_path(node),
                restart,
                events: events.clone(),
                stop: stop.clone(),
                processes: Arc::clone(&processes),
            };
            tasks.spawn(supervisor.run());
        }
        ClusterSupervisor { tasks, processes }
    }

    /// Waits until every node has exited, at most for `limit`.
    pub async fn wait_for_exit(mut self, limit: Duration) {
        let all = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(limit, all).await.is_err() {
            eprintln!("holdfast: a node does not end; it will be killed with this process");
        }
    }
}

/// Keeps one node running.
struct NodeSupervisor {
    node: NodeId,
    config_path: PathBuf,
    log_path: PathBuf,
    restart: RestartPolicy,
    events: mpsc::UnboundedSender<SupervisorEvent>,
    stop: watch::Receiver<bool>,
    processes: NodeProcesses,
}

impl NodeSupervisor {
    async fn run(mut self) {
        let mut back_off = BACK_OFF_MIN;
        while !*self.stop.borrow() {
            let started = HostClock.boot();
            let event = match self.run_once().await {
                Ok(None) => return,
                Ok(Some((pid, status))) => {
                    if HostClock.boot() - started >= STABLE_RUN_TIME {
                        back_off = BACK_OFF_MIN;
                    }
                    let restart_delay = (self.restart == RestartPolicy::Always).then_some(back_off);
                    SupervisorEvent::Exited { node: self.node, pid, status, restart_delay }
                }
                Err(error) => {
                    SupervisorEvent::StartFailed { node: self.node, reason: error.to_string() }
                }
            };
            if self.events.send(event).is_err() || self.restart == RestartPolicy::Never {
                return;
            }
            let waited = timeout(back_off, stop_requested(&mut self.stop)).await;
            if waited.is_ok() {
                return;
            }
            back_off = (back_off * 2).min(BACK_OFF_MAX);
        }
    }

    /// Runs the node once, and returns its process id and exit status. None if it was stopped on
    /// request.
    async fn run_once(&mut self) -> io::Result<Option<(u32, ExitStatus)>> {
        let mut child = self.spawn()?;
        let pid = child.id();
        let process = Arc::new(ProcessHandle::of_child(pid)?);
        self.processes.lock().insert(self.node, Arc::clone(&process));
        let ended = tokio::select! {
            biased;
            () = stop_requested(&mut self.stop) => {
                terminate(&process).await?;
                child.wait()?;
                None
            }
            exited = process.exited() => {
                exited?;
                Some((pid, child.wait()?))
            }
        };
        self.processes.lock().remove(&self.node);
        Ok(ended)
    }

    fn spawn(&self) -> io::Result<Child> {
        let log = OpenOptions::new().append(true).create(true).mode(0o600).open(&self.log_path)?;
        // The running program itself, even if its file was replaced by a newer one.
        Command::new("/proc/self/exe")
            .arg0("holdfast")
            .arg("serve")
            .arg("--config")
            .arg(&self.config_path)
            .arg("--parent")
            .arg(std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // Only this process is to receive the signal of Ctrl-C.
            .process_group(0)
            .spawn()
    }
}

/// Waits until a stop is requested or the channel is closed.
async fn stop_requested(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Sends SIGTERM, and SIGKILL if the process does not exit in time.
async fn terminate(process: &ProcessHandle) -> io::Result<()> {
    process.send_signal(Signal::TERM)?;
    if let Ok(exited) = timeout(TERMINATE_TIMEOUT, process.exited()).await {
        return exited;
    }
    process.kill()?;
    // A process that hangs in the kernel is not waited for any longer.
    let _ = timeout(Duration::from_secs(1), process.exited()).await;
    Ok(())
}
