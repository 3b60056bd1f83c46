//! Draws commands. Most of them fit what their node sees; a few have one wrong field.

mod creates;
mod focus;
mod nodes;
mod opens;
mod settings;
mod snapshots;
mod storage_steps;
mod strays;

use std::sync::Arc;

use anyhow::Result;
use fastrand::Rng;
use holdfast_cluster::command::{
    ClusterCommand, ClusterTimers, Command, NodeIncarnation, ShareSettings,
};
use holdfast_cluster::delegated_machine::TreePolicy;
use holdfast_cluster::state::ClusterState;
use holdfast_cluster::version;
use holdfast_proto::types::{NodeId, VolumeId};

use crate::cluster::{Delivery, LogCluster};
use crate::log::before_join;
use crate::random::RandomChoice;
use crate::samples;
use crate::tree::{self, NameTree};
pub use focus::CommandFocus;
use storage_steps::PerformedSteps;

pub const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
pub const VOLUMES: [VolumeId; 2] = [VolumeId(1), VolumeId(2)];

type DrawFn = fn(&mut CommandSource<'_>) -> Option<Command>;

/// The kinds of commands that every case has, with their weights.
const BASIC_KINDS: &[(usize, DrawFn)] = &[
    (30, creates::open),
    (14, storage_steps::end),
    (8, opens::close),
    (5, opens::react_to_break),
    (2, nodes::log_on),
];
/// Each case leaves some of these out and favours others, so that the rest meet more often.
const OPTIONAL_KINDS: &[(usize, DrawFn)] = &[
    (8, opens::close),
    (8, opens::rename),
    (3, opens::set_delete_pending),
    (6, opens::lock),
    (6, opens::other_request),
    (2, opens::withdraw_lease),
    (1, opens::cancel),
    (3, creates::replay),
    (2, creates::reserve_path),
    (2, storage_steps::restore),
    (4, creates::reconnect),
    (3, creates::take_over),
    (2, nodes::end_session),
    (2, nodes::suspect),
    (2, nodes::end_incarnation),
    (2, nodes::report_volumes),
    (4, nodes::change_delegation),
    (6, settings::change_address),
    (3, settings::administer),
    (4, snapshots::change),
    (4, |_| Some(Command::Tick)),
];

/// The preferences of one case.
pub struct CaseProfile {
    /// Nodes have delegated machines. Otherwise they request and return delegations at random, and do not use them.
    has_delegation: bool,
    tree_policy: TreePolicy,
    /// The share of random requests for delegations that concern a tree or several directories.
    tree_percent: u8,
    version: u32,
    timers: ClusterTimers,
    kinds: Vec<DrawFn>,
    first_node_percent: u8,
    second_volume_percent: u8,
    delay_percent: u8,
    defect_percent: u8,
    subdirectory_percent: u8,
    directory_percent: u8,
    stream_percent: u8,
    link_percent: u8,
    share_all_percent: u8,
    caching_percent: u8,
    durable_percent: u8,
    app_instance_percent: u8,
    delete_on_close_percent: u8,
    /// Names of files in each directory.
    names: u8,
    opens_max: usize,
}

impl CaseProfile {
    /// None if nodes have no delegated machines.
    pub fn delegation(&self) -> Option<TreePolicy> {
        self.has_delegation.then_some(self.tree_policy)
    }

    fn draw(random: &mut Rng) -> CaseProfile {
        let has_delegation = random.percent(35);
        let is_old = !has_delegation && random.percent(45);
        let mut kinds = Vec::new();
        for (weight, draw) in BASIC_KINDS {
            kinds.extend([*draw].repeat(weight * random.usize(1..3)));
        }
        for (weight, draw) in OPTIONAL_KINDS {
            kinds.extend([*draw].repeat(weight * random.pick(&[0, 0, 1, 1, 4])));
        }
        CaseProfile {
            has_delegation,
            tree_policy: random.pick(&[
                TreePolicy::Never,
                TreePolicy::NewTrees,
                TreePolicy::VolumesAlways,
            ]),
            tree_percent: random.pick(&[0, 40]),
            version: if is_old {
                random.pick(&version::ALL[..version::ALL.len() - 1])
            } else {
                version::NEWEST
            },
            timers: ClusterTimers {
                break_ack_millis: 1_000,
                break_ack_persistent_millis: random.pick(&[2_000, 60_000]),
                contender_wait_millis: 3_000,
                lost_opens_per_entry: random.u32(..4),
                ..ClusterTimers::default()
            },
            kinds,
            first_node_percent: random.pick(if has_delegation {
                &[0, 90, 100]
            } else {
                &[0, 0, 70]
            }),
            second_volume_percent: random.pick(&[0, 0, 40]),
            delay_percent: random.pick(&[0, 10, 30]),
            defect_percent: if has_delegation { 0 } else { random.pick(&[0, 4]) },
            subdirectory_percent: random.pick(&[0, 50, 85]),
            directory_percent: random.pick(&[0, 10, 35]),
            stream_percent: random.pick(&[0, 0, 40]),
            link_percent: random.pick(&[0, 0, 40]),
            share_all_percent: random.pick(&[60, 90, 98]),
            caching_percent: random.pick(&[5, 50, 95]),
            durable_percent: random.pick(&[5, 40, 90]),
            app_instance_percent: random.pick(&[0, 0, 0, 40]),
            delete_on_close_percent: random.pick(&[0, 0, 25]),
            names: random.pick(&[1, 2, 2, 5]),
            opens_max: random.pick(&[3, 6, 6, 12, 40]),
        }
    }
}

pub struct CommandGenerator {
    pub profile: CaseProfile,
    random: Rng,
    performed_steps: PerformedSteps,
}

/// A node that draws a command.
struct CommandSource<'a> {
    node: NodeIncarnation,
    view: &'a ClusterState,
    tree: &'a mut NameTree,
    profile: &'a CaseProfile,
    random: &'a mut Rng,
    performed_steps: &'a mut PerformedSteps,
}

impl RandomChoice for CommandSource<'_> {
    fn rng(&mut self) -> &mut Rng {
        self.random
    }
}

impl CommandSource<'_> {
    fn has_defect(&mut self) -> bool {
        self.percent(self.profile.defect_percent)
    }

    /// True if the cluster has the version, or if the node is to ignore that it has not.
    fn may_use(&mut self, version: u32) -> bool {
        self.view.version() >= version || self.has_defect()
    }

    fn volume(&mut self) -> VolumeId {
        self.vary(VOLUMES[0], self.profile.second_volume_percent, &VOLUMES[1..])
    }

    /// The latest incarnation of any node, or rarely an earlier or later one.
    fn any_incarnation(&mut self) -> NodeIncarnation {
        let nodes = self.view.nodes().map(|(node, record)| record.node_incarnation(node));
        let mut incarnation = self.any_of(nodes).unwrap_or(self.node);
        let number = incarnation.number.0;
        incarnation.number.0 = self.vary(number, 8, &[number - 1, number + 1]);
        incarnation
    }

    fn own_incarnation(&mut self) -> NodeIncarnation {
        if self.has_defect() { self.any_incarnation() } else { self.node }
    }
}

impl CommandGenerator {
    pub fn new(mut random: Rng) -> CommandGenerator {
        let profile = CaseProfile::draw(&mut random);
        CommandGenerator { profile, random, performed_steps: PerformedSteps::default() }
    }

    /// Sets a cluster up, and draws that many commands for it.
    pub fn run(&mut self, cluster: &mut LogCluster, steps: usize) -> Result<()> {
        self.set_up(cluster)?;
        (0..steps).try_for_each(|_| self.step(cluster))
    }

    /// Bootstraps a cluster with both kinds of share and a directory on each volume.
    pub fn set_up(&mut self, cluster: &mut LogCluster) -> Result<()> {
        let version = self.profile.version;
        let bootstrap = samples::bootstrap("x".to_owned(), self.profile.timers);
        cluster.route(before_join(NODES[0]), bootstrap, Delivery::Immediate)?;
        for node in NODES {
            let supported = self.random.vary(version::NEWEST, 20, &[version]);
            cluster.route(
                before_join(node),
                samples::join(node, supported),
                Delivery::Immediate,
            )?;
        }
        let mut commands = vec![Command::Cluster(ClusterCommand::PutUser {
            settings: samples::user(samples::USER),
            replace: false,
        })];
        for volume in VOLUMES {
            let timed = self.random.percent(40);
            for continuously_available in [true, false] {
                let plain = samples::share(commands.len(), volume);
                let settings = ShareSettings { continuously_available, timed, ..plain };
                commands
                    .push(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
            }
            let (root, location) = tree::root(volume);
            let directory = cluster.tree.new_file(volume, true);
            cluster.tree.link(&tree::child(root, &location, "D"), directory);
        }
        commands.push(Command::Cluster(ClusterCommand::ActivateVersion { version }));
        let node = cluster.log.incarnation_of(NODES[0]);
        commands
            .into_iter()
            .try_for_each(|command| cluster.route(node, command, Delivery::Immediate))
    }

    pub fn step(&mut self, cluster: &mut LogCluster) -> Result<()> {
        let id = self.random.vary(NODES[0], 100 - self.profile.first_node_percent, &NODES);
        let node = cluster.log.incarnation_of(id);
        match self.random.u8(..100) {
            0..25 => cluster.deliver_any()?,
            25..28 => cluster.run_maintenance(node)?,
            28..30 => cluster.repeat_any()?,
            30..36 => cluster.list_any(node)?,
            _ => {}
        }
        let view: Arc<ClusterState> = cluster.view_of(node);
        let mut source = CommandSource {
            node,
            view: &view,
            tree: &mut cluster.tree,
            profile: &self.profile,
            random: &mut self.random,
            performed_steps: &mut self.performed_steps,
        };
        let Some(command) = source.draw() else { return Ok(()) };
        let submitter = match &command {
            Command::Cluster(ClusterCommand::JoinNode { node, .. }) => {
                before_join(if NODES.contains(node) { id } else { *node })
            }
            _ if source.has_defect() => before_join(id),
            _ => node,
        };
        let delivery =
            source.vary(Delivery::Immediate, self.profile.delay_percent, &[Delivery::Delayed]);
        cluster.route(submitter, command, delivery)
    }
}

impl CommandSource<'_> {
    /// None if several kinds in a row find nothing to do.
    fn draw(&mut self) -> Option<Command> {
        if !self.view.is_active(self.node) && self.percent(80) {
            return self.percent(50).then(|| nodes::join(self));
        }
        if self.view.has_lost_sessions() && self.percent(15) {
            let session =
                self.any_of(self.view.sessions()).map(|(id, _)| id).filter(|_| self.percent(30));
            return Some(Command::EndLostSessions { session });
        }
        (0..8).find_map(|_| self.pick(&self.profile.kinds)(self))
    }
}
