//! Visits every state that two hosts with a replicated device can reach with the real state machine, in the newest version and
//! in the one that is active during an update. Each step of a host may come arbitrarily late.
//!
//! The search is finite because epochs, revisions and incarnations matter only as current or old.

use std::collections::{BTreeSet, VecDeque};

use holdfast_machine::command::*;
use holdfast_machine::outcome::Outcome;
use holdfast_machine::state::{ClusterState, CommandEntry, MovingVolume, OwnerPhase};
use holdfast_machine::version::{NEWEST, RELEASE_0_4};
use holdfast_proto::types::NodeId;

use super::common::incarnation_of;
use super::common::two_nodes::TestCluster;
use super::{VOLUME, join_on_kernel, next_generation, report_with};

#[derive(Clone, Copy, Debug)]
enum Action {
    /// The log ends the host's incarnation. Its process goes on.
    Fence,
    RestartProcess,
    PowerCycle,
    LoseLink,
    /// The host's copy catches up with the other one.
    Resync,
    ReadGrant,
    Attach,
    Serve,
    /// The suspended device asks the log.
    Query,
    DeliverAnswer,
    ObserveInSync,
    ReportInSync,
    MoveHere,
    HandOver,
    Abandon,
}

const ACTIONS: [Action; 15] = [
    Action::Fence,
    Action::RestartProcess,
    Action::PowerCycle,
    Action::LoseLink,
    Action::Resync,
    Action::ReadGrant,
    Action::Attach,
    Action::Serve,
    Action::Query,
    Action::DeliverAnswer,
    Action::ObserveInSync,
    Action::ReportInSync,
    Action::MoveHere,
    Action::HandOver,
    Action::Abandon,
];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Host {
    /// The epoch of a grant that the process has read, and has not acted on.
    grant: Option<u64>,
    /// The epoch of the mount.
    mount: Option<u64>,
    is_confirmation_in_flight: bool,
    /// The revision from before the process saw both copies in sync.
    sync_report: Option<u64>,
    /// Writes of the mount can be acknowledged. Release 0.4.0 assumes that of every mount.
    is_served: bool,
    writes_alone: bool,
    lacks_writes: bool,
}

#[derive(Clone)]
struct World {
    state: ClusterState,
    index: u64,
    /// Nodes 1 and 2.
    hosts: [Host; 2],
    is_connected: bool,
    /// A mistake that the search must find: a report of the sync names the revision at its submission.
    forgets_revision: bool,
    path: Vec<(usize, Action)>,
}

/// All that distinguishes a world from others.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct WorldKey {
    hosts: [(Host, bool); 2],
    is_connected: bool,
    owner: Option<(NodeId, u8)>,
    destination: Option<NodeId>,
    copies: [u8; 2],
    is_written_alone: bool,
}

fn node_of(host: usize) -> u64 {
    host as u64 + 1
}

impl World {
    fn new(version: u32, forgets_revision: bool) -> World {
        let TestCluster { state, index } = TestCluster::in_version(version);
        let hosts = [Host::default(); 2];
        let mut world =
            World { state, index, hosts, is_connected: true, forgets_revision, path: Vec::new() };
        for host in [0, 1] {
            world.start_process(host, "first");
        }
        world
    }

    fn volume(&self) -> &MovingVolume {
        self.state.moving_volume(VOLUME).unwrap()
    }

    fn has_generations(&self) -> bool {
        self.state.version() > RELEASE_0_4
    }

    fn incarnation(&self, host: usize) -> NodeIncarnation {
        incarnation_of(&self.state, node_of(host))
    }

    fn submit(&mut self, host: usize, command: Command) -> bool {
        self.index += 1;
        let NodeIncarnation { node, number } = self.incarnation(host);
        let submit = SubmitId { node, incarnation: number, sequence: self.index };
        let entry = CommandEntry { elapsed_nanos: 0, submit, command };
        !matches!(self.state.apply(self.index, &entry).outcome, Outcome::Refused(_))
    }

    fn step(&mut self, host: usize, epoch: u64, step: VolumeStep) -> bool {
        self.submit(
            host,
            Command::Cluster(ClusterCommand::ChangeVolume { volume: VOLUME, epoch, step }),
        )
    }

    fn start_process(&mut self, host: usize, boot_id: &str) {
        let own = &mut self.hosts[host];
        (own.grant, own.sync_report, own.is_confirmation_in_flight) = (None, None, false);
        self.submit(host, join_on_kernel(node_of(host), boot_id));
        let is_confirmed = self.has_generations();
        self.step(host, 0, report_with(|report| report.is_confirmed_by_peer = is_confirmed));
    }

    fn unmount(&mut self, host: usize) {
        let own = &mut self.hosts[host];
        (own.mount, own.writes_alone, own.is_confirmation_in_flight) = (None, false, false);
        own.is_served = false;
    }

    fn can_write(&self, host: usize) -> bool {
        self.hosts[host].mount.is_some() && (self.is_connected || self.hosts[host].writes_alone)
    }

    /// Does nothing, or returns `None`, if the action is not possible.
    fn apply_fault(&mut self, host: usize, action: Action) -> Option<()> {
        match action {
            Action::Fence => {
                let (incarnation, proof) =
                    (self.incarnation(host), FenceProof::Command { exit_status: 0 });
                self.submit(
                    1 - host,
                    Command::Cluster(ClusterCommand::FenceNode {
                        incarnation,
                        proof,
                        volumes: Vec::new(),
                    }),
                );
            }
            Action::RestartProcess => {
                let boot_id = self.state.node(NodeId(node_of(host)))?.identity.boot_id.clone();
                self.start_process(host, &boot_id);
            }
            Action::PowerCycle => {
                self.unmount(host);
                self.is_connected = false;
                self.start_process(host, &self.index.to_string());
            }
            Action::LoseLink => self.is_connected = false,
            other => self.apply_device_step(host, other)?,
        }
        Some(())
    }

    fn apply_device_step(&mut self, host: usize, action: Action) -> Option<()> {
        let own = self.hosts[host];
        match action {
            Action::Resync if own.mount.is_none() && !self.hosts[1 - host].lacks_writes => {
                self.is_connected = true;
                for each in &mut self.hosts {
                    (each.lacks_writes, each.writes_alone) = (false, false);
                    each.is_confirmation_in_flight = false;
                }
            }
            Action::Attach if own.mount.is_none() => {
                let epoch = self.hosts[host].grant.take()?;
                if self.is_connected && self.hosts[1 - host].mount.is_some() {
                    if !self.step(host, epoch, VolumeStep::ConfirmOwner) {
                        return Some(());
                    }
                    self.is_connected = false;
                }
                self.hosts[host].mount = Some(epoch);
                self.hosts[host].is_served = !self.has_generations();
            }
            Action::Query if !self.can_write(host) => {
                let is_confirmed = self.step(host, own.mount?, VolumeStep::ConfirmOwner);
                self.hosts[host].is_confirmation_in_flight |= is_confirmed;
            }
            Action::DeliverAnswer if own.is_confirmation_in_flight => {
                self.hosts[host].is_confirmation_in_flight = false;
                self.hosts[host].writes_alone = true;
                self.hosts[1 - host].lacks_writes |= own.is_served;
            }
            other => self.apply_node_step(host, other)?,
        }
        Some(())
    }

    fn apply_node_step(&mut self, host: usize, action: Action) -> Option<()> {
        let own = self.hosts[host];
        let MovingVolume { epoch, copy_revision, .. } = *self.volume();
        let phase = self.volume().phase_of(self.incarnation(host));
        match action {
            Action::ReadGrant if phase == Some(OwnerPhase::Attaching) => {
                self.hosts[host].grant = Some(epoch)
            }
            Action::Serve if self.can_write(host) => {
                let generation = self.has_generations().then(|| next_generation(self.volume()));
                if self.step(host, own.mount?, VolumeStep::Serve { generation }) {
                    self.hosts[host].is_served = true;
                    self.hosts[1 - host].lacks_writes |= own.writes_alone;
                }
            }
            Action::ObserveInSync if self.is_connected => {
                self.hosts[host].sync_report = Some(copy_revision)
            }
            Action::ReportInSync => {
                let observed = self.hosts[host].sync_report.take()?;
                let revision = if self.forgets_revision { copy_revision } else { observed };
                self.step(host, epoch, VolumeStep::RecordInSync { revision });
            }
            Action::MoveHere => {
                _ = self.step(host, epoch, VolumeStep::Move { to: NodeId(node_of(host)) })
            }
            Action::HandOver if phase == Some(OwnerPhase::Draining) => {
                _ = self.step(host, epoch, VolumeStep::StopServing)
            }
            // The release does not wait for a mount that cannot be removed.
            Action::HandOver => _ = self.step(host, epoch, VolumeStep::Release { failure: None }),
            Action::Abandon if phase != Some(OwnerPhase::Serving) => self.unmount(host),
            _ => return None,
        }
        Some(())
    }

    fn key(&self) -> WorldKey {
        let volume = self.volume();
        let host_key = |host: usize| {
            let own = self.hosts[host];
            let is_current =
                |number: Option<u64>, current| number.map(|it| u64::from(it == current));
            let normalized = Host {
                grant: is_current(own.grant, volume.epoch),
                mount: is_current(own.mount, volume.epoch),
                sync_report: is_current(own.sync_report, volume.copy_revision),
                ..own
            };
            (normalized, self.state.is_active(self.incarnation(host)))
        };
        WorldKey {
            hosts: [0, 1].map(host_key),
            is_connected: self.is_connected,
            owner: volume.owner.map(|owner| (owner.incarnation.node, owner.phase as u8)),
            destination: volume.destination,
            copies: [1, 2].map(|node| volume.copy_status(NodeId(node)) as u8),
            is_written_alone: volume.is_written_alone(),
        }
    }

    fn find_violation(&self) -> Option<String> {
        let writes_for_clients = |host: usize| self.can_write(host) && self.hosts[host].is_served;
        // A mount that is never served may write to a copy of its own.
        let conflicts =
            |host| writes_for_clients(host) || self.can_write(host) && self.is_connected;
        if conflicts(0) && conflicts(1) {
            return Some("both hosts can write".to_owned());
        }
        for host in [0, 1] {
            let is_outdated = self.volume().is_outdated(NodeId(node_of(host)));
            if self.hosts[host].lacks_writes && (writes_for_clients(host) || !is_outdated) {
                return Some(format!("the stale copy of node {} counts as current", node_of(host)));
            }
        }
        // One of the invariants is that a volume has an owner whenever a running node has a current copy.
        self.state.check_invariants().err().map(|violation| violation.to_string())
    }
}

/// The number of states, or the shortest way to a violation.
fn search(version: u32, forgets_revision: bool) -> Result<usize, String> {
    let first = World::new(version, forgets_revision);
    let mut seen = BTreeSet::from([first.key()]);
    let mut queue = VecDeque::from([first]);
    while let Some(world) = queue.pop_front() {
        if let Some(violation) = world.find_violation() {
            return Err(format!("{violation} after {:?}", world.path));
        }
        for (host, action) in
            [0, 1].into_iter().flat_map(|host| ACTIONS.map(|action| (host, action)))
        {
            let mut next = world.clone();
            if next.apply_fault(host, action).is_some() && seen.insert(next.key()) {
                next.path.push((host, action));
                queue.push_back(next);
            }
        }
    }
    Ok(seen.len())
}

#[test]
fn no_order_of_steps_gives_two_writers_or_a_stale_copy() {
    for version in [RELEASE_0_4, NEWEST] {
        let state_count = search(version, false).unwrap();
        assert!(state_count > 1_000, "only {state_count} states in version {version}");
    }
}

#[test]
fn the_search_finds_a_late_report_that_counts() {
    for version in [RELEASE_0_4, NEWEST] {
        assert!(search(version, true).unwrap_err().contains("stale copy"));
    }
}
