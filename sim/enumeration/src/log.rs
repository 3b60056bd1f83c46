//! Stands in for Raft, node leases and fencing, over the real state machine.
//!
//! There is one log. A node that is in contact with a quorum has all of it; any other keeps the state that it saw last. The
//! durations are those of `raft/node_lease/timing.rs`.

use std::sync::Arc;
use std::time::Duration;

use holdfast_machine::command::{
    ClusterCommand, ClusterTimers, Command, DeviceReport, FenceProof, NodeIdentity,
    NodeIncarnation, SubmitId, VolumeStep,
};
use holdfast_machine::outcome::Outcome;
use holdfast_machine::state::{ClusterState, CommandEntry, MovingVolume, NodeStatus};
use holdfast_machine::version::RELEASE_0_4;
use holdfast_proto::types::{Guid, Incarnation, NodeId};

use crate::faults::Part;
use crate::oracles::Oracle;
use crate::runtime::now;
use crate::world::{self, OWNER, STANDBY, VOLUME, World};

const LEASE_LENGTH: Duration = Duration::from_millis(1500);
const SUSPECT_AFTER: Duration = Duration::from_millis(875);
const OWNER_RESTART_GRACE: Duration = Duration::from_secs(5);
const RECONNECT_GRACE_MAX: Duration = Duration::from_secs(5);
const ELECTION_TIME: Duration = Duration::from_secs(1);
/// The voters are the two servers and this one.
const ARBITER: usize = 2;

pub struct Log {
    pub state: Arc<ClusterState>,
    index: u64,
    /// The node id of each server. A server that loses its log disk gets a new one.
    pub node_ids: [NodeId; 2],
    /// False from the loss of a log disk until a quorum has accepted the new node.
    pub is_member: [bool; 2],
    pub replicas: [Arc<ClusterState>; 2],
    pub members: Vec<Member>,
    leader: Option<usize>,
    /// Since when a quorum has been without a leader.
    election_since: Option<Duration>,
    last_quorum_at: Duration,
    /// Nobody is suspected before this time.
    grace_until: Duration,
}

/// What the leader knows about an incarnation.
pub struct Member {
    pub incarnation: NodeIncarnation,
    pub host: usize,
    process: crate::runtime::Process,
    renewed_at: Duration,
    /// Another node has reported it as stuck, or its fence has begun. It gets no further lease.
    pub is_condemned: bool,
}

impl Member {
    pub fn has_lease_at(&self, time: Duration) -> bool {
        time < self.renewed_at + LEASE_LENGTH
    }
}

impl Log {
    pub fn new() -> Log {
        let mut log = Log {
            state: Arc::default(),
            index: 0,
            node_ids: [NodeId(1), NodeId(2)],
            is_member: [true; 2],
            replicas: Default::default(),
            members: Vec::new(),
            leader: None,
            election_since: None,
            last_quorum_at: Duration::ZERO,
            grace_until: Duration::ZERO,
        };
        let founder = NodeIncarnation { node: NodeId(1), number: Incarnation(0) };
        let bootstrap = Command::Cluster(ClusterCommand::BootstrapCluster {
            cluster_id: Guid([1; 16]),
            server_guid: Guid([2; 16]),
            name: "holdfast".to_owned(),
            timers: ClusterTimers::default(),
        });
        log.apply(founder, bootstrap);
        log
    }

    fn apply(&mut self, submitter: NodeIncarnation, command: Command) -> Outcome {
        self.index += 1;
        let NodeIncarnation { node, number: incarnation } = submitter;
        let submit = SubmitId { node, incarnation, sequence: self.index };
        let entry = CommandEntry { elapsed_nanos: 0, submit, command };
        Arc::make_mut(&mut self.state).apply(self.index, &entry).outcome
    }

    pub fn volume(&self) -> Option<&MovingVolume> {
        self.state.moving_volume(VOLUME)
    }

    pub fn member(&mut self, incarnation: NodeIncarnation) -> &mut Member {
        let member = self.members.iter_mut().rfind(|member| member.incarnation == incarnation);
        member.expect("the incarnation has joined")
    }
}

impl World {
    fn is_voter_reachable(&self, voter: usize) -> bool {
        if voter == ARBITER {
            return !self.is_down(Part::Arbiter) && !self.is_down(Part::Switch);
        }
        self.log.is_member[voter] && self.hosts[voter].node.is_running() && self.has_link(voter)
    }

    fn has_link(&self, host: usize) -> bool {
        self.has_network(host) && !self.is_down(Part::ClusterLink(host))
    }

    pub fn has_quorum(&self) -> bool {
        (0..=ARBITER).filter(|voter| self.is_voter_reachable(*voter)).count() >= 2
    }

    fn has_leader(&self) -> bool {
        self.log.leader.is_some_and(|leader| self.is_voter_reachable(leader)) && self.has_quorum()
    }

    pub fn is_in_contact(&self, host: usize) -> bool {
        self.has_leader() && self.is_voter_reachable(host)
    }

    /// Appends and applies an entry. The caller has made sure that `submitter` is in contact.
    pub fn commit(&mut self, host: usize, submitter: NodeIncarnation, command: Command) -> Outcome {
        let summary = |log: &Log| log.volume().map(summarize).unwrap_or_default();
        let texts = self.trace.is_some().then(|| (describe(&command), summary(&self.log)));
        let (description, before) = texts.unwrap_or_default();
        // A cluster that only records its progress is at rest.
        let is_step = !matches!(
            command,
            Command::Cluster(ClusterCommand::ChangeVolume {
                step: VolumeStep::RecordProgress { .. },
                ..
            })
        );
        let outcome = self.log.apply(submitter, command);
        if is_step {
            self.step(host, format_args!("{description} -> {outcome:?}"));
        }
        if self.trace.is_some() && summary(&self.log) != before {
            self.trace(format_args!("    {}", summary(&self.log)));
        }
        if let Err(violation) = self.log.state.check_invariants() {
            self.oracles.report(Oracle::StateMachineInvariant, violation.to_string());
        }
        self.update_replicas();
        self.review();
        outcome
    }

    fn update_replicas(&mut self) {
        for host in 0..2 {
            if self.is_in_contact(host) && !Arc::ptr_eq(&self.log.replicas[host], &self.log.state) {
                self.log.replicas[host] = Arc::clone(&self.log.state);
                world::announce_change();
            }
        }
    }

    /// Begins an incarnation for the node process of `host`, whose program has `version`.
    pub fn join(&mut self, host: usize, version: u32) -> NodeIncarnation {
        let node = self.log.node_ids[host];
        let boot_id = self.hosts[host].boot_id.to_string();
        let identity =
            NodeIdentity { machine_version: version, boot_id, ..NodeIdentity::default() };
        let join = Command::Cluster(ClusterCommand::JoinNode {
            node,
            identity,
            proof: FenceProof::Rejoined,
        });
        // The index of the entry becomes the number, which the oracles need as soon as it is applied.
        let incarnation = NodeIncarnation { node, number: Incarnation(self.log.index + 1) };
        let process = self.hosts[host].node;
        let member = Member { incarnation, host, process, renewed_at: now(), is_condemned: false };
        self.log.members.push(member);
        let outcome = self.commit(host, NodeIncarnation { node, number: Incarnation(0) }, join);
        assert!(self.log.state.is_active(incarnation), "the join is refused: {outcome:?}");
        if self.log.state.version() < version {
            self.commit(
                host,
                incarnation,
                Command::Cluster(ClusterCommand::ActivateVersion { version }),
            );
        }
        incarnation
    }

    /// Appends what nodes of release 0.4.0 have submitted until their owner served without its peer.
    pub fn append_entries_of_release_0_4(&mut self) {
        let incarnations = [OWNER, STANDBY].map(|host| self.join(host, RELEASE_0_4));
        let report = DeviceReport { is_replicated: true, ..DeviceReport::default() };
        for (host, step) in [
            (OWNER, VolumeStep::ReportDevice { report: report.clone() }),
            (STANDBY, VolumeStep::ReportDevice { report }),
            (OWNER, VolumeStep::Serve { generation: None }),
            (OWNER, VolumeStep::ConfirmOwner),
        ] {
            let change = ClusterCommand::ChangeVolume { volume: VOLUME, epoch: 1, step };
            let outcome = self.commit(host, incarnations[host], Command::Cluster(change));
            assert_eq!(outcome, Outcome::Done);
        }
    }

    /// An active incarnation that is in contact, and its host.
    pub fn find_submitter(&self, except: Option<NodeId>) -> Option<(usize, NodeIncarnation)> {
        let member = self.log.members.iter().rev().find(|member| {
            member.process.is_running()
                && self.is_in_contact(member.host)
                && self.log.state.is_active(member.incarnation)
                && Some(member.incarnation.node) != except
        })?;
        Some((member.host, member.incarnation))
    }

    /// Elects a leader, and does what it does at each tick.
    pub fn advance_log(&mut self) {
        if !self.has_leader() {
            self.log.leader = None;
            if !self.has_quorum() {
                self.log.election_since = None;
                return;
            }
            if now() < *self.log.election_since.get_or_insert(now()) + ELECTION_TIME {
                return;
            }
            // The owner leads if it can, so that its loss also takes an election.
            self.log.leader = (OWNER..=ARBITER).find(|voter| self.is_voter_reachable(*voter));
            self.log.election_since = None;
            let outage = (now() - self.log.last_quorum_at).saturating_sub(LEASE_LENGTH);
            self.log.grace_until = now() + outage.clamp(LEASE_LENGTH, RECONNECT_GRACE_MAX);
            world::announce_change();
        }
        self.log.last_quorum_at = now();
        self.update_replicas();
        for at in 0..self.log.members.len() {
            if self.log.state.is_active(self.log.members[at].incarnation) {
                self.supervise(at);
            }
        }
    }

    /// Renews the lease of a member, or takes the next step towards its fence.
    fn supervise(&mut self, at: usize) {
        let Member { incarnation, host, process, renewed_at, is_condemned } = self.log.members[at];
        let has_lease = self.log.members[at].has_lease_at(now());
        if process.is_running() && self.is_in_contact(host) && !is_condemned {
            self.log.members[at].renewed_at = now();
            if !has_lease {
                world::announce_change();
            }
            return;
        }
        let is_owner = self.log.volume().is_some_and(|it| it.phase_of(incarnation).is_some());
        let may_restart = is_owner && !process.is_alive() && self.has_link(host);
        let patience = if may_restart { OWNER_RESTART_GRACE } else { SUSPECT_AFTER };
        let is_overdue = is_condemned || self.log.grace_until.max(renewed_at + patience) <= now();
        // The arbiter fences nobody.
        let fencer = self.find_submitter(Some(incarnation.node)).filter(|_| is_overdue);
        let Some((fencer_host, fencer)) = fencer else { return };
        self.log.members[at].is_condemned = true;
        let status = self.log.state.node(incarnation.node).map(|record| &record.status);
        if status == Some(&NodeStatus::Live) {
            self.commit(
                fencer_host,
                fencer,
                Command::Cluster(ClusterCommand::SuspectNode { incarnation, fencer: fencer.node }),
            );
        } else if !has_lease {
            let proof = FenceProof::Command { exit_status: 0 };
            let volumes = Vec::new();
            self.commit(
                fencer_host,
                fencer,
                Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, volumes }),
            );
        }
    }

    /// A condemned node whose fencers are all gone restarts as a new incarnation.
    pub fn must_restart(&mut self, host: usize, incarnation: NodeIncarnation) -> bool {
        self.log.replicas[host].has_ended(incarnation)
            || self.log.member(incarnation).is_condemned
                && self.is_in_contact(host)
                && self.find_submitter(Some(incarnation.node)).is_none()
    }
}

fn describe(command: &Command) -> String {
    match command {
        Command::Cluster(ClusterCommand::JoinNode { node, .. }) => format!("JoinNode {node}"),
        Command::Cluster(ClusterCommand::SuspectNode { incarnation, .. }) => {
            format!("SuspectNode {}", incarnation.node)
        }
        Command::Cluster(ClusterCommand::FenceNode { incarnation, .. }) => {
            format!("FenceNode {}", incarnation.node)
        }
        Command::Cluster(ClusterCommand::ChangeVolume {
            step: VolumeStep::ReportDevice { report },
            ..
        }) => {
            let flags = [
                (report.is_behind, " behind"),
                (report.is_confirmed_by_peer, " confirmed"),
                (report.is_stuck, " stuck"),
                (report.is_draining, " draining"),
            ];
            let flags: String = flags.iter().filter(|(is_set, _)| *is_set).map(|it| it.1).collect();
            format!("ReportDevice{flags} {:?}", report.obstacle.as_deref().unwrap_or_default())
        }
        Command::Cluster(ClusterCommand::ChangeVolume { epoch, step, .. }) => {
            format!("{step:?} in epoch {epoch}")
        }
        other => format!("{other:?}"),
    }
}

fn summarize(volume: &MovingVolume) -> String {
    let MovingVolume { epoch, generation, is_generation_due, is_owner_alone, failure, .. } = volume;
    let owner = volume.owner.map(|owner| (owner.incarnation.node.0, owner.phase));
    let copies: Vec<_> = volume.hosts.iter().map(|it| (it.incarnation.node.0, it.copy)).collect();
    let progress = volume.progress.map(|mark| mark.counter);
    let is_order_unknown = volume.is_newer_copy_unknown;
    format!(
        "epoch {epoch}, owner {owner:?}, alone {is_owner_alone}, copies {copies:?}, generation {generation:?}, due \
         {is_generation_due}, progress {progress:?}, order unknown {is_order_unknown}, failure {failure:?}"
    )
}
