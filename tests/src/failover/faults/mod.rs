//! The faults that strike nodes, one file each.

mod freeze;
mod kill_all;
mod kill_follower;
mod kill_leader;
mod kill_two;
mod limits;
mod mounted;
mod partition;
mod partition_clients;
mod partition_leader;
mod partition_node;
mod partition_one_way;
mod path;
mod power_cut;
mod reboot;
mod rolling;
mod silent_loss;
mod stop;
mod stop_cut;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use clap::ValueEnum;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::checkers::Violation;
use super::history::RoundTime;
use super::workload::WorkloadState;
use crate::cluster::{ClusterKind, ProcessHandle, SimulatedBoot, TestCluster};
use crate::random::SeededRandom;

/// Time limits for a process to end after SIGKILL, and for a cluster to serve again.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub enum Fault {
    /// kill -9 of a node that does not lead
    KillFollower,
    /// kill -9 of the node that leads
    KillLeader,
    /// kill -9 of two nodes at once
    KillTwo,
    /// kill -9 of every node at once
    KillAll,
    /// SIGSTOP of the leader or another node for 0.1 to 10 s, then SIGCONT; every second time its
    /// clients lose the path to it as well and ask for their handles while it is frozen
    Stop,
    /// As stop, with operations on their way to the storage meanwhile, and a fence command that cuts
    /// the node off at a recording layer under the share instead of killing it
    StopCut,
    /// The clients of a node lose the path to it while all nodes are well; every second time the node is not notified
    Path,
    /// No packet passes between a node and its clients, and all nodes are well
    PartitionClients,
    /// No packet passes between a node and the other nodes; clients still reach it
    PartitionNode,
    /// Packets between a node and one or all of the others pass in one direction only
    PartitionOneWay,
    /// No packet passes between the leader and anybody
    PartitionLeader,
    /// The plug of a node with a floating address is pulled; its clients know that address alone, and
    /// do not notice by themselves that their connections are gone
    SilentLoss,
    /// SIGTERM of one node after the other, each when all serve again; every second one is drained
    /// before
    Rolling,
    /// The power of all nodes goes and comes back with the wall clock two days ahead and the boot
    /// clock at zero
    Reboot,
    /// The power of a node fails, of all nodes, or of one machine that has everything, and what was
    /// not synced is lost, all of it or some
    PowerCut,
    /// kill -9 of one node after the other while programs write on a mount of the Linux kernel
    Mounted,
    /// kill -9 of a node that holds very many handles
    ManyOpens,
}

/// What a fault acts on: the cluster and its clients. Its random choices come from `random`.
pub struct FaultContext<'a> {
    pub cluster: &'a TestCluster,
    pub workload: &'a Arc<WorkloadState>,
    pub random: &'a mut SeededRandom,
}

/// What a fault did.
#[derive(Debug, Default)]
pub struct FaultReport {
    /// Nodes that failed: their clients must come back.
    pub victims: Vec<u64>,
    /// When the fault began.
    pub started_at: RoundTime,
    /// When the fault was complete. Only a response to a request sent later ends a blackout.
    pub effective_at: RoundTime,
    /// Start of the clients' blackouts: the fault, or the return of the quorum.
    pub blackout_start: RoundTime,
    /// Counts each client's blackout from its first attempt on another node instead. For faults that clients
    /// must notice by themselves.
    pub from_first_attempt: bool,
    /// True if the victims continue to serve for a while. The longest operation is then measured instead of the
    /// first response.
    pub measures_longest_operation: bool,
    /// Clients are back once a request that they sent after this time was answered.
    pub healed_at: RoundTime,
    pub description: String,
    /// Violations that were seen during the fault.
    pub violations: Vec<Violation>,
    /// Incarnations that were cut off from the storage.
    pub fenced_incarnations: u64,
    /// Storage operations that were refused because their incarnation was cut off.
    pub refused_operations: u64,
    /// Unsynced changes that were lost.
    pub lost_changes: u64,
}

impl Fault {
    pub const ALL: [Fault; 17] = [
        Fault::KillFollower,
        Fault::KillLeader,
        Fault::KillTwo,
        Fault::KillAll,
        Fault::Stop,
        Fault::StopCut,
        Fault::Path,
        Fault::PartitionClients,
        Fault::PartitionNode,
        Fault::PartitionOneWay,
        Fault::PartitionLeader,
        Fault::SilentLoss,
        Fault::Rolling,
        Fault::Reboot,
        Fault::PowerCut,
        Fault::Mounted,
        Fault::ManyOpens,
    ];

    /// Faults that run if the command line names none. Those that this machine cannot run are left out.
    pub fn defaults() -> impl Iterator<Item = Fault> {
        Fault::ALL.into_iter().filter(|fault| *fault != Fault::ManyOpens)
    }

    /// Kind of cluster that the fault needs.
    pub fn cluster_kind(self) -> ClusterKind {
        match self {
            Fault::StopCut => ClusterKind::RecordingStorage,
            Fault::PowerCut => ClusterKind::CrashableStorage,
            Fault::PartitionClients
            | Fault::PartitionNode
            | Fault::PartitionOneWay
            | Fault::PartitionLeader => ClusterKind::OwnNetwork,
            Fault::SilentLoss => ClusterKind::FloatingAddresses,
            _ => ClusterKind::Plain,
        }
    }

    /// True if clients must notice by themselves that a node is lost.
    pub fn is_silent(self) -> bool {
        matches!(self, Fault::PartitionClients | Fault::PartitionLeader)
    }

    /// True if no further round can use the cluster, even if nothing was broken.
    pub fn needs_fresh_cluster_afterwards(self) -> bool {
        matches!(self, Fault::ManyOpens | Fault::Reboot)
    }

    /// What this machine lacks to run the fault.
    pub fn missing_prerequisite(self) -> Option<String> {
        let needs_root = self.cluster_kind() != ClusterKind::Plain
            || matches!(self, Fault::Reboot | Fault::Mounted);
        if needs_root && !rustix::process::geteuid().is_root() {
            return Some("it takes root".to_owned());
        }
        let is_installed = |program: &str| {
            let directories =
                ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
            directories.iter().any(|directory| Path::new(directory).join(program).exists())
        };
        let missing = |programs: &[&str]| {
            let missing = programs.iter().find(|program| !is_installed(program))?;
            Some(format!("there is no \"{missing}\""))
        };
        match (self, self.cluster_kind()) {
            (_, ClusterKind::RecordingStorage | ClusterKind::CrashableStorage)
                if !Path::new("/dev/fuse").exists() =>
            {
                Some("there is no /dev/fuse".to_owned())
            }
            (_, ClusterKind::OwnNetwork | ClusterKind::FloatingAddresses) => {
                missing(&["ip", "nsenter"])
            }
            (Fault::Reboot, _) => {
                missing(&["unshare"]).or_else(SimulatedBoot::missing_prerequisite)
            }
            (Fault::Mounted, _) if !Path::new("/dev/net/tun").exists() => {
                Some("there is no /dev/net/tun".to_owned())
            }
            (Fault::Mounted, _) => missing(&["linux.uml", "mount.cifs", "modprobe", "ip"]),
            _ => None,
        }
    }

    /// Name of the fault on the command line and in result files.
    pub fn name(self) -> &'static str {
        match self {
            Fault::KillFollower => "kill-follower",
            Fault::KillLeader => "kill-leader",
            Fault::KillTwo => "kill-two",
            Fault::KillAll => "kill-all",
            Fault::Stop => "stop",
            Fault::Path => "path",
            Fault::Rolling => "rolling",
            Fault::ManyOpens => "many-opens",
            Fault::StopCut => "stop-cut",
            Fault::PartitionClients => "partition-clients",
            Fault::PartitionNode => "partition-node",
            Fault::PartitionOneWay => "partition-one-way",
            Fault::PartitionLeader => "partition-leader",
            Fault::SilentLoss => "silent-loss",
            Fault::Reboot => "reboot",
            Fault::PowerCut => "power-cut",
            Fault::Mounted => "mounted",
        }
    }

    /// A seed from the fault's name, so that its choices do not depend on which other faults exist.
    pub fn seed(self) -> u64 {
        // FNV-1a.
        let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3);
        self.name().bytes().fold(0xCBF2_9CE4_8422_2325, mix)
    }

    pub fn from_name(name: &str) -> Option<Fault> {
        Fault::ALL.into_iter().find(|fault| fault.name() == name)
    }

    /// Runs the fault. Returns when it is over, which may be long after clients have come back.
    pub async fn inject(self, context: &mut FaultContext<'_>) -> anyhow::Result<Vec<FaultReport>> {
        match self {
            Fault::KillFollower | Fault::ManyOpens => kill_follower::inject(context).await,
            Fault::KillLeader => kill_leader::inject(context).await,
            Fault::KillTwo => kill_two::inject(context).await,
            Fault::KillAll => kill_all::inject(context).await,
            Fault::Stop => stop::inject(context).await,
            Fault::Path => path::inject(context).await,
            Fault::Rolling => rolling::inject(context).await,
            Fault::StopCut => stop_cut::inject(context).await,
            Fault::PartitionClients => partition_clients::inject(context).await,
            Fault::PartitionNode => partition_node::inject(context).await,
            Fault::PartitionOneWay => partition_one_way::inject(context).await,
            Fault::PartitionLeader => partition_leader::inject(context).await,
            Fault::SilentLoss => silent_loss::inject(context).await,
            Fault::Reboot => reboot::inject(context).await,
            Fault::PowerCut => power_cut::inject(context).await,
            Fault::Mounted => mounted::inject(context).await,
        }
    }
}

impl FaultContext<'_> {
    fn nodes(&self) -> Vec<u64> {
        self.cluster.nodes().collect()
    }

    async fn leader(&self) -> anyhow::Result<u64> {
        self.cluster.wait_for_leader(RECOVERY_TIMEOUT).await
    }
}

/// Sends SIGKILL to all victims at once. If no quorum is left, waits until one serves again. Blackouts then
/// count from the start of its processes.
async fn kill(context: &FaultContext<'_>, victims: Vec<u64>) -> anyhow::Result<Vec<FaultReport>> {
    let processes = victims.iter().map(|node| context.cluster.process(*node));
    let processes: Vec<ProcessHandle> = processes.collect::<anyhow::Result<_>>()?;
    let started_at = context.workload.history.now();
    for process in &processes {
        process.send_signal(Signal::KILL)?;
    }
    let effective_at = context.workload.history.now();
    for process in &processes {
        process.wait_for_exit(EXIT_TIMEOUT).await?;
    }
    let all = context.nodes().len();
    let quorum = all / 2 + 1;
    let mut blackout_start = started_at;
    if all - victims.len() < quorum {
        wait_for_restarts(context, &processes, quorum).await?;
        blackout_start = context.workload.history.now();
        context.cluster.wait_until_listening(quorum, RECOVERY_TIMEOUT).await?;
    }
    let description = format!("node {} killed", format_nodes(&victims));
    Ok(vec![FaultReport {
        victims,
        started_at,
        effective_at,
        blackout_start,
        description,
        ..FaultReport::default()
    }])
}

/// Waits until `required` nodes have running processes, not counting those in `killed`.
async fn wait_for_restarts(
    context: &FaultContext<'_>,
    killed: &[ProcessHandle],
    required: usize,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        // A pid file may be incomplete or name a dead process. Such a node does not run.
        let running = context.cluster.nodes().filter_map(|node| context.cluster.process(node).ok());
        let is_new = |process: &ProcessHandle| killed.iter().all(|dead| dead.pid != process.pid);
        if running.filter(is_new).count() >= required {
            return Ok(());
        }
        if Instant::now() > deadline {
            bail!("{required} nodes are not started again");
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn format_nodes(nodes: &[u64]) -> String {
    nodes.iter().map(u64::to_string).collect::<Vec<_>>().join("+")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_the_command_line() {
        for fault in Fault::ALL {
            let value = fault.to_possible_value().expect("not hidden");
            assert_eq!(value.get_name(), fault.name());
            assert_eq!(Fault::from_name(fault.name()), Some(fault));
        }
    }
}
