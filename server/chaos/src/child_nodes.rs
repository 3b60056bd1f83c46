//! Nodes that are children of this process. Faults reach them by signals, and reach no other process.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_admin::{AdminClient, pb};
use holdfast_host::fence::{Process, Signal};
use holdfast_host::folder::NodeFolder;
use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::fault::Fault;
use super::nodes::{Error, Nodes};
use super::timeline::Event;
use crate::local_cluster::layout::Layout;
use crate::local_cluster::readiness::{self, Settled};
use crate::local_cluster::supervisor::Processes;

/// Time limit for a node to end after a signal.
const END_LIMIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The nodes that a supervisor of this process keeps running.
pub struct ChildNodes {
    layout: Arc<Layout>,
    processes: Processes,
    frozen: Mutex<Vec<Arc<Process>>>,
}

impl ChildNodes {
    pub fn new(layout: Arc<Layout>, processes: Processes) -> ChildNodes {
        ChildNodes { layout, processes, frozen: Mutex::default() }
    }

    /// Stops a process. It goes on after this time, unless the other nodes have fenced it.
    fn freeze(&self, process: Arc<Process>, lasts: Duration) {
        self.frozen.lock().push(Arc::clone(&process));
        let _ = process.send(Signal::STOP);
        tokio::spawn(async move {
            sleep(lasts).await;
            let _ = process.send(Signal::CONT);
        });
    }
}

#[async_trait]
impl Nodes for ChildNodes {
    fn addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        self.layout.nodes().map(|node| (node, self.layout.address(node))).collect()
    }

    fn folders(&self) -> BTreeMap<NodeId, NodeFolder> {
        self.layout.folders()
    }

    async fn strike(&self, node: NodeId, fault: Fault, lasts: Duration) {
        let Some(process) = self.processes.lock().get(&node).cloned() else { return };
        // A signal that comes too late finds the process ended, which is as good.
        let _ = match fault {
            Fault::Freeze => return self.freeze(process, lasts),
            Fault::Crash => process.kill(),
            _ => process.send(Signal::TERM),
        };
        let _ = timeout(END_LIMIT, process.exited()).await;
    }

    fn thaw(&self) {
        for process in std::mem::take(&mut *self.frozen.lock()) {
            // A process that has ended cannot be frozen.
            let _ = process.send(Signal::CONT);
        }
    }

    async fn all_serve(&self, access: &Settled) -> Result<(), Error> {
        readiness::every_node_serves(&self.layout, access).await;
        Ok(())
    }

    async fn all_applied(&self, index: u64) {
        for folder in self.layout.folders().values() {
            loop {
                let status = match AdminClient::connect(folder).await {
                    Ok(mut client) => client.status().await.ok(),
                    Err(_) => None,
                };
                if status.is_some_and(|status| status.applied >= index) {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn fencings(&self) -> Vec<(Duration, Event)> {
        let mut events = Vec::new();
        for (by, folder) in self.layout.folders() {
            let Ok(mut client) = AdminClient::connect(&folder).await else { continue };
            let Ok(status) = client.status().await else { continue };
            events.extend(status.fencings.iter().flat_map(|fencing| fencing_events(by, fencing)));
        }
        events
    }
}

/// The steps of a fencing that node `by` has carried out, each with its time of the wall clock.
pub fn fencing_events(by: NodeId, fencing: &pb::Fencing) -> [(Duration, Event); 2] {
    let node = NodeId(fencing.node);
    let proven = match &fencing.command {
        Some(run) => run.ended_micros,
        None => fencing.lock_dropped_micros,
    };
    [
        (Duration::from_micros(fencing.asked_micros), Event::Missed { node, by }),
        (Duration::from_micros(proven), Event::Fenced { node, by }),
    ]
}
