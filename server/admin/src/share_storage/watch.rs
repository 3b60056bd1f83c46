//! What a node knows about the quotas of its volumes, and when the root service has to make a pass over them.
//!
//! All of this is in memory. A node that starts, or gets a volume, knows of no pass, and so asks for one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::homes::HomeSurvey;
use super::orders::{wanted_homes, wanted_limits};
use crate::pb::{self, share_condition::Kind};

/// The service asks for orders, or reports progress, more often than this.
const SERVICE_SILENCE_MAX: Duration = Duration::from_secs(12);
/// The pause before a pass is repeated for the same orders.
const RETRY_INTERVAL: Duration = Duration::from_secs(8);
/// The pause between passes while home directories appear, or use up their share's limit.
const HOMES_INTERVAL: Duration = Duration::from_secs(2);
/// The conditions travel with every contact between two nodes.
const REPORTED_CONDITIONS_MAX: usize = 50;

/// Times are on the boot clock.
#[derive(Default)]
pub struct LimitWatch {
    volumes: Mutex<BTreeMap<VolumeId, VolumeWatch>>,
    service_seen_at: Mutex<Option<Duration>>,
    /// Signalled when a pass may have become due.
    pub(crate) changed: Notify,
}

#[derive(Clone, Default)]
pub(super) struct VolumeWatch {
    /// Counts the changes of administrators.
    generation: u64,
    /// The changes that no pass has completed yet, by directory.
    pub changes: BTreeMap<String, pb::LimitOrder>,
    /// The orders of the latest pass, and when it has ended.
    last_pass: Option<(pb::LimitOrders, Duration)>,
    /// Why the quota of a directory could not be set.
    pub obstacles: BTreeMap<String, String>,
    /// Why the latest pass could do nothing; empty if it could.
    pub failure: String,
    /// What a running pass has reported last, and when.
    progress: Option<(String, Duration)>,
    conditions: Vec<pb::ShareCondition>,
    /// Since when the quotas of home directories have needed a pass.
    pub homes_due_since: Option<Duration>,
    /// The latest survey of the home directories in each directory, and until when it stands.
    pub home_surveys: BTreeMap<String, (Arc<HomeSurvey>, Duration)>,
}

impl VolumeWatch {
    pub fn progress(&self, now: Duration) -> Option<&str> {
        let (text, at) = self.progress.as_ref()?;
        (now < *at + SERVICE_SILENCE_MAX).then_some(text)
    }

    /// True if no pass has seen the present limits.
    pub fn is_behind(&self, wanted: &BTreeMap<String, u64>) -> bool {
        self.last_pass.as_ref().is_none_or(|(pass, _)| {
            let limits = pass.orders.iter().filter_map(|order| Some((&order.path, order.limit?)));
            pass.generation != self.generation
                || !limits.eq(wanted.iter().map(|(path, limit)| (path, *limit)))
        })
    }
}

impl LimitWatch {
    pub(super) fn of(&self, volume: VolumeId) -> VolumeWatch {
        self.volumes.lock().get(&volume).cloned().unwrap_or_default()
    }

    fn change(&self, volume: VolumeId, change: impl FnOnce(&mut VolumeWatch)) {
        change(self.volumes.lock().entry(volume).or_default());
        self.changed.notify_waiters();
    }

    pub(super) fn has_service(&self, now: Duration) -> bool {
        self.service_seen_at.lock().is_some_and(|at| now < at + SERVICE_SILENCE_MAX)
    }

    pub(crate) fn record_service(&self, now: Duration) {
        *self.service_seen_at.lock() = Some(now);
    }

    pub(super) fn add_changes(&self, volume: VolumeId, changes: &[pb::LimitOrder]) {
        self.change(volume, |watch| {
            watch.generation += 1;
            for change in changes {
                watch.obstacles.remove(&change.path);
                watch.obstacles.remove(&pb::LimitOrder::path_of_homes(&change.path));
                watch.home_surveys.remove(&change.path);
                watch.changes.insert(change.path.clone(), change.clone());
            }
        });
    }

    pub(super) fn add_obstacle(&self, volume: VolumeId, path: String, reason: String) {
        self.change(volume, |watch| drop(watch.obstacles.insert(path, reason)));
    }

    /// A quota that an administrator sets there later is then not taken for Holdfast's.
    pub(super) fn forget_removal(&self, volume: VolumeId, path: &str) {
        self.change(volume, |watch| {
            watch.changes.retain(|_, change| {
                change.path != path || change.limit.is_some() || change.has_homes
            });
        });
    }

    pub(super) fn set_conditions(&self, volume: VolumeId, conditions: Vec<pb::ShareCondition>) {
        self.change(volume, |watch| watch.conditions = conditions);
    }

    pub(super) fn keep_survey(
        &self,
        volume: VolumeId,
        path: &str,
        survey: Arc<HomeSurvey>,
        until: Duration,
    ) {
        self.change(volume, |watch| {
            drop(watch.home_surveys.insert(path.to_owned(), (survey, until)))
        });
    }

    pub(super) fn set_homes_due(&self, volume: VolumeId, is_due: bool, now: Duration) {
        self.change(volume, |watch| {
            watch.homes_due_since = is_due.then(|| watch.homes_due_since.unwrap_or(now))
        });
    }

    /// What is known about the other volumes would be outdated when they return.
    pub(super) fn retain(&self, served: &[VolumeId]) {
        self.volumes.lock().retain(|volume, _| served.contains(volume));
    }

    pub(crate) fn conditions(&self) -> Vec<pb::ShareCondition> {
        let volumes = self.volumes.lock();
        let first =
            volumes.values().map(|watch| watch.conditions.iter().take(REPORTED_CONDITIONS_MAX));
        first.flatten().cloned().collect()
    }

    /// In the order of their paths.
    pub(crate) fn orders(&self, state: &ClusterState, volume: VolumeId) -> pb::LimitOrders {
        let VolumeWatch { generation, mut changes, .. } = self.of(volume);
        let wanted = wanted_limits(state, volume);
        let homes = wanted_homes(state, volume);
        for path in wanted.keys().chain(homes.keys()) {
            let unchanged = || pb::LimitOrder { path: path.clone(), ..Default::default() };
            changes.entry(path.clone()).or_insert_with(unchanged);
        }
        // The log decides. A confirmation holds only for the limit that the administrator has named.
        let current = |change: pb::LimitOrder| {
            let limit = wanted.get(&change.path).copied();
            let is_confirmed = change.is_confirmed && change.limit == limit;
            let home_limit = homes.get(&change.path).copied();
            pb::LimitOrder {
                limit,
                is_confirmed,
                has_homes: home_limit.is_some(),
                home_limit: home_limit.flatten(),
                ..change
            }
        };
        let orders = changes.into_values().map(current).collect();
        pb::LimitOrders { volume: volume.0, generation, orders }
    }

    pub(crate) fn is_due(&self, state: &ClusterState, volume: VolumeId, now: Duration) -> bool {
        let watch = self.of(volume);
        let differs = |condition: &pb::ShareCondition| {
            matches!(condition.kind(), Kind::Unenforced | Kind::StaleQuota)
        };
        let is_unfinished = watch.conditions.iter().any(differs)
            || !watch.obstacles.is_empty()
            || !watch.failure.is_empty();
        let has_paused = |pause| watch.last_pass.as_ref().is_none_or(|(_, at)| now >= *at + pause);
        watch.is_behind(&wanted_limits(state, volume))
            || is_unfinished && has_paused(RETRY_INTERVAL)
            || watch.homes_due_since.is_some() && has_paused(HOMES_INTERVAL)
    }

    pub(crate) fn record_pass(&self, pass: pb::LimitPass, now: Duration) {
        let pb::LimitPass { orders, obstacles, failure, progress, is_of_service } = pass;
        let orders = orders.unwrap_or_default();
        if is_of_service {
            self.record_service(now);
        }
        self.change(VolumeId(orders.volume), |watch| {
            watch.progress = (!progress.is_empty()).then_some((progress, now));
            if watch.progress.is_some() {
                return;
            }
            if failure.is_empty() && orders.generation == watch.generation {
                watch.changes.retain(|path, _| obstacles.contains_key(path));
            }
            if failure.is_empty() {
                watch.homes_due_since = None;
            }
            watch.home_surveys.clear();
            watch.obstacles = obstacles;
            watch.failure = failure;
            watch.last_pass = Some((orders, now));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_is_ordered_until_a_pass_that_has_seen_it_succeeds() {
        let watch = LimitWatch::default();
        let state = ClusterState::default();
        let volume = VolumeId(1);
        let finish = |orders, failure: &str| {
            let failure = failure.to_owned();
            let pass = pb::LimitPass { orders: Some(orders), failure, ..Default::default() };
            watch.record_pass(pass, Duration::ZERO);
        };
        assert!(watch.is_due(&state, volume, Duration::ZERO), "no pass is known");
        let earlier = watch.orders(&state, volume);
        let removal =
            [pb::LimitOrder { path: "a".to_owned(), former_limit: Some(9), ..Default::default() }];
        watch.add_changes(volume, &removal);
        finish(earlier, "");
        assert!(watch.is_due(&state, volume, Duration::ZERO));

        finish(watch.orders(&state, volume), "a restore is running");
        assert!(!watch.is_due(&state, volume, Duration::ZERO));
        assert!(watch.is_due(&state, volume, RETRY_INTERVAL));
        assert_eq!(watch.orders(&state, volume).orders, removal);

        finish(watch.orders(&state, volume), "");
        assert!(!watch.is_due(&state, volume, RETRY_INTERVAL));
        assert_eq!(watch.orders(&state, volume).orders, []);
    }
}
