//! The node's storage as the join sees it: first the host gets it back after a fence, then the volumes are opened.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_admin::VolumesView;
use holdfast_cluster::command::{NodeIdentity, StorageClient, VolumeTrouble, VolumeTroubleKind};
use holdfast_cluster::ports::StorageCheck;
use holdfast_cluster::signal::Signal;
use holdfast_host::config::NodeConfig;
use holdfast_host::fence::{FenceCycle, NodeFencer, end_process};
use holdfast_proto::types::VolumeId;

use super::storage::Storage;

pub struct ReadmittedStorage {
    pub volumes: Arc<Storage>,
    /// `None`: no volume comes back by itself.
    cycle: Option<FenceCycle>,
    max_rejoin_delay: Duration,
    /// The earlier incarnation, if it was fenced. Set before `may_restore` is raised.
    fenced: OnceLock<NodeIdentity>,
    may_restore: Signal,
    /// Set when the volumes are open, through the mounts of these clients.
    clients: OnceLock<Vec<StorageClient>>,
}

impl ReadmittedStorage {
    /// Begins to wait for the storage, in a task that ends with the process. The node votes meanwhile.
    pub fn begin(
        config: &NodeConfig,
        volumes: Storage,
        fencer: &NodeFencer,
    ) -> Arc<ReadmittedStorage> {
        let storage = Arc::new(ReadmittedStorage {
            volumes: Arc::new(volumes),
            cycle: FenceCycle::new(config, fencer),
            max_rejoin_delay: config.fence.max_rejoin_delay(),
            fenced: OnceLock::new(),
            may_restore: Signal::default(),
            clients: OnceLock::new(),
        });
        tokio::spawn(storage.clone().run());
        storage
    }

    async fn run(self: Arc<Self>) {
        let Some(cycle) = &self.cycle else { return self.volumes.wait().await };
        self.may_restore.wait().await;
        let clients = cycle.restore(self.fenced.get()).await;
        let open = async {
            self.volumes.wait().await;
            // The same client before and after the volumes were opened: they are open through it.
            if let Err(why) = cycle.confirm_mounts().await {
                return why;
            }
            self.clients.get_or_init(|| clients);
            std::future::pending().await
        };
        let why = tokio::select! {
            biased;
            why = cycle.mount_lost() => why,
            why = open => why,
        };
        end_to_be_fenced(&why);
    }

    /// Called before a node that has lost a volume leaves the cluster. Ends the process instead if it has to be fenced.
    pub fn end_if_clients_are_evicted(&self) {
        if self.cycle.as_ref().is_some_and(FenceCycle::evicts_clients) {
            end_to_be_fenced("a volume is lost");
        }
    }

    fn cycle_troubles(&self) -> Vec<(VolumeId, String)> {
        self.cycle.as_ref().map(FenceCycle::troubles).unwrap_or_default()
    }
}

fn end_to_be_fenced(why: &str) -> ! {
    end_process(format!("{why}: the node has to be fenced, and to start with a new mount"))
}

impl StorageCheck for ReadmittedStorage {
    fn troubles(&self) -> Vec<VolumeTrouble> {
        if self.cycle.is_none() || self.clients.get().is_some() {
            return StorageCheck::troubles(&*self.volumes);
        }
        let mut reasons = VolumesView::troubles(self);
        if reasons.is_empty() {
            let unanswered = |volume| (volume, "the storage has not answered yet".to_owned());
            reasons = self.paths().into_keys().map(unanswered).collect();
        }
        let trouble =
            |(volume, why)| VolumeTrouble { volume, kind: VolumeTroubleKind::Missing, why };
        reasons.into_iter().map(trouble).collect()
    }

    fn max_rejoin_delay(&self) -> Option<Duration> {
        self.cycle.as_ref().map(|_| self.max_rejoin_delay)
    }

    fn restore(&self, fenced: Option<NodeIdentity>) {
        if let Some(identity) = fenced {
            self.fenced.get_or_init(|| identity);
        }
        self.may_restore.raise();
    }

    fn clients(&self) -> Vec<StorageClient> {
        self.clients.get().cloned().unwrap_or_default()
    }
}

#[async_trait]
impl VolumesView for ReadmittedStorage {
    /// Until the storage may be restored, the node waits for the cluster, not for its volumes.
    fn are_found(&self) -> bool {
        self.volumes.are_found() || (self.cycle.is_some() && !self.may_restore.is_raised())
    }

    fn troubles(&self) -> Vec<(VolumeId, String)> {
        [self.cycle_troubles(), VolumesView::troubles(&*self.volumes)].concat()
    }

    fn paths(&self) -> BTreeMap<VolumeId, PathBuf> {
        self.volumes.paths()
    }

    async fn adopt(&self, volume: VolumeId) -> Result<(), String> {
        self.volumes.adopt(volume).await
    }
}
