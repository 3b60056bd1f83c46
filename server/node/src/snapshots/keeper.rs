//! Takes scheduled snapshots, deletes obsolete ones, and ends the shadow copy sets that their clients have abandoned.
//!
//! Every node does that, so that no failure stops it. The log decides which node calls the storage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use holdfast_cluster::command::{ShadowCopyStep, SnapshotOrigin};
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::SnapshotStatus;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::SnapshotAccess;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::{SnapshotFailure, shadow_copies};
use crate::Node;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// While the storage cannot delete this many snapshots, schedules make no more.
const OBSOLETE_MAX: usize = 16;

/// Runs until the process exits.
pub async fn run(node: Arc<Node>) {
    let volumes =
        node.storage_health.volumes().into_iter().map(|volume| maintain_volume(&node, volume));
    join(join_all(volumes), maintain_sets(&node)).await;
}

async fn maintain_volume(node: &Arc<Node>, volume: VolumeId) {
    let mut delay = POLL_INTERVAL;
    let mut last_intervals = BTreeMap::new();
    loop {
        sleep(delay).await;
        if node.rejects_clients() || !node.storage_health.serves(volume) {
            node.volume_conditions.set_snapshot_failure(volume, None);
            continue;
        }
        node.volume_conditions.set_snapshot_pass(volume, Some(node.clock.boot()));
        let failures = make_pass(node, volume, &mut last_intervals).await;
        node.volume_conditions.set_snapshot_pass(volume, None);
        // A single failure, as during an election, needs no administrator.
        let is_retry = delay > POLL_INTERVAL;
        let lasting_failure = failures.last().filter(|_| is_retry).map(ToString::to_string);
        node.volume_conditions.set_snapshot_failure(volume, lasting_failure);
        delay = if failures.is_empty() { POLL_INTERVAL } else { BACKOFF_MAX.min(delay * 2) };
        if let Some(error) = failures.last() {
            warn!(%volume, %error, failures = failures.len(), retry_in = ?delay, "cannot create or delete a snapshot");
        }
    }
}

/// `last_intervals` has the number of the last interval that this node has seen served, by the interval's length. Without it, nodes
/// whose clocks differ would keep displacing each other's snapshots.
async fn make_pass(
    node: &Arc<Node>,
    volume: VolumeId,
    last_intervals: &mut BTreeMap<u64, u64>,
) -> Vec<SnapshotFailure> {
    let mut failures = Vec::new();
    let obsolete = node.cluster.state().obsolete_snapshots();
    for id in obsolete.into_iter().filter(|id| id.volume == volume) {
        failures.extend(super::delete_obsolete(node, id).await.err());
    }
    if failures.len() >= OBSOLETE_MAX {
        return failures;
    }
    let schedules = node.cluster.state().snapshots().schedules.clone();
    for schedule in schedules.iter().filter(|schedule| schedule.volume == volume) {
        let state = node.cluster.state();
        let now = super::now(node);
        let interval = schedule.interval_at(now);
        let last = state.scheduled_snapshots(schedule).next();
        if last.is_some_and(|last| {
            last.status == SnapshotStatus::Ready && schedule.interval_at(last.id.time) == interval
        }) {
            last_intervals.insert(schedule.interval_seconds, interval);
        }
        if last_intervals.get(&schedule.interval_seconds) != Some(&interval)
            && super::schedules::is_due(&state, schedule, now)
        {
            let origin = SnapshotOrigin::Schedule { interval_seconds: schedule.interval_seconds };
            match super::create(node, volume, origin, SnapshotAccess::ReadOnly).await {
                // Another node has taken the snapshot of this interval.
                Err(SnapshotFailure::Refused(CommandRefusal::InUse)) => {}
                Err(failure) => failures.push(failure),
                Ok(_) => drop(last_intervals.insert(schedule.interval_seconds, interval)),
            }
        }
    }
    failures
}

async fn maintain_sets(node: &Arc<Node>) {
    // When this node has first seen each timer, by its log index.
    let mut first_seen: BTreeMap<u64, Instant> = BTreeMap::new();
    loop {
        sleep(POLL_INTERVAL).await;
        let timers: Vec<_> = node
            .cluster
            .state()
            .snapshots()
            .sets
            .iter()
            .filter_map(|set| Some((set.id, set.timer?)))
            .collect();
        first_seen.retain(|index, _| timers.iter().any(|(_, timer)| timer.index == *index));
        for (set, timer) in timers {
            if first_seen.entry(timer.index).or_insert_with(Instant::now).elapsed().as_secs()
                < timer.seconds
            {
                continue;
            }
            match shadow_copies::change(
                node,
                set,
                ShadowCopyStep::Expire { timer_index: timer.index },
            )
            .await
            {
                Ok(()) => {
                    warn!(%set, "shadow copy set deleted: its client has made no call for {} s", timer.seconds)
                }
                Err(error) => debug!(%set, %error, "a shadow copy set has not expired"),
            }
        }
        if let Err(error) = shadow_copies::remove_retired_shares(node).await {
            debug!(%error, "the share of a deleted shadow copy is not removed yet");
        }
    }
}
