//! Probes this node's volumes, records their health in the log, and compares it with that of the
//! other nodes.
//!
//! A probe that only reads may be answered from a cache. As soon as anything is slow, here or on
//! another node, probes therefore write. A node that reports no outage while another one does has
//! thus shown that it reaches the storage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, join3};
use holdfast_cluster::command::{ClusterCommand, Command, NodeIncarnation, VolumeTrouble};
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{ClusterState, NodeRecord, NodeStatus};
use holdfast_proto::types::{NodeId, VolumeId};
use holdfast_vfs::{ProbeDepth, VfsError};
use tracing::{debug, error, info, warn};

use crate::ports::{Node, wait_at_most};
use crate::storage_health;

/// Pause between two probes of a volume.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The least pause between two probes, however often they are requested.
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(50);
/// Pause between two comparisons with the replicated state.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

/// Runs as long as the process.
pub async fn run(node: Arc<impl Node>) {
    let node = &*node;
    let volumes = node.health().volumes();
    let probes = join_all(volumes.into_iter().map(|id| probe_periodically(node, id)));
    let reviews = async {
        let mut comparison = HealthComparison::default();
        loop {
            node.sleep_until_poll(REVIEW_INTERVAL).await;
            comparison.review(node);
        }
    };
    let reports = async {
        loop {
            node.sleep_until_poll(REVIEW_INTERVAL).await;
            report(node).await;
        }
    };
    join3(probes, reviews, reports).await;
}

/// Probes a volume until its mount is dead, or this incarnation has ended.
async fn probe_periodically(node: &impl Node, id: VolumeId) {
    let mut depth = ProbeDepth::Write;
    while node.wait_for_lease().await && !node.health().is_missing(id) {
        let succeeded = probe(node, id, depth).await;
        node.sleep(PROBE_PAUSE_MIN).await;
        let is_requested =
            wait_at_most(node, PROBE_INTERVAL, node.health().probe_requested()).await;
        let is_in_doubt = !succeeded
            || is_requested
            || storage_health::has_operation_older_than(node, storage_health::SLOW_THRESHOLD)
            || node.state().nodes().any(|(_, it)| !it.has_ended() && it.has_outage_of(id));
        depth = if is_in_doubt { ProbeDepth::Write } else { ProbeDepth::Read };
    }
}

/// Probes a volume once, and records the result. True if the probe has succeeded.
pub async fn probe(node: &impl Node, id: VolumeId, depth: ProbeDepth) -> bool {
    let Some(volume) = node.volume(id) else {
        // Another host has the moving volume. A failed probe of this host's last mount does not concern its next one.
        node.health().record_probe_succeeded(id, node.now());
        return true;
    };
    node.health().record_probe_started(id, node.now());
    let result = node.probe(&volume, depth).await;
    match &result {
        Ok(()) => node.health().record_probe_succeeded(id, node.now()),
        Err(VfsError::Unavailable | VfsError::Fenced) => {}
        Err(error) => {
            sometimes!("mount_is_found_dead");
            error!(volume = id.0, %error, "the mount of a volume is dead: mount it again");
            node.health().record_missing(id, error.to_string());
        }
    }
    result.is_ok()
}

/// Submits this node's volume troubles if they differ from those in the log. A report whose outcome
/// is unknown is corrected by a later one.
pub async fn report(node: &impl Node) {
    let troubles = node.health().troubles(node.now());
    let incarnation = node.incarnation();
    let state = node.state();
    let needs_report = state.is_active(incarnation)
        && state.node(incarnation.node).is_some_and(|record| record.volume_troubles != troubles);
    drop(state);
    if needs_report {
        let outcome =
            node.submit_once(Command::Cluster(ClusterCommand::ReportVolumes { troubles })).await;
        debug!(?outcome, "reported the health of this node's volumes");
    }
}

/// Since when this node and each other one have differed in the health of their storage, without
/// interruption.
#[derive(Default)]
pub struct HealthComparison {
    /// Nodes that can take this one's clients.
    healthier_since: BTreeMap<NodeIncarnation, Duration>,
    /// Nodes that do not reach storage that this one does.
    less_healthy_since: BTreeMap<NodeIncarnation, Duration>,
    /// The troubles at the last review, so that only changes are logged.
    logged: Vec<VolumeTrouble>,
}

impl HealthComparison {
    /// Disconnects clients of unserved volumes, and compares this node's health with that of the
    /// others. Marks this node as replaceable if another one has been healthier for
    /// `timers.failover`. Reports a less healthy node that blocks this one, so that it is fenced.
    pub fn review(&mut self, node: &impl Node) {
        let now = node.now();
        let timers = node.health().timers();
        let troubles = node.health().troubles(now);
        self.log_changes(&troubles);
        disconnect_clients_of_unserved_volumes(node, &troubles);

        let has_lease = node.has_lease_at(now);
        let has_outage = troubles.iter().any(VolumeTrouble::is_outage);
        if !has_lease && has_outage && node.health().rejects_clients() {
            // The node may be about to be fenced, and must not take its clients back meanwhile.
            return;
        }
        let state = node.state();
        let own_id = node.incarnation().node;
        // Without its lease this node's replica may be out of date.
        let own = state.node(own_id).filter(|_| has_lease);
        // Other nodes probe by writing only while the log shows this node's outage.
        let own = own.filter(|own| own.volume_troubles == troubles);
        let peers_matching = |predicate: &dyn Fn(&NodeRecord, NodeId, &NodeRecord) -> bool| {
            let live =
                state.nodes().filter(|(id, it)| *id != own_id && it.status == NodeStatus::Live);
            let matching =
                live.filter(|(id, other)| own.is_some_and(|own| predicate(own, *id, other)));
            matching.map(|(id, other)| other.node_incarnation(id)).collect::<Vec<NodeIncarnation>>()
        };
        // If every node has lost a mount, none can replace another, and none would get a new one. The order of the ids keeps
        // two nodes from leaving a volume to each other.
        let would_remount = node.health().would_restart_remount();
        update_start_times(
            &mut self.healthier_since,
            peers_matching(&|own, id, other| {
                can_replace(other, own) && can_take_stalled_volumes(&state, id, own)
                    || (would_remount && id < own_id && serves_as_much(other, own))
            }),
            now,
        );
        update_start_times(
            &mut self.less_healthy_since,
            peers_matching(&|own, _, other| {
                can_replace(own, other) && can_take_stalled_volumes(&state, own_id, other)
            }),
            now,
        );

        let replaceable =
            self.healthier_since.values().any(|since| *since + timers.failover <= now);
        if node.health().set_replaceable(replaceable) && replaceable {
            sometimes!("node_without_storage_gives_its_clients_up");
            warn!("another node reaches the storage: this one gives its clients up");
        }
        for (incarnation, since) in &mut self.less_healthy_since {
            let is_due = *since + timers.failover + timers.peer_silence <= now;
            // On a cluster file system, a host that hangs keeps locks for which calls of other
            // hosts wait.
            let blocks_this_node = is_due
                && (has_blocked_storage_steps(&state, *incarnation)
                    || storage_health::has_operation_older_than(node, timers.stall));
            // A stalled mount cannot be unmounted, so only a fence frees its volume.
            let blocks_move =
                *since + timers.failover <= now && serves_stalled_volume(&state, *incarnation);
            if blocks_this_node || blocks_move {
                warn!(peer = %incarnation.node, "a node without storage holds this one up: reporting it");
                node.report_stuck(*incarnation);
                *since += timers.peer_silence;
            }
        }
    }

    fn log_changes(&mut self, troubles: &[VolumeTrouble]) {
        for trouble in troubles.iter().filter(|trouble| !self.logged.contains(trouble)) {
            warn!("{}", storage_health::describe(trouble));
        }
        let has_recovered =
            |old: &&VolumeTrouble| troubles.iter().all(|new| new.volume != old.volume);
        for old in self.logged.iter().filter(has_recovered) {
            info!(volume = old.volume.0, "the volume is served again");
        }
        self.logged = troubles.to_vec();
    }
}

/// True if `troubled` has an outage, and `other` serves every volume that `troubled` should.
fn can_replace(other: &NodeRecord, troubled: &NodeRecord) -> bool {
    let is_withheld_on_both = |it: &VolumeTrouble| {
        !it.is_outage()
            && troubled
                .volume_troubles
                .iter()
                .any(|own| own.volume == it.volume && !own.is_outage())
    };
    troubled.volume_troubles.iter().any(VolumeTrouble::is_outage)
        && other.volume_troubles.iter().all(is_withheld_on_both)
}

/// True if `node` could be granted each moving volume of which `troubled` has an outage.
fn can_take_stalled_volumes(state: &ClusterState, node: NodeId, troubled: &NodeRecord) -> bool {
    let mut stalled = state.moving_volumes().filter(|volume| troubled.has_outage_of(volume.id));
    stalled.all(|volume| state.can_take_volume(volume, node))
}

/// True if an incarnation is the server of a moving volume whose storage it does not reach.
fn serves_stalled_volume(state: &ClusterState, incarnation: NodeIncarnation) -> bool {
    state.moving_volumes().any(|volume| {
        state.volume_server(volume.id) == Some(incarnation)
            && state.is_volume_unreachable(volume.id)
    })
}

/// True if `other` serves every volume that `troubled` still serves.
fn serves_as_much(other: &NodeRecord, troubled: &NodeRecord) -> bool {
    let is_shared =
        |it: &VolumeTrouble| troubled.volume_troubles.iter().any(|own| own.volume == it.volume);
    other.volume_troubles.iter().all(is_shared)
}

/// Keeps the start times of `peers`, and only of them.
fn update_start_times(
    since: &mut BTreeMap<NodeIncarnation, Duration>,
    peers: Vec<NodeIncarnation>,
    now: Duration,
) {
    *since = peers
        .into_iter()
        .map(|incarnation| (incarnation, *since.get(&incarnation).unwrap_or(&now)))
        .collect();
}

/// True if an incarnation has to finish a create, rename or deletion on storage that it does not
/// reach. The names stay reserved until then.
fn has_blocked_storage_steps(state: &ClusterState, incarnation: NodeIncarnation) -> bool {
    let intents =
        state.intents().filter(|(_, it)| it.owner == incarnation).map(|(_, it)| it.volume());
    let duties = state.duties().filter(|it| it.owner == incarnation).map(|it| it.file().volume);
    let mut volumes = intents.chain(duties);
    state
        .node(incarnation.node)
        .is_some_and(|record| volumes.any(|volume| record.has_outage_of(volume)))
}

/// Closes the connections of sessions that use a dead or withheld volume, so that their clients
/// reclaim their opens on another node.
fn disconnect_clients_of_unserved_volumes(node: &impl Node, troubles: &[VolumeTrouble]) {
    for trouble in troubles.iter().filter(|trouble| !node.health().serves(trouble.volume)) {
        node.disconnect_clients_of(
            trouble.volume,
            "this node cannot serve a volume that the client uses",
        );
    }
}
