//! A cluster that another program has started, and that may serve others. A run has a share, a user
//! and a directory of its own there, and touches nothing else.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use async_trait::async_trait;
use holdfast_admin::pb::fault_target::Answer;
use holdfast_admin::pb::node::Standing;
use holdfast_admin::{AdminClient, pb};
use holdfast_cluster::ports::RandomSource as _;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::random::HostRandom;
use holdfast_proto::types::NodeId;
use tokio::time::{sleep, timeout};

use super::fault::Fault;
use super::remote_nodes::{RemoteNodes, client_address};
use super::test_cluster::{ImpossibleFault, TestCluster};
use super::test_share::{ShareLocation, TestShare};
use super::timeline::RoundTimeline;
use crate::fault_injector::FaultInjector;
use crate::local_cluster::readiness::{self, ShareLogin};
use crate::local_cluster::stop_signals::StopSignals;
use crate::node_control::NodeControl;
use crate::scheduled_fault::FaultTarget;

#[cfg(test)]
mod tests;

/// Timeout for the cleanup, including the recovery from the last fault.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How a node is made to allow faults.
const ALLOW_FAULTS_HINT: &str = "If this cluster is for tests, add these lines to the configuration file of each such node, and restart it:\n  \
    [testing]\n  allow_faults = true\n";

/// The command that uses a running cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ClusterUse {
    /// Injects faults, which every node must allow.
    Chaos,
    /// Only fences a node, which every administrator may do. Works in the root of `moving_volume`, if there is one.
    Drill { moving_volume: Option<u64> },
}

impl ClusterUse {
    fn command(self) -> &'static str {
        match self {
            ClusterUse::Chaos => "chaos",
            ClusterUse::Drill { .. } => "drill",
        }
    }
}

/// A running cluster, and what a run has made there.
pub struct RunningCluster {
    nodes: Arc<RemoteNodes>,
    cluster: Arc<FaultInjector>,
    share: TestShare,
    /// Directory with everything that the command has stored.
    directory: PathBuf,
    format_title: String,
}

impl RunningCluster {
    /// Finds the cluster of a node. Creates and changes nothing.
    ///
    /// # Errors
    /// A node does not allow faults, or does not answer.
    pub async fn find(
        data_directory: DataDirectory,
        timeline: &Arc<RoundTimeline>,
        purpose: ClusterUse,
    ) -> anyhow::Result<RunningCluster> {
        let mut client = AdminClient::connect(&data_directory).await?;
        let status = client.status().await?;
        let targets = client.fault_targets().await?;
        if purpose == ClusterUse::Chaos {
            ensure_faults_allowed(&status, &targets.nodes)?;
        }
        let mut addresses = serving_nodes(&status);
        // A node may have joined or exited between the two replies.
        addresses.retain(|data_directory, _| {
            targets.nodes.iter().any(|target| target.node == data_directory.0)
        });
        if addresses.is_empty() {
            bail!("no node of the cluster serves clients");
        }
        let volume = choose_volume(&status, &targets.volumes, purpose)?;
        let root = PathBuf::from(&volume.path);
        let name = unused_name(&mut client, &root, purpose).await?;
        let directory = format!("holdfast-{name}");
        let uses_root = matches!(purpose, ClusterUse::Drill { moving_volume: Some(_) });
        let title = format_title(&status, &addresses, &name, &root.join(&directory));
        let login = ShareLogin {
            share: name.clone(),
            user: name,
            password: Some(readiness::generate_password(&HostRandom)),
        };
        let nodes = RemoteNodes::new(data_directory.clone(), addresses, Arc::clone(timeline));
        let nodes = Arc::new(nodes);
        let cluster =
            Arc::new(FaultInjector::shared(Arc::clone(&nodes) as Arc<dyn NodeControl>, login));
        let timed = status.timed_volumes.contains(&volume.volume);
        let location = ShareLocation {
            volume: volume.volume,
            root: root.clone(),
            directory: if uses_root { String::new() } else { directory.clone() },
            owner_template: data_directory.path().to_owned(),
        };
        let share = TestShare::new(Arc::clone(&cluster), location, timed, purpose.command());
        Ok(RunningCluster {
            nodes,
            cluster,
            share,
            directory: root.join(directory),
            format_title: title,
        })
    }

    /// Refuses nodes to which this host cannot connect: `only` that one, or any.
    pub async fn ensure_reachable(&self, only: Option<NodeId>) -> anyhow::Result<()> {
        self.nodes.ensure_reachable(only).await
    }

    /// Removes everything, and waits until the nodes serve as before.
    async fn restore(&self) -> anyhow::Result<()> {
        self.cluster.undo_faults().await;
        self.remove_test_resources().await?;
        self.cluster.heal().await
    }

    /// Like [`TestCluster::clean_up`], but does not wait until every node serves again.
    pub async fn clean_up_without_healing(
        &self,
        stop_signals: &mut StopSignals,
    ) -> anyhow::Result<()> {
        self.run_cleanup(self.remove_test_resources(), stop_signals).await
    }

    /// Runs `cleanup` until a timeout or a stop signal. Its error says how to complete it by hand.
    async fn run_cleanup(
        &self,
        cleanup: impl Future<Output = anyhow::Result<()>>,
        stop_signals: &mut StopSignals,
    ) -> anyhow::Result<()> {
        let removed = tokio::select! {
            biased;
            () = stop_signals.received() => Err(anyhow!("not everything could be removed in time")),
            removed = timeout(CLEANUP_TIMEOUT, cleanup) => {
                removed.unwrap_or_else(|_| Err(anyhow!("the cluster does not answer in time")))
            }
        };
        removed.map_err(|reason| anyhow!("{reason}; {}", self.manual_cleanup_steps()))
    }

    /// Removes share, directory and user.
    async fn remove_test_resources(&self) -> anyhow::Result<()> {
        self.share.remove().await?;
        let user = &self.cluster.login.user;
        loop {
            let mut client = self.cluster.admin().await;
            match client.users().await {
                Ok(users) if users.iter().all(|known| known.name != *user) => break,
                // A failed removal is retried in the next iteration.
                Ok(_) => drop(client.remove_user(user).await),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
        Ok(())
    }

    /// The commands that complete a failed cleanup.
    fn manual_cleanup_steps(&self) -> String {
        let name = &self.cluster.login.share;
        let mut steps = format!(
            "remove by hand what is left:\n  holdfast share remove {name}\n  holdfast user remove {name}\n  rm -r {}\n",
            self.directory.display()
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
        self.format_title.clone()
    }

    fn injector(&self) -> &Arc<FaultInjector> {
        &self.cluster
    }

    fn share(&self) -> &TestShare {
        &self.share
    }

    fn impossible_fault(&self) -> Option<ImpossibleFault> {
        let is_single = self.cluster.nodes.addresses().len() == 1;
        is_single.then_some((Fault::Drain, "only one node serves clients"))
    }

    fn ensure_target_exists(&self, target: FaultTarget) -> anyhow::Result<()> {
        match target {
            FaultTarget::Node(node) if !self.cluster.nodes.addresses().contains_key(&node) => {
                Err(anyhow!("the plan targets node {}, which does not serve clients now", node.0))
            }
            _ => Ok(()),
        }
    }

    async fn prepare(&self) -> anyhow::Result<()> {
        let ShareLogin { user, password, .. } = &self.cluster.login;
        let password = password.as_deref().unwrap_or_default();
        Ok(self.cluster.admin().await.put_user(pb::Put::Add, user, password, None).await?)
    }

    async fn clean_up(&self, stop_signals: &mut StopSignals) -> anyhow::Result<()> {
        self.run_cleanup(self.restore(), stop_signals).await
    }
}

fn choose_volume<'v>(
    status: &pb::StatusReply,
    volumes: &'v [pb::VolumePath],
    purpose: ClusterUse,
) -> anyhow::Result<&'v pb::VolumePath> {
    let is_unfit = |volume: u64| status.unfit_volumes.iter().any(|it| it.volume == volume);
    let moves = |volume: u64| status.moving_volumes.iter().any(|it| it.volume == volume);
    let is_suitable = |volume: u64| match purpose {
        ClusterUse::Drill { moving_volume: Some(drilled) } => volume == drilled,
        // The test makes and compares its files through this host's mount.
        _ => !is_unfit(volume) && !moves(volume),
    };
    match (volumes.iter().find(|it| is_suitable(it.volume)), purpose) {
        (Some(volume), _) => Ok(volume),
        (None, _) if !volumes.iter().any(|it| moves(it.volume)) => {
            bail!("node {} has no volume to test on: name another node of the cluster", status.node)
        }
        (None, ClusterUse::Chaos) => bail!(
            "faults in a running cluster need a volume that every host mounts. Use --moving-volume instead of --node-dir"
        ),
        (None, ClusterUse::Drill { .. }) => {
            let remedy = match status.moving_volumes.iter().find_map(|it| it.standbys().next()) {
                Some(standby) => format!("Run it on {}", status.describe_host(standby)),
                None => {
                    let problems = status.moving_volumes.iter().map(|it| it.problem.as_str());
                    problems.collect::<Vec<_>>().join(" ")
                }
            };
            bail!("a drill fences the owner of a moving volume, and needs a standby. {remedy}")
        }
    }
}

/// The nodes that serve clients, with their addresses.
fn serving_nodes(status: &pb::StatusReply) -> BTreeMap<NodeId, SocketAddr> {
    let serves = |node: &&pb::Node| node.standing() == Standing::Live && !node.withdrawn;
    let nodes = status.nodes.iter().filter(serves);
    nodes.filter_map(|node| Some((NodeId(node.id), client_address(node)?))).collect()
}

/// Refuses a cluster if one of its nodes does not allow faults. Names each such node, and the
/// setting that it lacks.
fn ensure_faults_allowed(
    status: &pb::StatusReply,
    targets: &[pb::FaultTarget],
) -> anyhow::Result<()> {
    let mut reasons = String::new();
    let mut remedy = "";
    for target in targets {
        let reason = match target.answer() {
            Answer::Allowed => continue,
            Answer::Forbidden => {
                remedy = ALLOW_FAULTS_HINT;
                "its configuration does not allow faults"
            }
            Answer::Silent => "it does not answer",
        };
        let node = status.nodes.iter().find(|node| node.id == target.node);
        let name = node.map(|node| format!(" ({})", node.name)).unwrap_or_default();
        reasons += &format!("  node {}{name}: {reason}\n", target.node);
    }
    if reasons.is_empty() {
        return Ok(());
    }
    Err(anyhow!(
        "every node must allow faults, and nothing was changed:\n{reasons}{remedy}\
         Without --node-dir and --config, `holdfast chaos` starts a cluster of its own"
    ))
}

/// A name that no share, user or directory has.
async fn unused_name(
    client: &mut AdminClient,
    volume: &Path,
    purpose: ClusterUse,
) -> anyhow::Result<String> {
    let shares = client.shares().await?;
    let users = client.users().await?;
    loop {
        let name = format!("{}-{:08x}", purpose.command(), HostRandom.next_u64() as u32);
        let is_taken = shares.iter().any(|share| share.name.eq_ignore_ascii_case(&name))
            || users.iter().any(|user| user.name.eq_ignore_ascii_case(&name))
            || volume.join(format!("holdfast-{name}")).exists();
        if !is_taken {
            return Ok(name);
        }
    }
}

/// Describes the nodes, share, user and directory that the run uses.
fn format_title(
    status: &pb::StatusReply,
    addresses: &BTreeMap<NodeId, SocketAddr>,
    name: &str,
    directory: &Path,
) -> String {
    let numbers = |nodes: Vec<u64>| {
        let numbers: Vec<String> = nodes.iter().map(u64::to_string).collect();
        format!("node{} {}", if numbers.len() == 1 { "" } else { "s" }, numbers.join(", "))
    };
    let targets = numbers(addresses.keys().map(|node| node.0).collect());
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
        "faults will strike {targets} of cluster {}{spared}\n\
         the share and the user {name}, and the directory {}, are removed in the end\n\
         running the command without faults ...",
        status.cluster_name,
        directory.display()
    )
}
