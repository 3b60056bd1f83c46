//! The protocol of claims between the real delegated machines.
//!
//! Unlike in the other cases of this crate, messages take time, replicas lag, and outcomes get lost. Clients only open and
//! close a few files of one directory.

mod promises;
mod requests;

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use fastrand::Rng;
use holdfast_cluster::command::{
    ClusterCommand, ClusterTimers, Command, FileLocation, NodeIncarnation, ShareSettings,
};
use holdfast_cluster::delegated_machine::DelegatedMachine;
use holdfast_cluster::delegated_machine::{DelegationPolicy, TreePolicy};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{ClusterState, CommandEntry, NodeStatus};
use holdfast_cluster::version;
use holdfast_proto::types::{AccessMask, CreateOptions, FileKey, NodeId, SessionId};

use super::scheduler::Scheduler;
use crate::cluster::TranscriptLine;
use crate::commands::{NODES, VOLUMES};
use crate::log::{ReplicatedLog, before_join};
use crate::random::RandomChoice;
use crate::tree::{self, NameTree};
use crate::{ContractViolation, case_result, samples};
use requests::NodeTask;

const STEPS: usize = 1_500;
/// No step takes time, so there must be no backoff.
const NOW: Duration = Duration::ZERO;
const POLICY: DelegationPolicy =
    DelegationPolicy { backoff: Duration::ZERO, trees: TreePolicy::Never };

struct ClaimWorld {
    /// A task that has no owner is a message in the network.
    scheduler: Scheduler<Option<NodeIncarnation>>,
    cluster: RefCell<LaggingCluster>,
}

struct LaggingCluster {
    log: ReplicatedLog,
    /// The state after each entry, from the first one on.
    history: Vec<Arc<ClusterState>>,
    nodes: BTreeMap<NodeId, LaggingNode>,
    files: Vec<(FileKey, FileLocation)>,
    transcript: Vec<TranscriptLine>,
    random: Rng,
    /// How many submits end without an outcome.
    unknown_percent: u8,
    has_many_returns: bool,
}

struct LaggingNode {
    incarnation: NodeIncarnation,
    session: SessionId,
    machine: DelegatedMachine,
    applied_index: u64,
    /// The replica applies nothing for this many steps.
    stalled_steps: u32,
}

/// Runs one case, and returns the number of commands that were judged.
///
/// # Errors
/// A promise is broken.
pub fn check_claims(seed: u64) -> Result<usize, ContractViolation> {
    let world = Rc::new(ClaimWorld {
        scheduler: Scheduler::new(Rng::with_seed(!seed)),
        cluster: LaggingCluster::new(Rng::with_seed(seed)).into(),
    });
    let result = world.play();
    // The tasks refer to the world.
    world.scheduler.retain(|_| false);
    case_result(result, &world.cluster().transcript)
}

impl ClaimWorld {
    fn cluster(&self) -> RefMut<'_, LaggingCluster> {
        self.cluster.borrow_mut()
    }

    fn play(self: &Rc<Self>) -> Result<()> {
        self.cluster().set_up()?;
        let tasks_max = self.cluster().random.usize(2..9);
        for _ in 0..STEPS {
            if self.scheduler.task_count() < tasks_max {
                self.start_any_task()?;
            }
            self.scheduler.step()?;
            promises::check_single_place(&self.cluster())?;
            self.cluster().replicate();
        }
        Ok(())
    }

    fn start_any_task(self: &Rc<Self>) -> Result<()> {
        let mut cluster = self.cluster();
        let id = cluster.random.pick(&NODES);
        let incarnation = cluster.nodes[&id].incarnation;
        let task = NodeTask { world: Rc::clone(self), incarnation };
        let owner = Some(incarnation);
        match cluster.random.u8(..200) {
            0 => {
                self.scheduler.retain(|other| *other != owner);
                cluster.join(id)?;
            }
            1..3 => {
                let fencer = NODES[id.0 as usize % NODES.len()];
                let leader = cluster.nodes[&fencer].incarnation;
                cluster.submit(
                    leader,
                    Command::Cluster(ClusterCommand::SuspectNode { incarnation, fencer }),
                );
            }
            3..15 if cluster.log.state.node(id).is_some_and(|it| it.status != NodeStatus::Live) => {
                cluster.submit(
                    incarnation,
                    Command::Cluster(ClusterCommand::ClearSuspicion { incarnation }),
                );
            }
            15..21 => self.scheduler.spawn(owner, task.return_directory()),
            21..60 if cluster.has_many_returns => {
                self.scheduler.spawn(owner, task.return_directory())
            }
            _ if !cluster.log.state.is_delegated_to(cluster.directory(), incarnation) => {
                self.scheduler.spawn(owner, task.request_shared_delegation())
            }
            _ => self.scheduler.spawn(owner, task.use_any_file()),
        }
        Ok(())
    }
}

impl LaggingCluster {
    fn new(mut random: Rng) -> LaggingCluster {
        let mut tree = NameTree::default();
        let (root, root_location) = tree::root(VOLUMES[0]);
        let directory = tree.new_file(VOLUMES[0], true);
        let location = tree::child(root, &root_location, "D");
        let files = (0..random.u8(1..6)).map(|name| {
            (tree.new_file(VOLUMES[0], false), tree::child(directory, &location, &name.to_string()))
        });
        LaggingCluster {
            log: ReplicatedLog::default(),
            history: Vec::new(),
            nodes: BTreeMap::new(),
            files: files.collect(),
            transcript: Vec::new(),
            unknown_percent: random.pick(&[0, 0, 10]),
            has_many_returns: random.percent(30),
            random,
        }
    }

    fn set_up(&mut self) -> Result<()> {
        let founder = before_join(NODES[0]);
        self.submit(founder, samples::bootstrap("x".to_owned(), ClusterTimers::default()));
        let share =
            ShareSettings { continuously_available: false, ..samples::share(1, VOLUMES[0]) };
        let user = samples::user(samples::USER);
        self.submit(
            founder,
            Command::Cluster(ClusterCommand::PutUser { settings: user, replace: false }),
        );
        self.submit(
            founder,
            Command::Cluster(ClusterCommand::PutShare { settings: share, replace: false }),
        );
        NODES.into_iter().try_for_each(|id| self.join(id))?;
        let node = self.log.incarnation_of(NODES[0]);
        let outcome = self.submit(
            node,
            Command::Cluster(ClusterCommand::ActivateVersion { version: version::NEWEST }),
        );
        ensure!(outcome == Outcome::Done, "the newest version is not activated");
        Ok(())
    }

    /// Starts a new incarnation with one session.
    fn join(&mut self, id: NodeId) -> Result<()> {
        let outcome = self.submit(before_join(id), samples::join(id, version::NEWEST));
        ensure!(matches!(outcome, Outcome::Joined { .. }), "{id} cannot join");
        let incarnation = self.log.incarnation_of(id);
        let prefix = self.log.state.node(id).map_or(0, |record| record.session_prefix);
        let session = SessionId::new(prefix, 1);
        self.submit(incarnation, samples::log_on(incarnation, session, samples::guid(1)));
        let applied_index = self.log.index;
        let machine =
            DelegatedMachine::new(incarnation, POLICY, self.log.state.clone(), applied_index);
        let node = LaggingNode { incarnation, session, machine, applied_index, stalled_steps: 0 };
        self.nodes.insert(id, node);
        Ok(())
    }

    fn directory(&self) -> FileKey {
        self.files[0].1.parent
    }

    fn submit(&mut self, node: NodeIncarnation, command: Command) -> Outcome {
        let entry = self.log.new_entry(node, command);
        self.commit(entry)
    }

    fn commit(&mut self, entry: CommandEntry) -> Outcome {
        let outcome = self.log.apply(&entry).outcome;
        self.history.push(self.log.state.clone());
        self.transcript.push(TranscriptLine::Entry(entry, outcome.clone()));
        outcome
    }

    /// Lets each replica apply one entry, unless it stalls.
    fn replicate(&mut self) {
        for node in self.nodes.values_mut() {
            if node.stalled_steps > 0 {
                node.stalled_steps -= 1;
            } else if let Some(state) = self.history.get(node.applied_index as usize) {
                node.applied_index += 1;
                node.machine.update_replicated(state.clone(), node.applied_index);
                node.stalled_steps = self.random.vary(0, 10, &[10, 60]);
            }
        }
    }

    /// An open that usually could be decided under a claim.
    fn draw_open(&mut self, id: NodeId) -> Option<Command> {
        let (file, mut location) = self.random.pick(&self.files);
        let share = self.log.state.shares().next()?.id;
        let access = AccessMask::READ_DATA | AccessMask::WRITE_DATA | AccessMask::DELETE;
        let mut terms = samples::terms(self.nodes[&id].session, samples::guid(1), share, access);
        match self.random.u8(..40) {
            // As through a bind mount.
            0 => location.ancestors = [file].into(),
            1 => terms.create_options = CreateOptions::DELETE_ON_CLOSE,
            2..6 => terms.has_hard_links = true,
            _ => {}
        }
        Some(Command::OpenFile { terms, file, location, directory: false })
    }
}
