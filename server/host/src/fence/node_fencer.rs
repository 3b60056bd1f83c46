//! The fencer of one node. For an incarnation and a group of volumes, it takes the first of these that produces a
//! proof:
//!
//! - The incarnation ran on this host, and the host has rebooted since.
//! - The incarnation is a process of this host, which is killed. This step is skipped if a method is configured and
//!   either the policy or the incarnation's own declaration requires it.
//! - The configured fence method of the volumes succeeds.
//! - The incarnation declared a watchdog device, and enough time has passed for it to reset the host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::{FenceProof, NodeIdentity, NodeIncarnation};
use holdfast_cluster::ports::{Clock, FenceError, Fencer};
use holdfast_proto::types::VolumeId;
use holdfast_system::program::ExternalCommand;
use tokio::time::{Instant, sleep};

use super::cephfs::CephFsFencer;
use super::history::FenceHistory;
use super::method::{self, FenceContext, MethodFencer};
use super::missing;
use super::same_host::SameHostFencer;
use super::watchdog_device::{self, WatchdogFencer};
use crate::config::external_command;
use crate::config::{FencePolicy, FenceSettings, WatchdogSettings};
use crate::mounts;

/// How often the fence methods are checked while they work.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How often the fence methods are checked while one of them does not work.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The implementation of the [`Fencer`] port outside the simulation.
pub struct NodeFencer {
    same_host: SameHostFencer,
    /// Applies to all volumes without a fence method of their own.
    default_fencer: VolumeFencer,
    /// Volumes with a fence method of their own.
    per_volume: BTreeMap<VolumeId, VolumeFencer>,
    /// All volumes in this node's configuration.
    volumes: BTreeSet<VolumeId>,
    /// Waits for the watchdog devices of other hosts.
    watchdog: WatchdogFencer,
    /// The watchdog device of this host, which is only checked here.
    own_watchdog: Option<WatchdogSettings>,
    /// The unfence commands, by the path of their volume. They are only checked here: the mount helper runs them.
    unfence_commands: BTreeMap<PathBuf, ExternalCommand>,
    clock: Arc<dyn Clock>,
    history: Arc<FenceHistory>,
}

/// How nodes are cut off from a volume.
struct VolumeFencer {
    /// `None`: no method is configured.
    method: Option<Arc<dyn MethodFencer>>,
    /// Whether killing a process of this host is tried first, or the method is always run.
    policy: FencePolicy,
}

impl VolumeFencer {
    fn cephfs(&self) -> Option<Arc<CephFsFencer>> {
        self.method.clone()?.as_cephfs()
    }
}

impl NodeFencer {
    /// Creates the fencer for all volumes of the context. Without a method, it can fence only nodes of this host.
    pub fn new(settings: &FenceSettings, context: FenceContext) -> NodeFencer {
        let build = |method, volume: Option<VolumeId>| {
            let mut volumes = context.volumes.clone();
            volumes.retain(|id, _| settings.per_volume.contains_key(id).then_some(*id) == volume);
            method::build_fencer(method, FenceContext { volume, volumes, ..context.clone() })
        };
        let volumes = context.volumes.keys().copied().collect();
        let unfence_commands = context
            .volumes
            .iter()
            .filter_map(|(id, path)| Some((path.clone(), settings.unfence_command(*id)?.clone())))
            .collect();
        let method = settings.method.as_ref().map(|method| build(method, None));
        let default_fencer = VolumeFencer { method, policy: settings.policy };
        let per_volume = settings.per_volume.iter().map(|(volume, volume_fence)| {
            (
                *volume,
                VolumeFencer {
                    method: Some(build(&volume_fence.method, Some(*volume))),
                    policy: volume_fence.policy,
                },
            )
        });
        let per_volume = per_volume.collect();
        let watchdog = WatchdogFencer::new(context.clone());
        let own_watchdog = settings.watchdog.clone();
        let FenceContext { process, clock, history, .. } = context;
        let same_host = SameHostFencer::new(process.boot_id, clock.clone(), history.clone());
        NodeFencer {
            same_host,
            default_fencer,
            per_volume,
            volumes,
            watchdog,
            own_watchdog,
            unfence_commands,
            clock,
            history,
        }
    }

    /// The CephFS fencer, if that is the volume's method.
    pub(super) fn cephfs(&self, volume: VolumeId) -> Option<Arc<CephFsFencer>> {
        self.per_volume.get(&volume).unwrap_or(&self.default_fencer).cephfs()
    }

    /// Checks the fence methods, the unfence commands and the watchdog device. Returns each problem with its remedy.
    pub async fn check(&self) -> Vec<String> {
        let per_volume = self
            .per_volume
            .iter()
            .map(|(volume, fencer)| (format!("volume {}: ", volume.0), fencer));
        let mut problems = Vec::new();
        for (prefix, fencer) in
            std::iter::once((String::new(), &self.default_fencer)).chain(per_volume)
        {
            if let Some(method) = &fencer.method
                && let Err(problem) = method.check().await
            {
                problems.push(format!("{prefix}{problem}"));
            }
        }
        for (path, command) in &self.unfence_commands {
            if let Err(problem) = external_command::check_program_for_root(&command.program) {
                problems.push(problem.to_string());
            } else if let Err(problem) = mounts::check_fstab(path) {
                problems.push(problem.to_string());
            }
        }
        if let Some(settings) = &self.own_watchdog
            && let Err(problem) = watchdog_device::check_device(settings)
        {
            problems.push(problem.to_string());
        }
        problems
    }

    /// Checks the methods at intervals, and records the result in the [`FenceHistory`] for the status. Never returns.
    pub async fn check_periodically(self: Arc<Self>) {
        loop {
            let problems = self.check().await;
            let interval = if problems.is_empty() { CHECK_INTERVAL } else { RECHECK_INTERVAL };
            self.history.record_check_result(problems);
            sleep(interval).await;
        }
    }

    /// The volume and its method, if `volumes` is one volume with a method of its own. Such a
    /// volume is fenced alone.
    fn dedicated_fencer(&self, volumes: &[VolumeId]) -> Option<(VolumeId, &VolumeFencer)> {
        let [volume] = volumes else { return None };
        Some((*volume, self.per_volume.get(volume)?))
    }

    /// Tries every source of a proof except the watchdog device, in the order of the module's documentation.
    async fn fence_actively(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        volumes: &[VolumeId],
        fencer: &VolumeFencer,
    ) -> Result<FenceProof, FenceError> {
        if self.same_host.has_rebooted_since(identity) {
            // The old client's session would keep other clients waiting for a minute.
            if let Some(cephfs) = fencer.cephfs()
                && let Err(error) = cephfs.fence(incarnation, identity).await
            {
                tracing::warn!(%error, "cannot evict the client of the host's earlier boot");
            }
            let proof = self.same_host.fence(incarnation, identity).await?;
            // If the incarnation requires a command's proof, the log accepts no other kind. A reboot proves as much, so
            // it is reported as one. Running the command would cut off, or turn off, the host that has just come back.
            return Ok(match requires_command_proof(identity, volumes) {
                true => FenceProof::Command { exit_status: 0 },
                false => proof,
            });
        }
        let Some(method) = &fencer.method else {
            return self.same_host.fence(incarnation, identity).await.map_err(
                |error| match error {
                    FenceError::Unsupported(_, detail) => FenceError::Unsupported(
                        incarnation,
                        missing::explain_loss(incarnation.node, &detail),
                    ),
                    error @ FenceError::NoProof(..) => error,
                },
            );
        };
        if fencer.policy == FencePolicy::KillLocalProcess
            && !requires_command_proof(identity, volumes)
        {
            match self.same_host.fence(incarnation, identity).await {
                Ok(proof) => return Ok(proof),
                // The node runs on another host, or its process hangs in the kernel. The method may still succeed.
                Err(error) => tracing::info!(
                    %error,
                    "cannot prove the end of the node's process: fencing it at the storage"
                ),
            }
        }
        method.fence(incarnation, identity).await?;
        Ok(FenceProof::Command { exit_status: 0 })
    }
}

/// True if the incarnation declared at its join that only a fence method proves its end on one of the volumes. An empty
/// list stands for all volumes. The declaration counts, because the configuration may have changed since.
fn requires_command_proof(identity: &NodeIdentity, volumes: &[VolumeId]) -> bool {
    let is_requested = |volume: &VolumeId| volumes.is_empty() || volumes.contains(volume);
    identity.requires_fence_command || identity.fence_command_volumes.iter().any(is_requested)
}

#[async_trait]
impl Fencer for NodeFencer {
    fn prepare(&self, incarnation: NodeIncarnation, identity: &NodeIdentity) {
        self.same_host.prepare(incarnation, identity);
        let fencers = std::iter::once(&self.default_fencer).chain(self.per_volume.values());
        for method in fencers.filter_map(|fencer| fencer.method.as_ref()) {
            method.prepare(incarnation, identity);
        }
    }

    async fn wait_for_exit(&self, incarnation: NodeIncarnation, identity: &NodeIdentity) {
        self.same_host.wait_for_exit(incarnation, identity).await;
    }

    /// The groups that are fenced concurrently: each volume with a method of its own, and all others together. An empty
    /// group stands for all volumes.
    fn volume_groups(&self, volumes_in_use: &BTreeSet<VolumeId>) -> Vec<Vec<VolumeId>> {
        if self.per_volume.is_empty() {
            return vec![Vec::new()];
        }
        // If the node uses no volume, the proof for any volume is enough.
        let volumes = if volumes_in_use.is_empty() { &self.volumes } else { volumes_in_use };
        let (dedicated, shared): (Vec<VolumeId>, Vec<VolumeId>) =
            volumes.iter().copied().partition(|volume| self.per_volume.contains_key(volume));
        let shared = (!shared.is_empty()).then_some(shared);
        dedicated.into_iter().map(|volume| vec![volume]).chain(shared).collect()
    }

    fn has_rebooted_since(&self, identity: &NodeIdentity) -> bool {
        self.same_host.has_rebooted_since(identity)
    }

    /// True if the fence cannot hit a later incarnation on the same host. Only the eviction of CephFS clients is that
    /// precise.
    fn spares_successor(&self, identity: &NodeIdentity) -> bool {
        !identity.storage_clients.is_empty()
            && self.volumes.iter().all(|volume| self.cephfs(*volume).is_some())
    }

    fn is_restart_a_proof(&self, identity: &NodeIdentity, volumes: &[VolumeId]) -> bool {
        !requires_command_proof(identity, volumes)
    }

    /// True if the fence may cut the incarnation off while its process keeps running. The caller must then record the
    /// attempt in the log first, so that the incarnation gets no further lease.
    fn may_leave_running(&self, identity: &NodeIdentity, volumes: &[VolumeId]) -> bool {
        let fencer =
            self.dedicated_fencer(volumes).map_or(&self.default_fencer, |(_, fencer)| fencer);
        let kills_process = fencer.policy == FencePolicy::KillLocalProcess
            && !requires_command_proof(identity, volumes)
            && self.same_host.can_observe_exit(identity);
        let can_fence_externally =
            fencer.method.is_some() || self.watchdog.can_rely_on_reset(identity);
        can_fence_externally && !kills_process && !self.same_host.has_rebooted_since(identity)
    }

    async fn fence(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        volumes: &[VolumeId],
    ) -> Result<FenceProof, FenceError> {
        let dedicated = self.dedicated_fencer(volumes);
        let fencer = dedicated.map_or(&self.default_fencer, |(_, fencer)| fencer);
        let started_at = Instant::now();
        let result = self.fence_actively(incarnation, identity, volumes, fencer).await;
        let Err(FenceError::Unsupported(_, reason) | FenceError::NoProof(_, reason)) = &result
        else {
            return result;
        };
        // Waiting for the watchdog proves something only if the incarnation cannot renew its node lease meanwhile. The
        // caller ensures that by recording the attempt in the log, but only if `may_leave_running` is true and the
        // incarnation is not an earlier one of this node.
        let is_lease_revoked =
            self.may_leave_running(identity, volumes) && !self.watchdog.is_own_node(incarnation);
        let awaits_watchdog = is_lease_revoked && self.watchdog.can_rely_on_reset(identity);
        if fencer.method.is_some() || !awaits_watchdog {
            let volume = dedicated.map(|(volume, _)| volume);
            self.history.record_failure(incarnation, volume, self.clock.wall(), reason.clone());
        }
        if !awaits_watchdog {
            return result;
        }
        self.watchdog.await_reset(incarnation, identity, started_at).await;
        // The log has one kind of proof for everything that cuts a node off from outside.
        Ok(FenceProof::Command { exit_status: 0 })
    }
}
