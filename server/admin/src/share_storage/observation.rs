//! Compares the directories and quotas of a volume with the log. Reading them needs no privileges, so `status` shows what the
//! storage does, whether or not the root service runs, and whatever it believes.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_cluster::shared_ticks;
use holdfast_node::Node;
use holdfast_node::home_budget::HomeBudget;
use holdfast_proto::types::VolumeId;
use holdfast_system::size::format_bytes;
use holdfast_vfs::{DirectoryQuota, QuotaError, VfsError, VolumePath};

use super::directory::is_missing;
use super::homes::{HomeDifference, HomeSurvey};
use super::orders::{directory_of, wanted_homes, wanted_limits};
use super::watch::VolumeWatch;
use crate::hosts::describe_logged_host;
use crate::pb::{self, share_condition::Kind};
use crate::service::JoinedNode;

const OBSERVATION_INTERVAL: Duration = Duration::from_secs(4);
/// A survey of home directories stands for this many times as long as it has taken, which bounds its load on the storage.
const SURVEY_PAUSE_FACTOR: u32 = 20;
/// For how long the service may take to follow new home directories, and their use, before `status` warns.
const HOMES_PATIENCE: Duration = Duration::from_secs(25);
/// The storage refuses a write that would exceed the limit, so a full share has a little space left.
const FULL_BELOW_BYTES_MAX: u64 = 64 << 20;

/// Runs until the process exits, and must be started after the join.
pub async fn monitor_shares(joined: Arc<OnceLock<JoinedNode>>) {
    while let Some(joined) = joined.get() {
        let volumes = served_volumes(&joined.node);
        joined.limits.retain(&volumes);
        futures::future::join_all(volumes.into_iter().map(|volume| observe(joined, volume))).await;
        shared_ticks::sleep(OBSERVATION_INTERVAL).await;
    }
}

/// A drained node must not touch the storage.
fn served_volumes(node: &Node) -> Vec<VolumeId> {
    let mut volumes: Vec<VolumeId> = node.storage_health.volumes().into_iter().collect();
    volumes.retain(|id| node.storage_health.serves(*id) && !node.service.is_draining());
    volumes
}

/// The present conditions, unless a pass is still to change them.
pub(super) async fn check(joined: &JoinedNode, volume: VolumeId) -> pb::ShareStorageReply {
    let now = joined.node.clock.boot();
    let watch = joined.limits.of(volume);
    let has_service = joined.limits.has_service(now);
    let progress = watch.progress(now).unwrap_or_default().to_owned();
    let is_pending = !progress.is_empty()
        || has_service && watch.is_behind(&wanted_limits(&joined.cluster.state(), volume));
    let conditions = if is_pending { Vec::new() } else { observe(joined, volume).await };
    pb::ShareStorageReply { conditions, is_pending, progress, has_service, ..Default::default() }
}

/// Also records the result for the status.
pub(crate) async fn observe(joined: &JoinedNode, volume: VolumeId) -> Vec<pb::ShareCondition> {
    let node = &*joined.node;
    let state = node.cluster.state();
    let wanted = wanted_limits(&state, volume);
    let observer = Observer { joined, volume, watch: joined.limits.of(volume) };
    let wanted_homes = wanted_homes(&state, volume);
    let mut conditions = Vec::new();
    let mut homes = BTreeMap::new();
    for (path, home_limit) in &wanted_homes {
        homes.insert(path.as_str(), observer.judge_homes(path, *home_limit, &wanted).await);
    }
    let is_due = homes
        .values()
        .any(|(_, found)| found.as_ref().is_some_and(|difference| difference.is_for_service));
    joined.limits.set_homes_due(volume, is_due, node.clock.boot());
    for share in state.configured_shares().filter(|share| share.settings.volume == volume) {
        let path = directory_of(&share.settings);
        let limit = share.settings.policy.size_limit.and(wanted.get(path).copied());
        let homes = homes.get(path);
        let own = observer
            .judge_share(path, limit, homes.map_or(0, |(budget, _)| budget.uncounted))
            .await;
        let of_homes = homes.filter(|_| share.settings.policy.home_directories);
        let of_homes =
            of_homes.and_then(|(_, difference)| observer.report_homes(path, difference.as_ref()));
        for condition in own.into_iter().chain(of_homes) {
            conditions.push(pb::ShareCondition { share: share.settings.name.clone(), ..condition });
        }
    }
    for change in
        observer.watch.changes.values().filter(|change| !wanted.contains_key(&change.path))
    {
        conditions.extend(observer.judge_removal(change).await);
    }
    // The status has room only for the first ones.
    conditions.sort_by_key(|condition| condition.kind);
    joined.limits.set_conditions(volume, conditions.clone());
    conditions
}

struct Observer<'j> {
    joined: &'j JoinedNode,
    volume: VolumeId,
    watch: VolumeWatch,
}

impl Observer<'_> {
    /// Fails as the directory's lookup does. None if no quota is asked for.
    async fn look(
        &self,
        path: &str,
        reads_quota: bool,
    ) -> Result<Option<DirectoryQuota>, QuotaError> {
        let node = &self.joined.node;
        let path = VolumePath::parse(path)?;
        // The permit comes first: a volume that is held while the node has no lease could not be given up.
        let permit = node.gate.enter_for_lookup().await.map_err(|_| VfsError::Unavailable)?;
        let volume = node.volume(self.volume).ok_or(VfsError::Unavailable)?;
        volume.with(&permit).share_root(node.issuer(), &path).await?;
        if !reads_quota {
            return Ok(None);
        }
        volume.with(&permit).quota(node.issuer(), &path).await.map(Some)
    }

    fn condition(&self, kind: Kind, path: &str) -> pb::ShareCondition {
        let path = path.to_owned();
        pb::ShareCondition { volume: self.volume.0, path, kind: kind.into(), ..Default::default() }
    }

    /// The latest survey, or a new one if that has expired. None if the directory cannot be read, which is reported otherwise.
    async fn survey(&self, path: &str) -> Option<Arc<HomeSurvey>> {
        let clock = &self.joined.node.clock;
        let started_at = clock.boot();
        if let Some((survey, _)) =
            self.watch.home_surveys.get(path).filter(|(_, until)| started_at < *until)
        {
            return Some(Arc::clone(survey));
        }
        let survey = Arc::new(HomeSurvey::take(&self.joined.node, self.volume, path).await.ok()?);
        let until = started_at + clock.boot().saturating_sub(started_at) * SURVEY_PAUSE_FACTOR;
        self.joined.limits.keep_survey(self.volume, path, Arc::clone(&survey), until);
        Some(survey)
    }

    /// `limits` are those of all shares' directories.
    async fn judge_homes(
        &self,
        path: &str,
        home_limit: Option<u64>,
        limits: &BTreeMap<String, u64>,
    ) -> (HomeBudget, Option<HomeDifference>) {
        let own = self.look(path, true).await.ok().flatten().filter(|quota| quota.limit.is_some());
        let share = limits.get(path).copied().zip(own);
        let is_needed = home_limit.is_some() || share.is_some_and(|(_, own)| !own.covers_nested);
        let survey = if is_needed { self.survey(path).await } else { None };
        let Some(survey) = survey else { return Default::default() };
        let budget = HomeBudget::new(home_limit, share, survey.quotas());
        let needs_quota = home_limit.is_some_and(|limit| !self.exceeds_volume(limit));
        let difference = survey.difference(&budget, needs_quota, limits).or_else(|| {
            let (limit, own) = share?;
            let cause = "the share's own quota does not allow for its home directories".to_owned();
            let differs = own.is_within(limit) && !budget.share_target(limit).is_met_by(&own);
            differs.then_some(HomeDifference { cause, is_for_service: true })
        });
        (budget, difference)
    }

    /// Each new user makes a difference for some seconds. That is no problem while the service follows.
    fn report_homes(
        &self,
        path: &str,
        difference: Option<&HomeDifference>,
    ) -> Option<pb::ShareCondition> {
        let now = self.joined.node.clock.boot();
        let key = pb::LimitOrder::path_of_homes(path);
        let is_overdue =
            self.watch.homes_due_since.is_some_and(|since| now >= since + HOMES_PATIENCE);
        let has_service = self.joined.limits.has_service(now);
        // Without the service, no pass withdraws an obstacle that has ended.
        let obstacle =
            self.watch.obstacles.get(&key).filter(|_| has_service || difference.is_some());
        let reason = match (obstacle, difference) {
            (Some(obstacle), _) => obstacle.clone(),
            (None, Some(difference)) if !difference.is_for_service => difference.cause.clone(),
            (None, Some(difference)) if is_overdue || !has_service => {
                self.reason(&key, &difference.cause)
            }
            (None, _) => return None,
        };
        Some(pb::ShareCondition { reason, ..self.condition(Kind::HomesUnenforced, path) })
    }

    /// `in_homes` are the bytes of home directories that the share's own quota does not count. That quota is lower by them.
    async fn judge_share(
        &self,
        path: &str,
        limit: Option<u64>,
        in_homes: u64,
    ) -> Option<pb::ShareCondition> {
        let found = self.look(path, limit.is_some()).await;
        if matches!(&found, Err(QuotaError::Storage(error)) if is_missing(error)) {
            return Some(self.condition(Kind::MissingDirectory, path));
        }
        let limit = limit?;
        let is_set = |quota: &DirectoryQuota| {
            quota.has_limit(limit) || in_homes > 0 && quota.is_within(limit)
        };
        let cause = match found {
            Ok(quota) => match quota? {
                quota if is_set(&quota) && quota.is_counted => {
                    return self.judge_use(path, limit, quota.used.saturating_add(in_homes));
                }
                quota if is_set(&quota) => "btrfs calls its quotas inconsistent".to_owned(),
                DirectoryQuota { limit: Some(other), .. } => {
                    format!("its quota is {}", format_bytes(other))
                }
                DirectoryQuota { limit: None, .. } => "it has no quota".to_owned(),
            },
            // The health of the volume is reported separately.
            Err(QuotaError::Storage(VfsError::Unavailable)) => return None,
            Err(QuotaError::Unsupported) if self.exceeds_volume(limit) => return None,
            Err(error) => error.to_string(),
        };
        let reason = self.reason(path, &cause);
        Some(pb::ShareCondition { reason, limit, ..self.condition(Kind::Unenforced, path) })
    }

    /// Nobody can reach such a limit, and XFS does not show it.
    fn exceeds_volume(&self, limit: u64) -> bool {
        let node = &self.joined.node;
        let space = node.volume_conditions.get(self.volume, node.clock.boot()).space;
        space.is_some_and(|space| limit >= space.total)
    }

    fn judge_use(&self, path: &str, limit: u64, used: u64) -> Option<pb::ShareCondition> {
        let available = limit.saturating_sub(used);
        let kind = match available {
            _ if available < FULL_BELOW_BYTES_MAX.min(limit / 50) => Kind::Full,
            _ if available <= limit / 10 => Kind::NearlyFull,
            _ => return None,
        };
        Some(pb::ShareCondition { limit, available, ..self.condition(kind, path) })
    }

    async fn judge_removal(&self, change: &pb::LimitOrder) -> Option<pb::ShareCondition> {
        let path = &change.path;
        if change.had_homes && !change.has_homes {
            let former = change.former_home_limit.or(change.former_limit)?;
            let survey = self.survey(path).await?;
            if let Some(home) = survey
                .homes
                .iter()
                .find(|home| home.quota.as_ref().is_ok_and(|quota| quota.is_within(former)))
            {
                let reason = self.reason(path, "its limit was removed");
                return Some(pb::ShareCondition {
                    reason,
                    limit: former,
                    ..self.condition(Kind::StaleQuota, home.path.as_str())
                });
            }
        }
        let limit = change.former_limit?;
        match self.look(path, true).await {
            Ok(Some(quota))
                if quota.has_limit(limit) || change.had_homes && quota.is_within(limit) =>
            {
                let reason = self.reason(path, "its limit was removed");
                Some(pb::ShareCondition { reason, limit, ..self.condition(Kind::StaleQuota, path) })
            }
            Ok(_) => {
                self.joined.limits.forget_removal(self.volume, path);
                None
            }
            Err(_) => None,
        }
    }

    /// What the service has found is more exact than the `cause` that the node sees.
    fn reason(&self, path: &str, cause: &str) -> String {
        let now = self.joined.node.clock.boot();
        let node = self.joined.cluster.incarnation().node.0;
        if let Some(obstacle) = self.watch.obstacles.get(path) {
            obstacle.clone()
        } else if self.watch.progress(now).is_some() {
            "files are being counted for a quota".to_owned()
        } else if !self.joined.limits.has_service(now) {
            format!(
                "{cause}, and no maintenance service runs on {}. Start holdfast-maintenance.service \
                 there, or run `holdfast maintenance reconcile` as root",
                describe_logged_host(
                    &self.joined.cluster.state(),
                    self.joined.cluster.incarnation().node
                )
            )
        } else if self.watch.failure.is_empty() {
            format!("{cause}. The maintenance service of node {node} is about to correct that")
        } else {
            self.watch.failure.clone()
        }
    }
}
