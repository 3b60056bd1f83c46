//! A cluster that another program has started, and that may serve others. A run has a share, a user and a folder of its
//! own there, and touches nothing else.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_admin::pb::fault_target::Answer;
use holdfast_admin::pb::node::Standing;
use holdfast_admin::{AdminClient, pb};
use holdfast_cluster::ports::Random as _;
use holdfast_host::folder::NodeFolder;
use holdfast_host::random::HostRandom;
use holdfast_proto::types::NodeId;
use tokio::time::{sleep, timeout};

use super::cluster::Cluster;
use super::fault::Fault;
use super::nodes::{Error, Nodes};
use super::remote_nodes::{RemoteNodes, client_address};
use super::strike::Target;
use super::test_cluster::{Impossible, TestCluster};
use super::test_share::{Place, TestShare};
use super::timeline::Timeline;
use crate::local_cluster::readiness::{self, Settled};
use crate::local_cluster::stop_signals::StopSignals;

#[cfg(test)]
mod tests;

/// Time limit for removing what a run has made. Nodes that were struck last must be back by then.
const REMOVE_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How a node is made to allow faults.
const SETTING: &str = "If this cluster is for tests, add these lines to the configuration file of each such node, and restart it:\n  \
    [testing]\n  allow_faults = true\n";

/// A running cluster, and what a run has made there.
pub struct RunningCluster {
    nodes: Arc<RemoteNodes>,
    cluster: Arc<Cluster>,
    share: TestShare,
    /// Folder with everything that the command has stored.
    folder: PathBuf,
    title: String,
}

impl RunningCluster {
    /// Finds the cluster of a node. Creates and changes nothing.
    ///
    /// # Errors
    /// A node does not allow faults, or does not answer.
    pub async fn find(node: NodeFolder, timeline: &Arc<Timeline>) -> Result<RunningCluster, Error> {
        let mut client = AdminClient::connect(&node).await?;
        let status = client.status().await?;
        let targets = client.fault_targets().await?;
        must_allow_faults(&status, &targets.nodes)?;
        let mut addresses = serving(&status);
        // A node may have joined or ended between the two answers.
        addresses.retain(|node, _| targets.nodes.iter().any(|target| target.node == node.0));
        if addresses.is_empty() {
            return Err("no node of the cluster serves clients".into());
        }
        let unfit = |volume: u64| status.unfit_volumes.iter().any(|unfit| unfit.volume == volume);
        let volume = targets.volumes.iter().find(|volume| !unfit(volume.volume));
        let volume = volume.ok_or_else(|| {
            format!(
                "node {} has no volume to test on: name another node of the cluster",
                status.node
            )
        })?;
        let root = PathBuf::from(&volume.path);
        let name = free_name(&mut client, &root).await?;
        let folder = format!("holdfast-{name}");
        let title = title(&status, &addresses, &name, &root.join(&folder));
        let access = Settled {
            share: name.clone(),
            user: name,
            password: Some(readiness::make_up_password(&HostRandom)),
        };
        let nodes = RemoteNodes::new(node.clone(), addresses, Arc::clone(timeline));
        let nodes = Arc::new(nodes);
        let cluster = Arc::new(Cluster::shared(Arc::clone(&nodes) as Arc<dyn Nodes>, access));
        let timed = status.timed_volumes.contains(&volume.volume);
        let place = Place {
            volume: volume.volume,
            root: root.clone(),
            folder: folder.clone(),
            like: node.path().to_owned(),
        };
        let share = TestShare::new(Arc::clone(&cluster), place, timed);
        Ok(RunningCluster { nodes, cluster, share, folder: root.join(folder), title })
    }

    /// Refuses nodes to which this host cannot connect.
    pub async fn must_be_reachable(&self) -> Result<(), String> {
        self.nodes.must_be_reachable().await
    }

    /// Removes everything, and waits until the nodes serve as before.
    async fn restore(&self) -> Result<(), Error> {
        self.cluster.undo_faults().await;
        self.remove_made().await?;
        self.cluster.heal().await
    }

    /// Removes share, folder and user.
    async fn remove_made(&self) -> Result<(), Error> {
        self.share.remove().await?;
        let user = &self.cluster.access.user;
        loop {
            let mut client = self.cluster.admin().await;
            match client.users().await {
                Ok(users) if users.iter().all(|known| known.name != *user) => break,
                // Whatever cannot be removed yet is still there the next time.
                Ok(_) => drop(client.remove_user(user).await),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
        Ok(())
    }

    /// How to remove by hand what is left.
    fn remains(&self) -> String {
        let name = &self.cluster.access.share;
        let mut steps = format!(
            "remove by hand what is left:\n  holdfast share remove {name}\n  holdfast user remove {name}\n  rm -r {}\n",
            self.folder.display()
        );
        for node in self.cluster.drained() {
            steps += &format!("  holdfast node resume {}\n", node.0);
        }
        steps.trim_end().to_owned()
    }
}

#[async_trait]
impl TestCluster for RunningCluster {
    fn title(&self) -> String {
        self.title.clone()
    }

    fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    fn share(&self) -> &TestShare {
        &self.share
    }

    fn impossible(&self) -> Option<Impossible> {
        let is_single = self.cluster.nodes.addresses().len() == 1;
        is_single.then_some((Fault::Drain, "only one node serves clients"))
    }

    fn must_have(&self, target: Target) -> Result<(), String> {
        match target {
            Target::Node(node) if !self.cluster.nodes.addresses().contains_key(&node) => {
                Err(format!("the plan strikes node {}, which does not serve clients now", node.0))
            }
            _ => Ok(()),
        }
    }

    async fn ready(&self) -> Result<(), Error> {
        let Settled { user, password, .. } = &self.cluster.access;
        let password = password.as_deref().unwrap_or_default();
        Ok(self.cluster.admin().await.put_user(pb::Put::Add, user, password, None).await?)
    }

    async fn end(&self, stop_signals: &mut StopSignals) -> Result<(), Error> {
        let removed = tokio::select! {
            biased;
            () = stop_signals.received() => Err("not everything could be removed in time".into()),
            removed = timeout(REMOVE_LIMIT, self.restore()) => {
                removed.unwrap_or_else(|_| Err("the cluster does not answer in time".into()))
            }
        };
        removed.map_err(|why| format!("{why}; {}", self.remains()).into())
    }
}

/// The nodes that serve clients, with their addresses.
fn serving(status: &pb::StatusReply) -> BTreeMap<NodeId, SocketAddr> {
    let serves = |node: &&pb::Node| node.standing() == Standing::Live && !node.withdrawn;
    let nodes = status.nodes.iter().filter(serves);
    nodes.filter_map(|node| Some((NodeId(node.id), client_address(node)?))).collect()
}

/// Refuses a cluster if one of its nodes does not allow faults. Names each such node, and the setting that it lacks.
fn must_allow_faults(status: &pb::StatusReply, targets: &[pb::FaultTarget]) -> Result<(), String> {
    let mut reasons = String::new();
    let mut remedy = "";
    for target in targets {
        let why = match target.answer() {
            Answer::Allowed => continue,
            Answer::Forbidden => {
                remedy = SETTING;
                "its configuration does not allow faults"
            }
            Answer::TooOld => "its program is too old for this: update it",
            Answer::Silent => "it does not answer",
        };
        let node = status.nodes.iter().find(|node| node.id == target.node);
        let name = node.map(|node| format!(" ({})", node.name)).unwrap_or_default();
        reasons += &format!("  node {}{name}: {why}\n", target.node);
    }
    if reasons.is_empty() {
        return Ok(());
    }
    Err(format!(
        "every node must allow faults, and nothing was changed:\n{reasons}{remedy}\
         Without --node-dir and --config, `holdfast chaos` starts a cluster of its own"
    ))
}

/// A name that no share, user or folder has.
async fn free_name(client: &mut AdminClient, volume: &Path) -> Result<String, Error> {
    let shares = client.shares().await?;
    let users = client.users().await?;
    loop {
        let name = format!("chaos-{:08x}", HostRandom.next_u64() as u32);
        let is_taken = shares.iter().any(|share| share.name.eq_ignore_ascii_case(&name))
            || users.iter().any(|user| user.name.eq_ignore_ascii_case(&name))
            || volume.join(format!("holdfast-{name}")).exists();
        if !is_taken {
            return Ok(name);
        }
    }
}

/// What the run uses, for people.
fn title(
    status: &pb::StatusReply,
    addresses: &BTreeMap<NodeId, SocketAddr>,
    name: &str,
    folder: &Path,
) -> String {
    let numbers = |nodes: Vec<u64>| {
        let numbers: Vec<String> = nodes.iter().map(u64::to_string).collect();
        format!("node{} {}", if numbers.len() == 1 { "" } else { "s" }, numbers.join(", "))
    };
    let struck = numbers(addresses.keys().map(|node| node.0).collect());
    let others = status
        .nodes
        .iter()
        .filter(|node| !addresses.contains_key(&NodeId(node.id)) && node.role != "removed");
    let others: Vec<u64> = others.map(|node| node.id).collect();
    let spared = match others.is_empty() {
        true => String::new(),
        false => format!("\n{} left alone: no clients are served there", numbers(others)),
    };
    format!(
        "faults will strike {struck} of cluster {}{spared}\n\
         the share and the user {name}, and the folder {}, are removed in the end\n\
         running the command without faults ...",
        status.cluster_name,
        folder.display()
    )
}
