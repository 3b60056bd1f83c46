//! Optional features of a run: clients with special roles, unusual client behaviour, kinds of storage, and delegation.

use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::planted::PlantedBug;
use serde::{Deserialize, Serialize};

use super::{Plan, SimFencingMode, serde_formats};
use crate::random_stream::RandomStream;

/// Special work of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientRole {
    /// Creates, lists, renames and removes names.
    Names,
    /// Watches a directory.
    Watches,
    /// Shows a directory: lists it again and again.
    Shows,
    /// Tries to reclaim opens of other clients.
    Steals,
    /// Opens files without sharing them, and moves an application between clients.
    Moves,
    /// Changes names at random that other clients change, too.
    Quarrels,
    /// Changes files through one node, and tests at once whether another one knows of that.
    Probes,
    /// Reads one file again and again, from its cache whenever it may.
    Reads,
}

/// The parts that this module adds to a plan.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanOptions {
    /// Work of the clients that follow the ordinary ones.
    pub further: Vec<ClientRole>,
    /// Frames of clients arrive split or joined.
    pub torn_frames: bool,
    /// Some clients leave without closing their connections.
    pub half_open: bool,
    /// Nodes are virtual machines. While they are frozen, their clocks stand still.
    pub guests: bool,
    /// Every second client behaves like Linux. It keeps one lease per file, however often it opens the file,
    /// and processes lease breaks later than responses.
    pub linux: bool,
    /// Clients write some blocks only to their caches, as long as a lease lets no other client see the file.
    pub write_back: bool,
    /// When an operation on a file begins, other clients use the same file.
    pub crowds: bool,
    /// Clients of names give files a second name, and remove the first one while the file is open through the
    /// second.
    pub links: bool,
    /// Clients give the nodes less rest. They leave a node when they have just come back, open a directory anew as soon
    /// as its lease is lost, and take long to write their caches back.
    pub restless: bool,
    /// How many of a hundred attempts to cut a node off from its storage fail.
    pub fences_fail_percent: u32,
    /// Files of the log are a quarter of their usual size, so that there are more of them.
    #[serde(default)]
    pub short_segments: bool,
    /// Clients that wait for a lock cancel that after some milliseconds.
    #[serde(default)]
    pub impatient: bool,
    /// Clients of names do not use a name again that they have removed.
    #[serde(default)]
    pub new_names: bool,
    /// Clients of names rename files that are open by an older name, or that are about to be deleted.
    #[serde(default)]
    pub renames_in_use: bool,
    /// Each host has a cache of the storage, as with CephFS. Only with `fencing = "storage"`.
    #[serde(default)]
    pub host_caches: bool,
    /// If set, a fence ends the mount of its node, and the host mounts the volume again after that time.
    #[serde(default, with = "serde_formats::time_or_none")]
    pub remount_takes: Option<Duration>,
    /// If set, nodes decide alone in directories that no other node uses, and do not ask for a directory again for
    /// that time after another node needed it. Clients open many files without asking for a handle that survives.
    #[serde(default, with = "serde_formats::time_or_none")]
    pub delegation: Option<Duration>,
}

impl PlanOptions {
    /// True if nothing is added. Delegation and the kind of storage change what a run tests, not how hard it is.
    fn is_plain(&self) -> bool {
        let rest = PlanOptions {
            delegation: None,
            host_caches: false,
            remount_takes: None,
            ..self.clone()
        };
        rest == PlanOptions::default()
    }

    fn draw(random: &mut SimRandom, fencing: SimFencingMode) -> PlanOptions {
        let mut further = Vec::new();
        if random.percent(35) {
            further.extend([ClientRole::Names, ClientRole::Names]);
            further.extend(random.percent(60).then_some(ClientRole::Watches));
        }
        if random.percent(20) {
            further.push(ClientRole::Steals);
        }
        if random.percent(20) {
            further.extend([ClientRole::Moves, ClientRole::Moves]);
        }
        PlanOptions {
            further,
            torn_frames: random.percent(25),
            half_open: random.percent(25),
            // If the process is not killed, only its clock can tell it that its lease is over. That clock must
            // not stand still.
            guests: random.percent(25) && fencing == SimFencingMode::Kill,
            ..PlanOptions::default()
        }
    }

    /// The parts without which a planted bug cannot show.
    fn required_by(bug: PlantedBug) -> PlanOptions {
        let further = match bug {
            PlantedBug::DeletionByPath
            | PlantedBug::ListingChangesBreakNothing
            | PlantedBug::BegunStepsDie => vec![ClientRole::Names; 3],
            PlantedBug::WatchMovesSilently | PlantedBug::OldAnswersForNew => {
                vec![ClientRole::Names, ClientRole::Names, ClientRole::Watches]
            }
            PlantedBug::AnybodyReclaims => vec![ClientRole::Steals; 2],
            PlantedBug::ApplicationClosedUnasked | PlantedBug::AbsentOpensShareAll => {
                vec![ClientRole::Moves; 3]
            }
            _ => Vec::new(),
        };
        let torn_frames = bug == PlantedBug::FramePerRead;
        PlanOptions { further, torn_frames, ..PlanOptions::default() }
    }
}

impl Plan {
    /// Draws the options, and the size of the cluster. With a planted bug, the plan gets only what the bug needs.
    pub(super) fn draw_options(&mut self, random: &mut SimRandom, planted: Option<PlantedBug>) {
        if let Some(bug) = planted {
            self.extras = PlanOptions::required_by(bug);
            return;
        }
        if self.nodes == 3 && random.percent(12) {
            self.grow_to_five_nodes(random);
        }
        self.extras = PlanOptions::draw(random, self.fencing);
        if self.stream(RandomStream::NameConflicts).percent(35) {
            self.extras.further.extend([ClientRole::Quarrels; 3]);
        }
        self.extras.linux = self.stream(RandomStream::LinuxClients).percent(10);
        self.extras.write_back = self.stream(RandomStream::WriteBack).percent(20);
        self.extras.crowds = self.stream(RandomStream::HotFiles).percent(25);
        self.extras.restless = self.stream(RandomStream::AggressiveClients).percent(50);
        if self.extras.write_back && self.extras.restless {
            // Only the sole user of a file may buffer writes, until another client opens it.
            let workload = &mut self.workload;
            workload.files += 3;
            workload.close += 10;
            workload.lease_percent = workload.lease_percent.max(90);
            workload.write_lease_percent = workload.write_lease_percent.max(80);
        }
        let fences_fail = self.stream(RandomStream::FenceFailures).percent(30);
        if fences_fail && self.fencing == SimFencingMode::Storage {
            self.extras.fences_fail_percent = 50;
        }
    }

    /// Draws the options of clients that change names. Call it after the updates are drawn.
    pub(super) fn draw_name_options(&mut self) {
        // Before version 4, files have only one name. Before version 7, a client must know the last name of a file to
        // reclaim an open.
        let is_possible = self.extras.further.contains(&ClientRole::Names) && !self.has_updates();
        self.extras.links = is_possible && self.stream(RandomStream::HardLinks).percent(60);
        self.extras.renames_in_use =
            is_possible && self.stream(RandomStream::RenamesInUse).percent(40);
    }

    /// Enables delegation in most runs.
    pub(super) fn draw_delegation(&mut self) {
        let mut random = self.stream(RandomStream::Delegation);
        if random.percent(60) {
            let backoff_millis = [10, 100, 2_000][random.below(3) as usize];
            self.extras.delegation = Some(Duration::from_millis(backoff_millis));
        }
    }

    /// Adds a client that probes two nodes to some of the runs that have other options.
    pub(super) fn draw_prober(&mut self) {
        if !self.extras.is_plain() && self.stream(RandomStream::Prober).percent(30) {
            self.extras.further.push(ClientRole::Probes);
        }
    }

    /// Extends the cluster to five nodes. The faults stay as many as for three.
    fn grow_to_five_nodes(&mut self, random: &mut SimRandom) {
        self.nodes = 5;
        self.skew.extend((0..2).map(|_| random.below(8_000) as i64 - 4_000));
        for (_, fault) in &mut self.faults {
            let shift = random.below(self.nodes);
            fault.remap_nodes(|node| 1 + (node - 1 + shift) % 5);
        }
    }

    /// Number of clients. Those with special work come last.
    pub fn total_clients(&self) -> u8 {
        self.clients + self.extras.further.len() as u8
    }

    /// True if the client behaves like Linux.
    pub fn is_linux(&self, client: u8) -> bool {
        self.extras.linux && client < self.clients && client.is_multiple_of(2)
    }

    /// Special work of a client; none for an ordinary one.
    pub fn role_of(&self, client: u8) -> Option<ClientRole> {
        let further = client.checked_sub(self.clients)?;
        self.extras.further.get(usize::from(further)).copied()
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
        let plain = count(&|plan| plan.extras.is_plain());
        assert!(plain > 3, "{plain}");
        for role in [
            ClientRole::Names,
            ClientRole::Watches,
            ClientRole::Steals,
            ClientRole::Moves,
            ClientRole::Quarrels,
        ] {
            assert!(count(&|plan| plan.extras.further.contains(&role)) > 40, "{role:?}");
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
            assert_eq!(plan.skew.len(), plan.nodes as usize);
        }
    }

    #[test]
    fn plans_for_older_planted_bugs_have_no_extras() {
        let plan = Plan::from_seed(20, Some(PlantedBug::ReclaimBeforeFence));
        assert_eq!(plan.extras, PlanOptions::default());
        assert!(plan.nodes <= 3);
    }
}
