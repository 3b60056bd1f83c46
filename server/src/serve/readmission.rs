//! Prepares the storage for a join: restores this host's access after a fence, then opens the
//! volumes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_admin::{AdoptError, VolumesView};
use holdfast_cluster::command::{NodeIdentity, StorageClient, VolumeTrouble, VolumeTroubleKind};
use holdfast_cluster::ports::StorageCheck;
use holdfast_cluster::signal::OnceSignal;
use holdfast_host::config::NodeConfig;
use holdfast_host::fence::{FenceRecovery, NodeFencer, terminate_process};
use holdfast_proto::types::VolumeId;

use super::storage::VolumeManager;

pub struct StorageReadmission {
    pub volumes: Arc<VolumeManager>,
    /// `None` if no volume's access is restored automatically after a fence.
    fence_cycle: Option<FenceRecovery>,
    max_rejoin_delay: Duration,
    /// The earlier incarnation, if it was fenced. Set before `may_restore` is raised.
    fenced_identity: OnceLock<NodeIdentity>,
    may_restore: OnceSignal,
    /// Raised once the version barrier lets the node use its storage.
    may_begin: OnceSignal,
    /// Set when the volumes are open, through the mounts of these clients.
    clients: OnceLock<Vec<StorageClient>>,
}

impl StorageReadmission {
    /// Begins to wait for the storage, in a task that ends with the process. The node votes
    /// meanwhile.
    pub fn start(
        config: &NodeConfig,
        volumes: VolumeManager,
        fencer: &NodeFencer,
    ) -> Arc<StorageReadmission> {
        let storage = Arc::new(StorageReadmission {
            volumes: Arc::new(volumes),
            fence_cycle: FenceRecovery::new(config, fencer),
            max_rejoin_delay: config.fence.max_rejoin_delay(),
            fenced_identity: OnceLock::new(),
            may_restore: OnceSignal::default(),
            may_begin: OnceSignal::default(),
            clients: OnceLock::new(),
        });
        tokio::spawn(storage.clone().run());
        storage
    }

    async fn run(self: Arc<Self>) {
        self.may_begin.wait().await;
        let Some(cycle) = &self.fence_cycle else { return self.volumes.wait_until_found().await };
        self.may_restore.wait().await;
        let clients = cycle.restore_mounts(self.fenced_identity.get()).await;
        let open = async {
            self.volumes.wait_until_found().await;
            // If the storage clients are unchanged, the volumes were opened through their mounts.
            if let Err(reason) = cycle.check_mounts_unchanged().await {
                return reason;
            }
            self.clients.get_or_init(|| clients);
            std::future::pending().await
        };
        let reason = tokio::select! {
            biased;
            reason = cycle.await_mount_loss() => reason,
            reason = open => reason,
        };
        exit_to_be_fenced(&reason.to_string());
    }

    /// The volumes that are fenced by eviction. Only the node's next incarnation asks for new mounts of them.
    pub fn evictable_volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.fence_cycle.iter().flat_map(FenceRecovery::evictable_volumes)
    }

    /// Called before a node that has lost a volume leaves the cluster. Exits instead if the node's
    /// storage clients must be evicted by a fence.
    pub fn exit_if_eviction_is_required(&self) {
        if self.evictable_volumes().next().is_some() {
            exit_to_be_fenced("a volume is lost");
        }
    }

    fn cycle_troubles(&self) -> Vec<(VolumeId, String)> {
        self.fence_cycle.as_ref().map(FenceRecovery::wait_reasons).unwrap_or_default()
    }
}

fn exit_to_be_fenced(reason: &str) -> ! {
    terminate_process(format!("{reason}: the node has to be fenced, and to start with a new mount"))
}

impl StorageCheck for StorageReadmission {
    fn begin(&self) {
        self.may_begin.raise();
    }

    fn volume_troubles(&self) -> Vec<VolumeTrouble> {
        if self.fence_cycle.is_none() || self.clients.get().is_some() {
            return StorageCheck::volume_troubles(&*self.volumes);
        }
        let mut reasons = VolumesView::troubles(self);
        if reasons.is_empty() {
            let unanswered = |volume| (volume, "the storage has not answered yet".to_owned());
            reasons = self.paths().into_keys().map(unanswered).collect();
        }
        let trouble =
            |(volume, reason)| VolumeTrouble { volume, kind: VolumeTroubleKind::Missing, reason };
        reasons.into_iter().map(trouble).collect()
    }

    fn max_rejoin_delay(&self) -> Option<Duration> {
        self.fence_cycle.as_ref().map(|_| self.max_rejoin_delay)
    }

    fn restore(&self, fenced: Option<NodeIdentity>) {
        if let Some(identity) = fenced {
            self.fenced_identity.get_or_init(|| identity);
        }
        self.may_restore.raise();
    }

    fn storage_clients(&self) -> Vec<StorageClient> {
        self.clients.get().cloned().unwrap_or_default()
    }
}

#[async_trait]
impl VolumesView for StorageReadmission {
    /// Until the storage may be restored, the node waits for the cluster, not for its volumes.
    fn are_all_found(&self) -> bool {
        self.volumes.are_all_found()
            || (self.fence_cycle.is_some() && !self.may_restore.is_raised())
    }

    fn troubles(&self) -> Vec<(VolumeId, String)> {
        [self.cycle_troubles(), VolumesView::troubles(&*self.volumes)].concat()
    }

    fn paths(&self) -> BTreeMap<VolumeId, PathBuf> {
        self.volumes.paths()
    }

    async fn adopt(&self, volume: VolumeId, has_other_storage: bool) -> Result<(), AdoptError> {
        self.volumes.adopt(volume, has_other_storage).await
    }
}
