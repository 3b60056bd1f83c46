//! The handlers for size limits: between administrators, the node of a volume, and the root service of its host.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use holdfast_cluster::command::ShareSettings;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{FoldedName, NodeId, VolumeId};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use super::AdminService;
use crate::health::share_problem;
use crate::pb;
use crate::pb::share_condition::Kind as ConditionKind;
use crate::pb::share_storage_request::Kind;
use crate::refusals::refusal_status;
use crate::share_storage::{observation, orders};

/// How long one request waits for a pass, or for the need of one.
const WAIT_MAX: Duration = Duration::from_secs(4);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl AdminService {
    /// Runs `change`, and tells the nodes of the volumes which limits it has changed. The administrator has named the limit of
    /// the `confirmed` share.
    pub(super) async fn changing_limits<T>(
        &self,
        confirmed: Option<&ShareSettings>,
        change: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let before = self.cluster()?.state();
        let result = change.await;
        // An import that fails may have made some changes.
        let after = self.cluster()?.state();
        for volume in self.volumes_with_shares(&[&before, &after]) {
            let changes =
                orders::changes(&before, &after, volume, confirmed.filter(|_| result.is_ok()));
            if changes.is_empty() {
                continue;
            }
            let kind = Kind::Change(pb::LimitChanges { changes });
            let told =
                async { self.ask_storage(self.limit_node(volume).await?, volume, kind).await };
            if let Err(status) = told.await {
                // The change is committed. The node of the volume finds it in the log, and `await_limits` reports the delay.
                tracing::warn!(volume = volume.0, "a size limit has to wait: {}", status.message());
            }
        }
        result
    }

    /// Also the volumes of this node, which may have the quota of a removed share.
    fn volumes_with_shares(&self, states: &[&ClusterState]) -> BTreeSet<VolumeId> {
        let shares = states.iter().flat_map(|state| state.configured_shares());
        shares.map(|share| share.settings.volume).chain(self.volumes.iter().copied()).collect()
    }

    /// The acting node. If its host has no service, this node will do as well, and the command can act in the service's place.
    async fn limit_node(&self, volume: VolumeId) -> Result<NodeId, Status> {
        let status = self.own_status().await?;
        let acting = status.acting_node(volume.0);
        let has_service =
            |node: &pb::Node| Some(node.id) == acting && node.running_maintenance().is_some();
        if self.joined()?.node.volume(volume).is_some() && !status.nodes.iter().any(has_service) {
            return Ok(self.node);
        }
        acting.map(NodeId).ok_or_else(|| {
            Status::failed_precondition(format!("no node serves volume {} now", volume.0))
        })
    }

    pub(super) async fn wait_for_limits(
        &self,
        names: &[String],
    ) -> Result<pb::AwaitLimitsReply, Status> {
        let state = self.cluster()?.state();
        let names: Vec<FoldedName> = names.iter().map(|name| FoldedName::new(name)).collect();
        let is_named = |name: &str| names.is_empty() || names.contains(&FoldedName::new(name));
        let deadline = Instant::now() + WAIT_MAX;
        let mut reply = pb::AwaitLimitsReply::default();
        for volume in self.volumes_with_shares(&[&state]) {
            let limited = state.configured_shares().map(|share| &share.settings).filter(|share| {
                share.volume == volume
                    && share.policy.size_limit.or(share.policy.home_limit).is_some()
                    && is_named(&share.name)
            });
            let mut limited: Vec<&ShareSettings> = limited.collect();
            let found = match self.check_until(volume, deadline).await {
                Ok(found) => found,
                Err(status) => {
                    reply.warnings.extend(limited.iter().map(|share| {
                        format!(
                            "The size limit of share \"{}\" is NOT enforced yet: {}.",
                            share.name,
                            status.message()
                        )
                    }));
                    continue;
                }
            };
            if found.is_pending {
                reply.is_pending = true;
                reply.progress = found.progress;
                continue;
            }
            for condition in &found.conditions {
                let kind = condition.kind();
                if kind != ConditionKind::StaleQuota && !is_named(&condition.share) {
                    continue;
                }
                reply.warnings.push(share_problem(condition).advice);
                let is_unenforced =
                    matches!(kind, ConditionKind::Unenforced | ConditionKind::HomesUnenforced);
                if is_unenforced || kind == ConditionKind::MissingDirectory {
                    limited.retain(|share| share.name != condition.share);
                }
                if (is_unenforced || kind == ConditionKind::StaleQuota) && !found.has_service {
                    reply.volumes_without_service.push(volume.0);
                }
            }
            reply.enforced.extend(limited.into_iter().map(|share| share.name.clone()));
        }
        reply.volumes_without_service.dedup();
        Ok(reply)
    }

    async fn check_until(
        &self,
        volume: VolumeId,
        deadline: Instant,
    ) -> Result<pb::ShareStorageReply, Status> {
        let node = self.limit_node(volume).await?;
        loop {
            let found = self.ask_storage(node, volume, Kind::Check(pb::Done {})).await?;
            if !found.is_pending || Instant::now() >= deadline {
                return Ok(found);
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// For the commands of release 0.5.0.
    pub(super) async fn quota_of(&self, name: &str) -> Result<pb::ShareQuotaReply, Status> {
        if self.cluster()?.state().share_by_name(name).is_none() {
            return Err(refusal_status(CommandRefusal::NotFound, &format!("share \"{name}\"")));
        }
        let reply = self.wait_for_limits(&[name.to_owned()]).await?;
        Ok(pb::ShareQuotaReply { enforced: !reply.enforced.is_empty() })
    }

    /// Returns when this host has to make a pass over the quotas of a volume, or after a while.
    pub(super) async fn wait_for_pass(&self, volume: VolumeId) -> Result<pb::LimitPassDue, Status> {
        let joined = self.joined()?;
        let deadline = Instant::now() + WAIT_MAX;
        joined.limits.record_service(joined.node.clock.boot());
        loop {
            let mut changed = pin!(joined.limits.changed.notified());
            changed.as_mut().enable();
            let is_due = joined.node.volume(volume).is_some()
                && joined.limits.is_due(&joined.cluster.state(), volume, joined.node.clock.boot())
                && self.acting_node(volume).await? == Some(self.node);
            if is_due || Instant::now() >= deadline || timeout_at(deadline, changed).await.is_err()
            {
                return Ok(pb::LimitPassDue { is_due });
            }
        }
    }

    /// A node that has no quorum gives no orders, because its limits may be outdated.
    pub(super) async fn orders_for(&self, volume: VolumeId) -> Result<pb::LimitOrders, Status> {
        let state = self.current_state().await?;
        Ok(self.joined()?.limits.orders(&state, volume))
    }

    pub(super) async fn record_pass(&self, pass: pb::LimitPass) -> Result<(), Status> {
        let joined = self.joined()?;
        let finished = pass.orders.as_ref().filter(|_| pass.progress.is_empty());
        let volume = finished.map(|orders| VolumeId(orders.volume));
        joined.limits.record_pass(pass, joined.node.clock.boot());
        if let Some(volume) = volume {
            observation::observe(joined, volume).await;
        }
        Ok(())
    }
}
