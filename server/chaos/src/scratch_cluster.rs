//! The cluster of a run of `holdfast chaos`: started for it in a scratch directory, and removed in
//! the end.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use async_trait::async_trait;
use holdfast_host::config::FenceSettings;
use holdfast_host::random::HostRandom;
use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::child_nodes::ChildNodes;
use super::fault::Fault;
use super::test_cluster::{ImpossibleFault, TestCluster};
use super::test_share::{ShareLocation, TestShare};
use super::timeline::{RoundTimeline, TimelineEvent};
use crate::fault_injector::FaultInjector;
use crate::local_cluster::layout::{
    ClientPorts, ClusterLayout, ClusterShape, NodeSettings, RequestedLogin,
};
use crate::local_cluster::readiness::{self, ShareLogin};
use crate::local_cluster::stop_signals::StopSignals;
use crate::local_cluster::supervisor::{self, ClusterSupervisor, RestartPolicy};
use crate::local_cluster::{FAILED_STARTS_MAX, SHUTDOWN_TIMEOUT};
use crate::scheduled_fault::FaultTarget;

const SHARE: &str = "demo";
const USER: &str = "demo";

/// A cluster that serves nobody but the command.
pub struct ScratchCluster {
    layout: Arc<ClusterLayout>,
    cluster: Arc<FaultInjector>,
    share: TestShare,
    supervisor: Mutex<Option<ClusterSupervisor>>,
    events: Mutex<Option<mpsc::UnboundedReceiver<supervisor::SupervisorEvent>>>,
    stop: watch::Sender<bool>,
    timeline: Arc<RoundTimeline>,
}

impl ScratchCluster {
    /// Starts the nodes in a scratch directory. [`TestCluster::clean_up`] must be called in any
    /// case.
    pub async fn start(
        shape: ClusterShape,
        drain_grace: Option<Duration>,
        timeline: &Arc<RoundTimeline>,
    ) -> anyhow::Result<ScratchCluster> {
        let ports = ClientPorts { smb: 0, witness: None, endpoint_mapper: false, console: false };
        let settings = NodeSettings { fence: FenceSettings::default(), drain_grace };
        let layout = Arc::new(ClusterLayout::open(None, shape, ports, settings).await?);
        let (stop, stopped) = watch::channel(false);
        let (events_tx, events) = mpsc::unbounded_channel();
        let supervisor =
            ClusterSupervisor::start(&layout, RestartPolicy::Always, &events_tx, &stopped);
        let login = ShareLogin {
            share: SHARE.to_owned(),
            user: USER.to_owned(),
            password: Some(readiness::generate_password(&HostRandom)),
        };
        let nodes = ChildNodes::new(Arc::clone(&layout), Arc::clone(&supervisor.processes));
        let cluster = Arc::new(FaultInjector::dedicated(Arc::new(nodes), login));
        let root = layout.volume();
        let directory = String::new();
        let location = ShareLocation { volume: 1, owner_template: root.clone(), root, directory };
        let timed_fencing = false;
        Ok(ScratchCluster {
            layout,
            share: TestShare::new(Arc::clone(&cluster), location, timed_fencing, "chaos"),
            cluster,
            supervisor: Mutex::new(Some(supervisor)),
            events: Mutex::new(Some(events)),
            stop,
            timeline: Arc::clone(timeline),
        })
    }
}

#[async_trait]
impl TestCluster for ScratchCluster {
    fn title(&self) -> String {
        let nodes = self.layout.nodes().count();
        format!("starting {nodes} nodes, and running the command without faults ...")
    }

    fn injector(&self) -> &Arc<FaultInjector> {
        &self.cluster
    }

    fn share(&self) -> &TestShare {
        &self.share
    }

    fn impossible_fault(&self) -> Option<ImpossibleFault> {
        (self.layout.nodes().count() == 1).then_some((Fault::Drain, "no other node could serve"))
    }

    fn ensure_target_exists(&self, target: FaultTarget) -> anyhow::Result<()> {
        self.cluster.ensure_target_exists(target)
    }

    async fn prepare(&self) -> anyhow::Result<()> {
        let Some(mut events) = self.events.lock().take() else { return Ok(()) };
        let layout = &self.layout;
        let login = &self.cluster.login;
        let requested = RequestedLogin {
            share: login.share.clone(),
            user: Some(login.user.clone()),
            password: login.password.clone(),
        };
        let ready = async {
            readiness::set_up(layout, &requested).await?;
            readiness::wait_until_all_serve(layout, login).await;
            anyhow::Ok(())
        };
        let failing = async {
            let mut failed = 0;
            while failed < FAILED_STARTS_MAX {
                match events.recv().await {
                    Some(event) => failed += u32::from(event.is_start_failure()),
                    None => return,
                }
            }
        };
        tokio::select! {
            ready = ready => ready?,
            () = failing => bail!(start_failure_message(layout)),
        }
        tokio::spawn(record_exits(events, Arc::clone(&self.timeline)));
        Ok(())
    }

    /// Stops all nodes. The scratch directory is removed when the cluster is dropped.
    async fn clean_up(&self, _stop_signals: &mut StopSignals) -> anyhow::Result<()> {
        let supervisor = self.supervisor.lock().take();
        self.cluster.nodes.thaw();
        if let Some(supervisor) = supervisor {
            // Sending fails if every node has exited already.
            let _ = self.stop.send(true);
            supervisor.wait_for_exit(SHUTDOWN_TIMEOUT).await;
        }
        Ok(())
    }
}

fn start_failure_message(layout: &ClusterLayout) -> String {
    let log = fs::read_to_string(layout.log_path(NodeId(1))).unwrap_or_default();
    let last = log.lines().last().unwrap_or("its log is empty").to_owned();
    format!("the nodes do not start; the log of node 1 ends with: {last}")
}

async fn record_exits(
    mut events: mpsc::UnboundedReceiver<supervisor::SupervisorEvent>,
    timeline: Arc<RoundTimeline>,
) {
    while let Some(event) = events.recv().await {
        if let supervisor::SupervisorEvent::Exited { node, .. } = event {
            timeline.record(TimelineEvent::NodeEnded { node });
        }
    }
}
