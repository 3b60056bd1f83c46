//! The cluster of a run of `holdfast chaos`: started for it in a scratch folder, and removed in the end.

use std::fs;
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_cluster::ports::Random as _;
use holdfast_host::config::FenceSettings;
use holdfast_host::random::HostRandom;
use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::child_nodes::ChildNodes;
use super::cluster::Cluster;
use super::nodes::Error;
use super::test_cluster::TestCluster;
use super::test_share::{Place, TestShare};
use super::timeline::{Event, Timeline};
use crate::local_cluster::layout::{Access, ClientPorts, Layout};
use crate::local_cluster::readiness::{self, Settled};
use crate::local_cluster::stop_signals::StopSignals;
use crate::local_cluster::supervisor::{self, Supervisor};
use crate::local_cluster::{FAILED_STARTS_MAX, SHUTDOWN_WAIT, ports};

const SHARE: &str = "demo";
const USER: &str = "demo";
/// Range of the ports on which nodes listen. A random one is taken, because several runs may begin at the same time.
const FIRST_PORT: u16 = 5_000;
const PORTS: u16 = 15_000;
/// Number of ports that are tried.
const TRIES: usize = 100;

/// A cluster that serves nobody but the command.
pub struct ScratchCluster {
    layout: Arc<Layout>,
    cluster: Arc<Cluster>,
    share: TestShare,
    supervisor: Mutex<Option<Supervisor>>,
    events: Mutex<Option<mpsc::UnboundedReceiver<supervisor::Event>>>,
    stop: watch::Sender<bool>,
    timeline: Arc<Timeline>,
}

impl ScratchCluster {
    /// Starts the nodes in a scratch folder. [`TestCluster::end`] must be called in any case.
    pub async fn start(nodes: u8, timeline: &Arc<Timeline>) -> Result<ScratchCluster, Error> {
        let layout = Arc::new(open_layout(nodes).await?);
        let (stop, stopped) = watch::channel(false);
        let (events_tx, events) = mpsc::unbounded_channel();
        let supervisor = Supervisor::start(&layout, true, &events_tx, &stopped);
        let access = Settled {
            share: SHARE.to_owned(),
            user: USER.to_owned(),
            password: Some(readiness::make_up_password(&HostRandom)),
        };
        let nodes = ChildNodes::new(Arc::clone(&layout), Arc::clone(&supervisor.processes));
        let cluster = Arc::new(Cluster::whole(Arc::new(nodes), access));
        let root = layout.volume();
        let folder = String::new();
        let place = Place { volume: 1, like: root.clone(), root, folder };
        Ok(ScratchCluster {
            layout,
            share: TestShare::new(Arc::clone(&cluster), place, false),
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

    fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    fn share(&self) -> &TestShare {
        &self.share
    }

    async fn ready(&self) -> Result<(), Error> {
        let Some(mut events) = self.events.lock().take() else { return Ok(()) };
        let layout = &self.layout;
        let access = &self.cluster.access;
        let wanted = Access {
            share: access.share.clone(),
            user: Some(access.user.clone()),
            password: access.password.clone(),
        };
        let ready = async {
            readiness::set_up(layout, &wanted).await?;
            readiness::every_node_serves(layout, access).await;
            Ok::<(), Error>(())
        };
        let failing = async {
            let mut failed = 0;
            while failed < FAILED_STARTS_MAX {
                match events.recv().await {
                    Some(event) => failed += u32::from(event.is_refusal()),
                    None => return,
                }
            }
        };
        tokio::select! {
            ready = ready => ready?,
            () = failing => return Err(failed_start(layout).into()),
        }
        tokio::spawn(note_ends(events, Arc::clone(&self.timeline)));
        Ok(())
    }

    /// Ends all nodes. The scratch folder is removed when the cluster is dropped.
    async fn end(&self, _stop_signals: &mut StopSignals) -> Result<(), Error> {
        let supervisor = self.supervisor.lock().take();
        self.cluster.nodes.thaw();
        if let Some(supervisor) = supervisor {
            // Sending fails if every node has ended already.
            let _ = self.stop.send(true);
            supervisor.ended(SHUTDOWN_WAIT).await;
        }
        Ok(())
    }
}

async fn open_layout(nodes: u8) -> Result<Layout, Error> {
    let mut last = None;
    for _ in 0..TRIES {
        let port = FIRST_PORT + (HostRandom.next_u64() % u64::from(PORTS)) as u16;
        if ports::must_be_free(nodes, port).is_err() {
            continue;
        }
        let client_ports = ClientPorts { smb: port, witness: None, endpoint_mapper: false };
        // Another cluster may take the port at the same time.
        match Layout::open(None, Some(nodes), client_ports, false, FenceSettings::default()).await {
            Ok(layout) => return Ok(layout),
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| "no port is free for the nodes".into()))
}

fn failed_start(layout: &Layout) -> String {
    let log = fs::read_to_string(layout.log(NodeId(1))).unwrap_or_default();
    let last = log.lines().last().unwrap_or("its log is empty").to_owned();
    format!("the nodes do not start; the log of node 1 ends with: {last}")
}

async fn note_ends(
    mut events: mpsc::UnboundedReceiver<supervisor::Event>,
    timeline: Arc<Timeline>,
) {
    while let Some(event) = events.recv().await {
        if let supervisor::Event::Ended { node, .. } = event {
            timeline.note(Event::NodeEnded { node });
        }
    }
}
