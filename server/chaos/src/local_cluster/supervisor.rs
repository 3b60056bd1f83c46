//! Starts the nodes, restarts those that end, and ends them all.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::ports::Clock;
use holdfast_host::clock::HostClock;
use holdfast_host::fence::{Process, Signal};
use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::layout::Layout;

/// Pause before a node that ended is started again. It grows while the node keeps ending at once.
const BACK_OFF_MIN: Duration = Duration::from_millis(200);
/// Longest pause before a node is started again.
const BACK_OFF_MAX: Duration = Duration::from_secs(1);
/// A node that ran this long did not fail at once.
const LONG_LIFE: Duration = Duration::from_secs(2);
/// How long a node may take to end in order.
const TERMINATE_WAIT: Duration = Duration::from_secs(3);

/// What happened to a node.
#[derive(Clone, Debug)]
pub enum Event {
    /// The node ended without being asked to. `again_in` is the pause before its restart; none if
    /// it stays down.
    Ended { node: NodeId, pid: u32, how: ExitStatus, again_in: Option<Duration> },
    /// The node could not be started.
    NotStarted { node: NodeId, why: String },
}

impl Event {
    /// True if the node itself reported that it cannot run.
    pub fn is_refusal(&self) -> bool {
        match self {
            Event::Ended { how, .. } => how.code().is_some_and(|code| code != 0),
            Event::NotStarted { .. } => true,
        }
    }
}

/// The running processes of the nodes.
pub type Processes = Arc<Mutex<BTreeMap<NodeId, Arc<Process>>>>;

/// All nodes of a dev cluster.
pub struct Supervisor {
    keepers: JoinSet<()>,
    pub processes: Processes,
}

impl Supervisor {
    /// Starts every node. Each ends when `stop` becomes true, or when this process ends.
    pub fn start(
        layout: &Layout,
        respawn: bool,
        events: &mpsc::UnboundedSender<Event>,
        stop: &watch::Receiver<bool>,
    ) -> Supervisor {
        let mut keepers = JoinSet::new();
        let processes = Processes::default();
        for node in layout.nodes() {
            let keeper = Keeper {
                node,
                settings: layout.settings(node),
                log: layout.log(node),
                respawn,
                events: events.clone(),
                stop: stop.clone(),
                processes: Arc::clone(&processes),
            };
            keepers.spawn(keeper.keep());
        }
        Supervisor { keepers, processes }
    }

    /// Waits until every node has ended, or until the time is up.
    pub async fn ended(mut self, within: Duration) {
        let all = async { while self.keepers.join_next().await.is_some() {} };
        if timeout(within, all).await.is_err() {
            eprintln!("holdfast: a node does not end; it will be killed with this process");
        }
    }
}

/// Keeps one node running.
struct Keeper {
    node: NodeId,
    settings: PathBuf,
    log: PathBuf,
    respawn: bool,
    events: mpsc::UnboundedSender<Event>,
    stop: watch::Receiver<bool>,
    processes: Processes,
}

impl Keeper {
    async fn keep(mut self) {
        let mut back_off = BACK_OFF_MIN;
        while !*self.stop.borrow() {
            let started = HostClock.boot();
            let event = match self.one_life().await {
                Ok(None) => return,
                Ok(Some((pid, how))) => {
                    if HostClock.boot() - started >= LONG_LIFE {
                        back_off = BACK_OFF_MIN;
                    }
                    let again_in = self.respawn.then_some(back_off);
                    Event::Ended { node: self.node, pid, how, again_in }
                }
                Err(error) => Event::NotStarted { node: self.node, why: error.to_string() },
            };
            if self.events.send(event).is_err() || !self.respawn {
                return;
            }
            let waited = timeout(back_off, asked_to_stop(&mut self.stop)).await;
            if waited.is_ok() {
                return;
            }
            back_off = (back_off * 2).min(BACK_OFF_MAX);
        }
    }

    /// Runs the node once. None if it was asked to end.
    async fn one_life(&mut self) -> io::Result<Option<(u32, ExitStatus)>> {
        let mut child = self.spawn()?;
        let pid = child.id();
        let process = Arc::new(Process::of_child(pid)?);
        self.processes.lock().insert(self.node, Arc::clone(&process));
        let ended = tokio::select! {
            biased;
            () = asked_to_stop(&mut self.stop) => {
                end(&process).await?;
                child.wait()?;
                None
            }
            gone = process.exited() => {
                gone?;
                Some((pid, child.wait()?))
            }
        };
        self.processes.lock().remove(&self.node);
        Ok(ended)
    }

    fn spawn(&self) -> io::Result<Child> {
        let log = OpenOptions::new().append(true).create(true).mode(0o600).open(&self.log)?;
        // The running program itself, even if its file was replaced by a newer one.
        Command::new("/proc/self/exe")
            .arg0("holdfast")
            .arg("serve")
            .arg("--config")
            .arg(&self.settings)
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

/// Waits until the node is to end. A closed channel also means that.
async fn asked_to_stop(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Ends a process by SIGTERM, or by SIGKILL if it does not end in time.
async fn end(process: &Process) -> io::Result<()> {
    process.send(Signal::TERM)?;
    if let Ok(gone) = timeout(TERMINATE_WAIT, process.exited()).await {
        return gone;
    }
    process.kill()?;
    // A process that hangs in the kernel is not waited for any longer.
    let _ = timeout(Duration::from_secs(1), process.exited()).await;
    Ok(())
}
