//! Keeps nodes running as a supervisor does, each with its own storage and network.

use std::fs::OpenOptions;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, anyhow};
use parking_lot::{Condvar, Mutex};
use rustix::process::Signal;

use super::dev::STOP_TIMEOUT;
use super::process::ProcessHandle;
use crate::layer::LayeredStorage;

/// The pause before a node that has ended is started again.
const RESPAWN_DELAY: Duration = Duration::from_millis(200);

/// A node to keep running.
pub struct NodeCommand {
    pub node: u64,
    /// The node's whole command line.
    pub argv: Vec<String>,
    /// File for the node's output.
    pub log: PathBuf,
    /// Layers through which the node uses its storage.
    pub storages: Vec<Arc<LayeredStorage>>,
}

/// Keeps all nodes running. When dropped, it kills them.
pub struct NodeSupervisor(Vec<(Arc<NodeSlot>, Option<JoinHandle<()>>)>);

/// Whether a node may be started.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodePower {
    On,
    Off,
}

/// State of one node across its restarts.
struct NodeSlot {
    state: Mutex<SlotState>,
    changed: Condvar,
}

#[derive(Default)]
struct SlotState {
    /// True if the node must not be started any more.
    is_stopping: bool,
    /// True while the node has no power. It is started when the power returns.
    is_powered_off: bool,
    process: Option<ProcessHandle>,
}

impl NodeSupervisor {
    /// Starts all nodes.
    pub fn start(nodes: Vec<NodeCommand>) -> anyhow::Result<NodeSupervisor> {
        let mut supervisor = NodeSupervisor(Vec::new());
        for node in nodes {
            let slot = Arc::new(NodeSlot { state: Mutex::default(), changed: Condvar::new() });
            let thread_slot = slot.clone();
            // The thread stays, because a node ends with the thread that started it.
            let thread = thread::Builder::new().name(format!("node{}", node.node));
            let thread = thread.spawn(move || supervise(&node, &thread_slot));
            supervisor.0.push((slot, Some(thread?)));
        }
        Ok(supervisor)
    }

    /// The current process of a node.
    pub fn process(&self, node: u64) -> anyhow::Result<ProcessHandle> {
        let state = self.slot(node)?.state.lock();
        let process = state.process.as_ref().ok_or_else(|| anyhow!("node {node} does not run"))?;
        ProcessHandle::open(process.pid)
            .map_err(|error| anyhow!("process {}: {error}", process.pid))
    }

    /// Turns a node's power on or off. While it is off, a node that ends is not started again.
    pub fn set_power(&self, node: u64, power: NodePower) -> anyhow::Result<()> {
        let slot = self.slot(node)?;
        slot.state.lock().is_powered_off = power == NodePower::Off;
        slot.changed.notify_all();
        Ok(())
    }

    fn slot(&self, node: u64) -> anyhow::Result<&NodeSlot> {
        let slot = usize::try_from(node).ok().and_then(|node| self.0.get(node.checked_sub(1)?));
        slot.map(|(slot, _)| &**slot).ok_or_else(|| anyhow!("there is no node {node}"))
    }

    /// Ends all nodes in order.
    pub fn stop(mut self) -> anyhow::Result<()> {
        self.signal_all(Signal::TERM)?;
        let mut timed_out = false;
        for (slot, _) in &self.0 {
            let mut state = slot.state.lock();
            while state.process.is_some() && !timed_out {
                timed_out = slot.changed.wait_for(&mut state, STOP_TIMEOUT).timed_out();
            }
        }
        match timed_out {
            true => Err(anyhow!("a node does not end")),
            false => Ok(()),
        }
    }

    fn signal_all(&mut self, signal: Signal) -> std::io::Result<()> {
        let mut result = Ok(());
        for (slot, _) in &self.0 {
            let mut state = slot.state.lock();
            state.is_stopping = true;
            if let Some(process) = &state.process {
                result = result.and(process.send_signal(signal));
            }
            drop(state);
            slot.changed.notify_all();
        }
        result
    }
}

impl Drop for NodeSupervisor {
    fn drop(&mut self) {
        if let Err(reason) = self.signal_all(Signal::KILL) {
            eprintln!("{reason}");
        }
        for (_, thread) in &mut self.0 {
            if thread.take().is_some_and(|thread| thread.join().is_err()) {
                eprintln!("the thread that supervises a node has panicked");
            }
        }
    }
}

fn supervise(node: &NodeCommand, slot: &NodeSlot) {
    loop {
        match spawn_node(node, slot) {
            Ok(None) => return,
            Ok(Some(mut child)) => {
                if let Err(error) = child.wait() {
                    eprintln!("node {} cannot be waited for: {error}", node.node);
                }
            }
            Err(reason) => eprintln!("node {} is not started: {reason}", node.node),
        }
        let mut state = slot.state.lock();
        state.process = None;
        slot.changed.notify_all();
        if !state.is_stopping {
            slot.changed.wait_for(&mut state, RESPAWN_DELAY);
        }
        while state.is_powered_off && !state.is_stopping {
            slot.changed.wait(&mut state);
        }
    }
}

/// Starts a process of the node. None if the node must not be started any more.
fn spawn_node(node: &NodeCommand, slot: &NodeSlot) -> anyhow::Result<Option<Child>> {
    let mut state = slot.state.lock();
    if state.is_stopping {
        return Ok(None);
    }
    let process_ios = node.storages.iter().map(|storage| storage.mount_for_new_process(node.node));
    let process_ios = process_ios.collect::<anyhow::Result<Vec<_>>>()?;
    let log = OpenOptions::new().append(true).create(true).open(&node.log);
    let log = log.map_err(|error| anyhow!("{}: {error}", node.log.display()))?;
    let errors = log.try_clone()?;
    let (program, arguments) = node.argv.split_first().context("no program")?;
    let child = Command::new(program)
        .args(arguments)
        .arg("--parent")
        .arg(std::process::id().to_string())
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        .process_group(0)
        .spawn()
        .map_err(|error| anyhow!("{program}: {error}"))?;
    for process_io in process_ios {
        process_io.set_pid(child.id());
    }
    // The id stays reserved for the child until it is waited for.
    let process = ProcessHandle::open(child.id())?;
    state.process = Some(process);
    Ok(Some(child))
}
