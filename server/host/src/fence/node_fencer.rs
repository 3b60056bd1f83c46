//! The fencer of one node. It uses the fencer of its host, the configured methods, or one after the other.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::{FenceProof, NodeIdentity, NodeLife};
use holdfast_cluster::ports::{Clock, FenceError, Fencer};
use holdfast_proto::types::VolumeId;
use tokio::time::{Instant, sleep};

use super::cephfs::CephFsFencer;
use super::history::FenceLog;
use super::method::{self, FenceContext, MethodFencer};
use super::same_host::SameHostFencer;
use super::watchdog_device::{self, WatchdogFencer};
use crate::config::{FenceCommand, FenceSettings, FenceUse, WatchdogSettings};
use crate::mounts::MountTable;

/// How often the fence methods are checked while they work.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How often they are checked while one of them does not.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The fencer port of a real node.
pub struct NodeFencer {
    same_host: SameHostFencer,
    common: Way,
    /// Volumes with a fence method of their own.
    apart: BTreeMap<VolumeId, Way>,
    /// All volumes that this node knows.
    volumes: BTreeSet<VolumeId>,
    watchdog: WatchdogFencer,
    own_watchdog: Option<WatchdogSettings>,
    /// The path of each volume that has such a command.
    unfence_commands: BTreeMap<PathBuf, FenceCommand>,
    clock: Arc<dyn Clock>,
    log: Arc<FenceLog>,
}

/// How nodes are cut off from a volume.
struct Way {
    method: Option<Arc<dyn MethodFencer>>,
    used: FenceUse,
}

impl Way {
    fn cephfs(&self) -> Option<Arc<CephFsFencer>> {
        self.method.clone()?.as_cephfs()
    }
}

impl NodeFencer {
    /// Creates the fencer for all volumes of the context. Without a method, it can fence only nodes of this host.
    pub fn new(settings: &FenceSettings, context: FenceContext) -> NodeFencer {
        let build = |method, volume: Option<VolumeId>| {
            let mut volumes = context.volumes.clone();
            volumes.retain(|id, _| settings.apart.contains_key(id).then_some(*id) == volume);
            method::build(method, FenceContext { volume, volumes, ..context.clone() })
        };
        let volumes = context.volumes.keys().copied().collect();
        let unfenced = context.volumes.iter();
        let unfenced = unfenced
            .filter_map(|(id, path)| Some((path.clone(), settings.unfence_command(*id)?.clone())));
        let unfence_commands = unfenced.collect();
        let method = settings.method.as_ref().map(|method| build(method, None));
        let common = Way { method, used: settings.used };
        let apart = settings.apart.iter().map(|(volume, own)| {
            (*volume, Way { method: Some(build(&own.method, Some(*volume))), used: own.used })
        });
        let apart = apart.collect();
        let watchdog = WatchdogFencer::new(context.clone());
        let own_watchdog = settings.watchdog.clone();
        let FenceContext { process, clock, log, .. } = context;
        let same_host = SameHostFencer::new(process.boot_id, clock.clone(), log.clone());
        NodeFencer {
            same_host,
            common,
            apart,
            volumes,
            watchdog,
            own_watchdog,
            unfence_commands,
            clock,
            log,
        }
    }

    /// The built-in fence, if that is the volume's method.
    pub(super) fn cephfs(&self, volume: VolumeId) -> Option<Arc<CephFsFencer>> {
        self.apart.get(&volume).unwrap_or(&self.common).cephfs()
    }

    /// Why methods could not fence a node now, with the remedies. Empty if all of them could.
    pub async fn check(&self) -> Vec<String> {
        let apart = self.apart.iter().map(|(volume, way)| (format!("volume {}: ", volume.0), way));
        let mut problems = Vec::new();
        for (prefix, way) in std::iter::once((String::new(), &self.common)).chain(apart) {
            if let Some(method) = &way.method
                && let Err(problem) = method.check().await
            {
                problems.push(prefix + &problem);
            }
        }
        for (path, command) in &self.unfence_commands {
            problems.extend(
                command.check_program_for_root().and_then(|()| MountTable::check_fstab(path)).err(),
            );
        }
        problems
            .extend(self.own_watchdog.as_ref().and_then(|own| watchdog_device::check(own).err()));
        problems
    }

    /// Checks the methods at intervals, and keeps the result in the fence log for the status. Never returns.
    pub async fn keep_checking(self: Arc<Self>) {
        loop {
            let problems = self.check().await;
            let interval = if problems.is_empty() { CHECK_INTERVAL } else { RECHECK_INTERVAL };
            self.log.set_problems(problems);
            sleep(interval).await;
        }
    }

    /// The volume and its method, if `volumes` is one volume with a method of its own. Such a
    /// volume is fenced alone.
    fn own(&self, volumes: &[VolumeId]) -> Option<(VolumeId, &Way)> {
        let [volume] = volumes else { return None };
        Some((*volume, self.apart.get(volume)?))
    }

    async fn try_once(
        &self,
        life: NodeLife,
        identity: &NodeIdentity,
        volumes: &[VolumeId],
        way: &Way,
    ) -> Result<FenceProof, FenceError> {
        if self.same_host.has_rebooted_since(identity) {
            // The old client's session would keep other clients waiting for a minute.
            if let Some(cephfs) = way.cephfs()
                && let Err(error) = cephfs.fence(life, identity).await
            {
                tracing::warn!(%error, "cannot evict the client of the host's earlier boot");
            }
            let proof = self.same_host.fence(life, identity).await?;
            // For such an incarnation, the log accepts only the proof of a command. A reboot proves
            // as much. The command would cut off, or switch off, the host that has come back.
            return Ok(match demands_command(identity, volumes) {
                true => FenceProof::Command { exit_status: 0 },
                false => proof,
            });
        }
        let Some(method) = &way.method else {
            return self.same_host.fence(life, identity).await;
        };
        if way.used == FenceUse::Process && !demands_command(identity, volumes) {
            match self.same_host.fence(life, identity).await {
                Ok(proof) => return Ok(proof),
                // The node is another host's, or its process hangs in the kernel. The site's
                // command may still succeed.
                Err(error) => tracing::info!(
                    %error,
                    "cannot prove the end of the node's process: running the fence command"
                ),
            }
        }
        method.fence(life, identity).await?;
        Ok(FenceProof::Command { exit_status: 0 })
    }
}

/// True if the incarnation declared at its join that only a command proves its end on one of the
/// volumes. An empty list stands for all volumes. The configuration may have changed since.
fn demands_command(identity: &NodeIdentity, volumes: &[VolumeId]) -> bool {
    let is_meant = |volume: &VolumeId| volumes.is_empty() || volumes.contains(volume);
    identity.fenced_by_command || identity.volumes_by_command.iter().any(is_meant)
}

#[async_trait]
impl Fencer for NodeFencer {
    fn prepare(&self, life: NodeLife, identity: &NodeIdentity) {
        self.same_host.prepare(life, identity);
        let ways = std::iter::once(&self.common).chain(self.apart.values());
        for method in ways.filter_map(|way| way.method.as_ref()) {
            method.prepare(life, identity);
        }
    }

    async fn ended(&self, life: NodeLife, identity: &NodeIdentity) {
        self.same_host.ended(life, identity).await;
    }

    fn groups(&self, held: &BTreeSet<VolumeId>) -> Vec<Vec<VolumeId>> {
        if self.apart.is_empty() {
            return vec![Vec::new()];
        }
        // If the node holds nothing, the proof for any volume is enough.
        let volumes = if held.is_empty() { &self.volumes } else { held };
        let (own, common): (Vec<VolumeId>, Vec<VolumeId>) =
            volumes.iter().copied().partition(|volume| self.apart.contains_key(volume));
        let common = (!common.is_empty()).then_some(common);
        own.into_iter().map(|volume| vec![volume]).chain(common).collect()
    }

    fn has_rebooted_since(&self, identity: &NodeIdentity) -> bool {
        self.same_host.has_rebooted_since(identity)
    }

    fn spares_successor(&self, identity: &NodeIdentity) -> bool {
        !identity.storage_clients.is_empty()
            && self.volumes.iter().all(|volume| self.cephfs(*volume).is_some())
    }

    fn may_leave_running(&self, identity: &NodeIdentity, volumes: &[VolumeId]) -> bool {
        let way = self.own(volumes).map_or(&self.common, |(_, way)| way);
        let kills = way.used == FenceUse::Process
            && !demands_command(identity, volumes)
            && self.same_host.can_tell(identity);
        let has_means = way.method.is_some() || self.watchdog.covers(identity);
        has_means && !kills && !self.same_host.has_rebooted_since(identity)
    }

    async fn fence(
        &self,
        life: NodeLife,
        identity: &NodeIdentity,
        volumes: &[VolumeId],
    ) -> Result<FenceProof, FenceError> {
        let own = self.own(volumes);
        let way = own.map_or(&self.common, |(_, way)| way);
        let begun = Instant::now();
        let tried = self.try_once(life, identity, volumes, way).await;
        let Err(FenceError::NotMine(_, why) | FenceError::NoProof(_, why)) = &tried else {
            return tried;
        };
        // Only then has the caller recorded the attempt in the log, which revokes the lease until this call returns.
        let is_lease_revoked =
            self.may_leave_running(identity, volumes) && !self.watchdog.is_own_node(life);
        let awaits_watchdog = is_lease_revoked && self.watchdog.covers(identity);
        if way.method.is_some() || !awaits_watchdog {
            let volume = own.map(|(volume, _)| volume);
            self.log.add_failure(life, volume, self.clock.wall(), why.clone());
        }
        if !awaits_watchdog {
            return tried;
        }
        self.watchdog.await_reset(life, identity, begun).await;
        // The log has one kind of proof for everything that cuts a node off from outside.
        Ok(FenceProof::Command { exit_status: 0 })
    }
}
