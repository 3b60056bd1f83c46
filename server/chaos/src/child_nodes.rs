//! Nodes that are children of this process. Faults reach them by signals, and reach no other
//! process.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_admin::pb;
use holdfast_host::data_directory::DataDirectory;
use holdfast_proto::types::NodeId;
use holdfast_system::process::{ProcessHandle, Signal};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::fault::Fault;
use super::timeline::TimelineEvent;
use crate::local_cluster::layout::ClusterLayout;
use crate::local_cluster::readiness::{self, ShareLogin};
use crate::local_cluster::supervisor::NodeProcesses;
use crate::node_control::NodeControl;

/// Timeout for a node to exit after a signal.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The nodes that a supervisor of this process keeps running.
pub struct ChildNodes {
    layout: Arc<ClusterLayout>,
    processes: NodeProcesses,
    frozen: Mutex<Vec<Arc<ProcessHandle>>>,
}

impl ChildNodes {
    pub fn new(layout: Arc<ClusterLayout>, processes: NodeProcesses) -> ChildNodes {
        ChildNodes { layout, processes, frozen: Mutex::default() }
    }

    /// Sends SIGSTOP, and SIGCONT after `duration`. The other nodes may fence the process
    /// meanwhile.
    fn freeze(&self, process: Arc<ProcessHandle>, duration: Duration) {
        self.frozen.lock().push(Arc::clone(&process));
        let _ = process.send_signal(Signal::STOP);
        tokio::spawn(async move {
            sleep(duration).await;
            let _ = process.send_signal(Signal::CONT);
        });
    }
}

#[async_trait]
impl NodeControl for ChildNodes {
    fn addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        self.layout.nodes().map(|node| (node, self.layout.address(node))).collect()
    }

    fn data_directories(&self) -> BTreeMap<NodeId, DataDirectory> {
        self.layout.data_directories()
    }

    async fn inject(&self, node: NodeId, fault: Fault, duration: Duration) {
        let Some(process) = self.processes.lock().get(&node).cloned() else { return };
        // An error means that the process has already exited.
        let _ = match fault {
            Fault::Freeze => return self.freeze(process, duration),
            Fault::Crash => process.kill(),
            _ => process.send_signal(Signal::TERM),
        };
        let _ = timeout(EXIT_TIMEOUT, process.exited()).await;
    }

    fn thaw(&self) {
        for process in std::mem::take(&mut *self.frozen.lock()) {
            // An error means that the process has already exited.
            let _ = process.send_signal(Signal::CONT);
        }
    }

    async fn wait_until_all_serve(&self, login: &ShareLogin) -> anyhow::Result<()> {
        readiness::wait_until_all_serve(&self.layout, login).await;
        Ok(())
    }

    async fn wait_until_applied(&self, index: u64) {
        for directory in self.layout.data_directories().values() {
            loop {
                let status = readiness::query_status(directory).await;
                if status.is_some_and(|status| status.applied >= index) {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn fencings(&self) -> Vec<(Duration, TimelineEvent)> {
        let mut events = Vec::new();
        for (by, directory) in self.layout.data_directories() {
            let Some(status) = readiness::query_status(&directory).await else { continue };
            events.extend(status.fencings.iter().flat_map(|fencing| fencing_events(by, fencing)));
        }
        events
    }
}

/// The events of a fencing by node `by`, each with its wall-clock time.
pub fn fencing_events(by: NodeId, fencing: &pb::Fencing) -> [(Duration, TimelineEvent); 2] {
    let node = NodeId(fencing.node);
    let proven_at = match &fencing.command {
        Some(run) => run.ended_micros,
        None => fencing.lock_dropped_micros,
    };
    [
        (Duration::from_micros(fencing.asked_micros), TimelineEvent::FenceStarted { node, by }),
        (Duration::from_micros(proven_at), TimelineEvent::Fenced { node, by }),
    ]
}
