//! Optional features of a run: clients with special roles, unusual client behaviour, kinds of storage, and delegation.

use std::time::Duration;

use holdfast_cluster::delegated_machine::{DelegationPolicy, TreePolicy};
use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::raft::version_barrier::OLDEST_SERVED;
use holdfast_cluster::version;
use holdfast_overlay::PlantedBug;
use serde::{Deserialize, Serialize};

use super::{Plan, RuleTopic, Shortcut, SimDeviceKind, SimFencingMode, serde_formats};
use crate::random_stream::RandomStream;

/// The trees whose delegation nodes request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DelegatedTrees {
    None,
    /// As real nodes do: new trees, and volumes while no other node has a client.
    Default,
    /// New trees, and volumes even if other nodes have clients. In most runs they have.
    Volumes,
}

/// The special workload of an additional client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ClientRole {
    /// Creates, lists, renames and removes names.
    #[serde(rename = "names")]
    NameChanger,
    /// Watches a directory.
    #[serde(rename = "watches")]
    Watcher,
    /// Polls a directory: lists it repeatedly.
    #[serde(rename = "shows")]
    DirectoryPoller,
    /// Tries to reclaim opens of other clients.
    #[serde(rename = "steals")]
    ForeignReclaimer,
    /// Opens files without sharing them, and moves an application between clients.
    #[serde(rename = "moves")]
    AppInstanceMover,
    /// Changes names at random that other clients change, too.
    #[serde(rename = "quarrels")]
    NameContender,
    /// Changes files through one node, and tests at once whether another one knows of that.
    #[serde(rename = "probes")]
    Prober,
    /// Reads one file repeatedly, from its cache whenever it may.
    #[serde(rename = "reads")]
    Reader,
}

/// The optional features of a plan.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanOptions {
    /// Roles of the additional clients, which are numbered after the ordinary ones.
    #[serde(rename = "further")]
    pub roles: Vec<ClientRole>,
    /// Frames of clients arrive split or joined.
    pub torn_frames: bool,
    /// Some clients leave without closing their connections.
    pub half_open: bool,
    /// Nodes are virtual machines. While they are frozen, their clocks stop.
    #[serde(rename = "guests")]
    pub virtual_machines: bool,
    /// Every second client behaves like Linux. It keeps one lease per file, however often it opens the file,
    /// and processes lease breaks later than responses.
    pub linux: bool,
    /// Clients write some blocks only to their caches, as long as a lease lets no other client see the file.
    pub write_back: bool,
    /// When an operation on a file begins, other clients use the same file.
    #[serde(rename = "crowds")]
    pub hot_files: bool,
    /// Clients that change names give files a second name, and remove the first one while the file is open through
    /// the second.
    pub links: bool,
    /// Clients put more pressure on the nodes. They leave a node when they have just come back, open a directory
    /// anew as soon as its lease is lost, and take long to write their caches back.
    #[serde(rename = "restless")]
    pub aggressive_clients: bool,
    /// Percentage of attempts to fence a node on its storage that fail.
    pub fences_fail_percent: u32,
    /// Log segments are a quarter of their usual size, so that there are more of them.
    #[serde(default)]
    pub short_segments: bool,
    /// Clients that wait for a lock cancel that after some milliseconds.
    #[serde(rename = "impatient", default)]
    pub cancels_lock_waits: bool,
    /// Clients that change names do not use a name again that they have removed.
    #[serde(default)]
    pub new_names: bool,
    /// Clients that change names rename files that are open by an older name, or that are about to be deleted.
    #[serde(default)]
    pub renames_in_use: bool,
    /// Each host has a cache of the storage, as with CephFS. Only with `fencing = "storage"`.
    #[serde(default)]
    pub host_caches: bool,
    /// If set, a fence ends the mount of its node, and the host mounts the volume again after that time.
    #[serde(rename = "remount_takes", default, with = "serde_formats::time_or_none")]
    pub remount_delay: Option<Duration>,
    /// If set, nodes get delegations of directories that no other node uses. After a recall, a node waits this long
    /// before it requests the delegation again. Clients open many files without requesting a durable handle.
    #[serde(default, with = "serde_formats::time_or_none")]
    pub delegation: Option<Duration>,
    /// If set, nodes with delegation request these trees, whatever the seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trees: Option<DelegatedTrees>,
    /// In a run with histories, the shares have a recycle bin.
    #[serde(default)]
    pub recycle_bin: bool,
    /// In a run with histories, the shares have home directories. Each client is another user, and all use the same paths.
    #[serde(default)]
    pub home_directories: bool,
    /// In a run with histories, the continuously available share is a scale-out share.
    #[serde(default)]
    pub scale_out: bool,
    /// In a run with histories, the other share has its root in a directory of the continuously available one.
    #[serde(default)]
    pub nested_share: bool,
    /// The nodes take scheduled snapshots and shadow copies of the first volume.
    #[serde(default)]
    pub backups: bool,
    /// The cluster is in a domain, and changes its password there again and again.
    #[serde(default)]
    pub machine_password: bool,
    /// The cluster has floating addresses, which an administrator adds, moves and removes.
    #[serde(default)]
    pub floating_addresses: bool,
    /// Clients connect to floating addresses, whose connections move. In a run with histories, an administrator moves them.
    #[serde(default)]
    pub handovers: bool,
    /// A few steps of all nodes take up to a quarter of a second longer, as on a busy host. That is no fault.
    #[serde(default)]
    pub jitter: bool,
    /// If set, the nodes support no newer version of the state machine, as before the end of a rolling update.
    /// A version in which no node serves counts as the oldest one in which they do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine_version: Option<u32>,
    /// If set, a run with rules checks only this topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<RuleTopic>,
    /// If set, a run with pairs plays those whose name begins so, instead of the slice of its seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pair: Option<String>,
    /// If set, a run with histories plays the failure case of this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_case: Option<String>,
    /// If set, a run with shortcuts dwells on this one, whatever its seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortcut: Option<Shortcut>,
    /// The device in a run with moving volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<SimDeviceKind>,
}

impl PlanOptions {
    pub fn newest_version(&self) -> u32 {
        self.machine_version
            .map_or(version::NEWEST, |version| version.clamp(OLDEST_SERVED, version::NEWEST))
    }

    /// True if an administrator adds and removes floating addresses. With handovers, the addresses are only moved.
    pub fn administers_addresses(&self) -> bool {
        self.floating_addresses && !self.handovers
    }

    /// True if no option is set. Delegation and the kind of storage change what a run tests, not how hard it is.
    fn is_plain(&self) -> bool {
        let rest = PlanOptions {
            delegation: None,
            host_caches: false,
            remount_delay: None,
            ..self.clone()
        };
        rest == PlanOptions::default()
    }

    fn draw(random: &mut SimRandom, fencing: SimFencingMode) -> PlanOptions {
        let mut roles = Vec::new();
        if random.percent(35) {
            roles.extend([ClientRole::NameChanger, ClientRole::NameChanger]);
            roles.extend(random.percent(60).then_some(ClientRole::Watcher));
        }
        if random.percent(20) {
            roles.push(ClientRole::ForeignReclaimer);
        }
        if random.percent(20) {
            roles.extend([ClientRole::AppInstanceMover, ClientRole::AppInstanceMover]);
        }
        PlanOptions {
            roles,
            torn_frames: random.percent(25),
            half_open: random.percent(25),
            // If the process is not killed, only its clock shows it that its node lease has expired. That clock must
            // not stop.
            virtual_machines: random.percent(25) && fencing == SimFencingMode::Kill,
            ..PlanOptions::default()
        }
    }

    /// The options without which a planted bug cannot show.
    fn required_by(bug: PlantedBug) -> PlanOptions {
        let roles = match bug {
            PlantedBug::DeletionByPath
            | PlantedBug::ListingChangesBreakNothing
            | PlantedBug::BegunStepsDie => vec![ClientRole::NameChanger; 3],
            PlantedBug::WatchMovesSilently => {
                vec![ClientRole::NameChanger, ClientRole::NameChanger, ClientRole::Watcher]
            }
            PlantedBug::AnybodyReclaims => vec![ClientRole::ForeignReclaimer; 2],
            PlantedBug::ApplicationClosedUnasked | PlantedBug::AbsentOpensShareAll => {
                vec![ClientRole::AppInstanceMover; 3]
            }
            _ => Vec::new(),
        };
        let torn_frames = bug == PlantedBug::FramePerRead;
        PlanOptions { roles, torn_frames, ..PlanOptions::default() }
    }
}

impl Plan {
    /// Draws the options, and the size of the cluster. With a planted bug, the plan gets only what the bug needs.
    pub(super) fn draw_options(&mut self, random: &mut SimRandom, planted: Option<PlantedBug>) {
        if let Some(bug) = planted {
            self.options = PlanOptions::required_by(bug);
            return;
        }
        if self.nodes == 3 && random.percent(12) {
            self.grow_to_five_nodes(random);
        }
        self.options = PlanOptions::draw(random, self.fencing);
        if self.stream(RandomStream::NameConflicts).percent(35) {
            self.options.roles.extend([ClientRole::NameContender; 3]);
        }
        self.options.linux = self.stream(RandomStream::LinuxClients).percent(10);
        self.options.write_back = self.stream(RandomStream::WriteBack).percent(20);
        self.options.hot_files = self.stream(RandomStream::HotFiles).percent(25);
        self.options.aggressive_clients = self.stream(RandomStream::AggressiveClients).percent(50);
        if self.options.write_back && self.options.aggressive_clients {
            // Only the sole user of a file may buffer writes, until another client opens it.
            let workload = &mut self.workload;
            workload.files += 3;
            workload.close += 10;
            workload.lease_percent = workload.lease_percent.max(90);
            workload.write_lease_percent = workload.write_lease_percent.max(80);
        }
        let fences_fail = self.stream(RandomStream::FenceFailures).percent(30);
        if fences_fail && self.fencing == SimFencingMode::Storage {
            self.options.fences_fail_percent = 50;
        }
    }

    /// Draws the options of clients that change names. Call it after the updates are drawn.
    pub(super) fn draw_name_options(&mut self) {
        // Runs with updates go without, so that their seeds keep their plans.
        let is_possible =
            self.options.roles.contains(&ClientRole::NameChanger) && !self.has_updates();
        self.options.links = is_possible && self.stream(RandomStream::HardLinks).percent(60);
        self.options.renames_in_use =
            is_possible && self.stream(RandomStream::RenamesInUse).percent(40);
    }

    /// Enables delegation in most runs.
    pub(super) fn draw_delegation(&mut self) {
        let mut random = self.stream(RandomStream::Delegation);
        if random.percent(60) {
            let backoff_millis = [10, 100, 2_000][random.below(3) as usize];
            self.options.delegation = Some(Duration::from_millis(backoff_millis));
        }
    }

    /// How nodes request delegations. None if they hold none.
    pub fn delegation_policy(&self) -> Option<DelegationPolicy> {
        const CHOICES: [DelegatedTrees; 3] =
            [DelegatedTrees::None, DelegatedTrees::Default, DelegatedTrees::Volumes];
        let drawn =
            CHOICES[self.stream(RandomStream::DelegatedTrees).below(CHOICES.len() as u64) as usize];
        let default = match self.shortcut() {
            Some(Shortcut::Trees) => DelegatedTrees::Default,
            // A create under a delegation is not staged.
            Some(Shortcut::StagedCreates) => return None,
            // Trees would take the requests away that the other shortcuts and their planted bugs need.
            Some(_) => DelegatedTrees::None,
            None if self.planted.is_some() => DelegatedTrees::None,
            None => drawn,
        };
        let trees = match self.options.trees.unwrap_or(default) {
            DelegatedTrees::None => TreePolicy::Never,
            DelegatedTrees::Default => TreePolicy::VolumesIfAlone,
            DelegatedTrees::Volumes => TreePolicy::VolumesAlways,
        };
        self.options.delegation.map(|backoff| DelegationPolicy { backoff, trees })
    }

    /// Adds a client that probes two nodes to some of the runs that have other options.
    pub(super) fn draw_prober(&mut self) {
        if !self.options.is_plain() && self.stream(RandomStream::Prober).percent(30) {
            self.options.roles.push(ClientRole::Prober);
        }
    }

    /// Extends the cluster to five nodes. The faults stay as many as for three.
    fn grow_to_five_nodes(&mut self, random: &mut SimRandom) {
        self.nodes = 5;
        self.clock_skew_ppm.extend((0..2).map(|_| random.below(8_000) as i64 - 4_000));
        for (_, fault) in &mut self.faults {
            let shift = random.below(self.nodes);
            fault.remap_nodes(|node| 1 + (node - 1 + shift) % 5);
        }
    }

    /// Number of clients. Clients with a role come last.
    pub fn total_clients(&self) -> u8 {
        self.clients + self.options.roles.len() as u8
    }

    /// True if the client behaves like Linux.
    pub fn is_linux(&self, client: u8) -> bool {
        self.options.linux && client < self.clients && client.is_multiple_of(2)
    }

    /// The role of a client. None for an ordinary client.
    pub fn role_of(&self, client: u8) -> Option<ClientRole> {
        let index = client.checked_sub(self.clients)?;
        self.options.roles.get(usize::from(index)).copied()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::gap::Gap;

    use super::super::Fault;
    use super::*;

    #[test]
    fn most_extras_occur_in_some_plans_and_many_plans_have_none() {
        let plans: Vec<Plan> = (0..400).map(|seed| Plan::from_seed(seed, None)).collect();
        let count = |has: &dyn Fn(&Plan) -> bool| plans.iter().filter(|plan| has(plan)).count();
        assert!((20..=80).contains(&count(&|plan| plan.nodes == 5)));
        let plain = count(&|plan| plan.options.is_plain());
        assert!(plain > 3, "{plain}");
        for role in [
            ClientRole::NameChanger,
            ClientRole::Watcher,
            ClientRole::ForeignReclaimer,
            ClientRole::AppInstanceMover,
            ClientRole::NameContender,
        ] {
            assert!(count(&|plan| plan.options.roles.contains(&role)) > 40, "{role:?}");
        }
        let is_joint_consensus_freeze = |fault: &Fault| match fault {
            Fault::FreezeAtGap(freeze) => freeze.gap == Gap::JointToUniform,
            _ => false,
        };
        let has_joint_consensus_freeze =
            |plan: &Plan| plan.faults.iter().any(|(_, it)| is_joint_consensus_freeze(it));
        assert!(count(&has_joint_consensus_freeze) > 10);
        for plan in &plans {
            let lost = plan.faults.iter().filter(|(_, fault)| fault.loses_log()).count();
            assert!(lost <= usize::from(plan.nodes > 1), "{plan}");
            assert_eq!(plan.clock_skew_ppm.len(), plan.nodes as usize);
        }
    }

    #[test]
    fn plans_for_older_planted_bugs_have_no_extras() {
        let plan = Plan::from_seed(20, Some(PlantedBug::ReclaimBeforeFence));
        assert_eq!(plan.options, PlanOptions::default());
        assert!(plan.nodes <= 3);
    }
}
