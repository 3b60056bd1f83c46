//! The first half of a handover at its source: finds the target, and brings the connections to rest. All of it can be undone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::gap::{self, HandoverStep};
use holdfast_cluster::state::{AddressDestination, ClusterState, NodeStatus};
use holdfast_cluster::version::RELEASE_0_6;
use holdfast_proto::types::{NodeId, VolumeId};
use tokio::time::{Instant, sleep, timeout};

use super::group::{Group, MoveObstacle};
use super::preparation::{Preparation, spawn_pass};
use super::target::{Cargo, HandoverError, Target};
use super::transfer::{Destination, move_address};
use super::{DepartureStage, EntranceClaim, POLL_INTERVAL, resumption};
use crate::Node;
use crate::connection::{Connection, ConnectionId, Entrance};

/// How long all clients wait for a request that makes no progress. Each further attempt waits four times as long.
const PATIENCE_MIN: Duration = Duration::from_millis(250);
const RESTING_MAX: Duration = Duration::from_secs(4);
/// How long they wait for the last sync. smbclient gives a request up after 20 s.
const SYNC_MAX: Duration = Duration::from_secs(10);

pub(super) struct Departure {
    pub claim: EntranceClaim,
    pub destination: Destination,
    /// The volumes that the target serves, or will.
    volumes: BTreeSet<VolumeId>,
    /// The groups that could move at the last look.
    pub groups: Vec<Group>,
    obstacles: BTreeMap<ConnectionId, MoveObstacle>,
    /// Obstacles that only a pause shows. Clients are not paused again for these connections.
    lasting_obstacles: BTreeMap<ConnectionId, MoveObstacle>,
    preparation: Preparation,
    patience: Duration,
}

impl Departure {
    /// Asks the nodes that could get the entrance, the likeliest first. `moving_volume` is the one that it follows.
    pub async fn negotiate(
        claim: EntranceClaim,
        moving_volume: Option<VolumeId>,
    ) -> Result<Departure, HandoverError> {
        let node = &claim.node;
        if node.cluster.state().version() < RELEASE_0_6 {
            return Err(HandoverError::OldVersion);
        }
        let groups = Group::all_of(node.connections_at(claim.entrance));
        let mut error = HandoverError::NoTarget;
        for incarnation in candidates(node, claim.entrance, moving_volume) {
            let target = Target::new(node, incarnation);
            match target.offer(node, cargo_of(claim.entrance, &groups), false).await {
                Ok(mut volumes) => {
                    if let (Entrance::Address(address), None) = (claim.entrance, moving_volume) {
                        move_address(node, address, incarnation).await?;
                    }
                    volumes.extend(moving_volume);
                    return Ok(Departure {
                        claim,
                        destination: Destination { target, moving_volume },
                        volumes,
                        groups: Vec::new(),
                        obstacles: BTreeMap::new(),
                        lasting_obstacles: BTreeMap::new(),
                        preparation: Preparation::default(),
                        patience: PATIENCE_MIN,
                    });
                }
                Err(refusal) => error = refusal,
            }
        }
        Err(error)
    }

    /// False once the target is lost or stops, or an administrator has chosen another one.
    pub fn has_target(&self) -> bool {
        let Destination { target, moving_volume } = &self.destination;
        candidates(&self.claim.node, self.claim.entrance, *moving_volume)
            .contains(&target.incarnation)
    }

    /// Looks at the connections while they are served, and goes on with the preparation.
    pub fn review(&mut self) {
        self.sort_groups(PATIENCE_MIN);
        self.preparation.advance(&self.claim.node, &self.groups);
    }

    pub fn is_prepared(&self) -> bool {
        self.preparation.is_sufficient()
    }

    pub fn obstacle_of(&self, connection: &Connection) -> Option<MoveObstacle> {
        self.obstacles.get(&connection.id).copied()
    }

    /// Finds the groups that can move. The others are left to the stop. True if that happens to one that was to move.
    fn sort_groups(&mut self, patience: Duration) -> bool {
        let node = &self.claim.node;
        let state = node.cluster.state();
        let connections = node.connections_at(self.claim.entrance);
        let mut has_lost_group = false;
        self.groups.clear();
        self.obstacles.clear();
        for group in Group::all_of(connections) {
            let mut ids = group.connections.iter().map(|connection| connection.id);
            let lasting = ids.find_map(|id| self.lasting_obstacles.get(&id).copied());
            let obstacle = lasting.or_else(|| group.find_obstacle(&state, &self.volumes, patience));
            for connection in &group.connections {
                let Some(obstacle) = obstacle else {
                    connection.transit.set_leaving(true);
                    connection.intake.end_holds_of_stops();
                    continue;
                };
                has_lost_group |= connection.transit.is_leaving();
                connection.transit.set_leaving(false);
                resumption::resume(node, connection);
                self.obstacles.insert(connection.id, obstacle);
            }
            self.groups.extend(obstacle.is_none().then_some(group));
        }
        has_lost_group
    }

    fn exclude(&mut self, obstacle: MoveObstacle, is_excluded: impl Fn(&Group) -> bool) {
        let groups = self.groups.iter().filter(|group| is_excluded(group));
        let connections = groups.flat_map(|group| &group.connections);
        self.lasting_obstacles.extend(connections.map(|connection| (connection.id, obstacle)));
    }

    /// Pauses the clients, and has the target expect them. False if a group has turned out not to move, and is served again.
    pub async fn bring_to_rest(&mut self) -> Result<bool, HandoverError> {
        self.claim.set_stage(DepartureStage::Pausing);
        let mut has_lost_group = self.stop_requests().await;
        self.patience = RESTING_MAX.min(self.patience * 4);
        // A sync that takes longer leaves its opens unsynced.
        let _ = timeout(SYNC_MAX, spawn_pass(&self.claim.node, &self.groups)).await;
        self.exclude(MoveObstacle::Unsynced, Group::has_unsynced_writes);
        // A group whose obstacle has ended meanwhile is at work, and is synced when its opens are sealed.
        has_lost_group |= self.stop_requests().await;
        gap::pass_handover(HandoverStep::AtRest).await;
        // The owner of a moving volume is asked when it serves.
        let Destination { target, moving_volume } = &self.destination;
        let cargo = cargo_of(self.claim.entrance, &self.groups);
        target.offer(&self.claim.node, cargo, moving_volume.is_none()).await?;
        gap::pass_handover(HandoverStep::Offered).await;
        Ok(!has_lost_group)
    }

    /// Returns when all groups are at rest. True if one was lost.
    async fn stop_requests(&mut self) -> bool {
        let node = Arc::clone(&self.claim.node);
        let started_at = Instant::now();
        let mut has_lost_group = false;
        loop {
            has_lost_group |= self.sort_groups(self.patience);
            let state = node.cluster.state();
            let creating =
                BTreeSet::from_iter(state.intents().map(|(_, intent)| intent.terms.session));
            drop(state);
            let is_restless = |group: &Group| !group.is_at_rest(&creating);
            if !self.groups.iter().any(is_restless) {
                // The last requests may have opened a pipe, or bound a channel.
                has_lost_group |= self.sort_groups(self.patience);
                if !self.groups.iter().any(is_restless) {
                    return has_lost_group;
                }
            }
            if started_at.elapsed() >= RESTING_MAX {
                self.exclude(MoveObstacle::RunningRequest, is_restless);
            }
            self.pause_groups(&node);
            sleep(POLL_INTERVAL).await;
        }
    }

    fn pause_groups(&self, node: &Arc<Node>) {
        let connections = || self.groups.iter().flat_map(|group| &group.connections);
        for connection in connections() {
            // The state of an authentication cannot move, so its client gets to finish it.
            match connection.has_pending_auth() {
                true => resumption::resume(node, connection),
                false => connection.pause_reading(),
            }
        }
        // Waiting requests keep their places for as long as a running one can release what they wait for.
        if self.groups.iter().all(Group::is_quiet) {
            let waiting = connections().flat_map(|connection| connection.waiting_requests());
            waiting.for_each(|request| request.suspend());
        }
    }

    /// Serves the clients again, for now.
    pub async fn resume(&mut self) {
        self.claim.set_stage(DepartureStage::Preparing);
        let node = &self.claim.node;
        resumption::resume_all(node, &node.connections_at(self.claim.entrance)).await;
        self.destination.target.cancel(node).await;
        self.destination.target = Target::new(node, self.destination.target.incarnation);
    }

    /// Leaves all connections to the stop.
    pub async fn abandon(mut self) {
        if self.claim.node.handovers.stage_of(self.claim.entrance) > Some(DepartureStage::Preparing)
        {
            self.resume().await;
        }
        let connections = self.claim.node.connections_at(self.claim.entrance);
        connections.iter().for_each(|connection| connection.transit.set_leaving(false));
    }
}

pub(super) fn cargo_of(entrance: Entrance, groups: &[Group]) -> Cargo {
    Cargo {
        entrance,
        connections: groups.iter().map(|group| group.connections.len()).sum(),
        sessions: groups.iter().map(|group| group.sessions.len()).sum(),
    }
}

/// The other nodes that the log could give the entrance to, the likeliest first.
fn candidates(
    node: &Node,
    entrance: Entrance,
    moving_volume: Option<VolumeId>,
) -> Vec<NodeIncarnation> {
    let state = node.cluster.state();
    let own = node.cluster.incarnation();
    let live =
        state.nodes().filter(|(id, record)| record.status == NodeStatus::Live && *id != own.node);
    let mut candidates = Vec::from_iter(live.map(|(id, record)| record.node_incarnation(id)));
    match (moving_volume.and_then(|id| state.moving_volume(id)), entrance) {
        (Some(volume), _) => {
            candidates.retain(|other| state.can_take_volume(volume, other.node));
            candidates.sort_by_key(|other| volume.destination != Some(other.node));
        }
        (None, Entrance::Address(address)) => {
            candidates.retain(|other| state.addresses().is_eligible(*other));
            candidates.sort_by_key(|other| state.addresses().assigned_count(*other));
            keep_destination(&state, address, &mut candidates);
        }
        // A relay sends new connections to the next node, too.
        (None, Entrance::Relay) => candidates.sort_by_key(|other| other.node < own.node),
    }
    candidates
}

/// Leaves only the node that the log names as the next holder, if that is a candidate.
fn keep_destination(state: &ClusterState, address: IpAddr, candidates: &mut Vec<NodeIncarnation>) {
    let is_candidate = |node: NodeId| candidates.iter().any(|other| other.node == node);
    match state.addresses().get(address).and_then(|record| record.moving_to) {
        Some(AddressDestination::Nowhere) => candidates.clear(),
        Some(AddressDestination::Node(node)) if is_candidate(node) => {
            candidates.retain(|other| other.node == node);
        }
        Some(AddressDestination::Node(_) | AddressDestination::Anywhere) | None => {}
    }
}
