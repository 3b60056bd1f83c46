//! This node's volumes: finds them before the join, verifies their volume id files, and monitors
//! them.
//!
//! A node joins with all of its shared volumes or not at all, and only votes until then. Unfinished work
//! of a lost node can pass to any live node, where it must not wait for unmounted storage. An
//! incarnation keeps the mounts with which it started: a new mount needs a new incarnation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{anyhow, bail};
use async_trait::async_trait;
use holdfast_admin::{AdoptError, VolumesView};
use holdfast_cluster::command::{ClusterCommand, Command, VolumeTrouble, VolumeTroubleKind};
use holdfast_cluster::handle::{Cluster, SubmitError};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::ports::{RandomSource, StorageCheck};
use holdfast_cluster::signal::OnceSignal;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::{VolumeRecognition, VolumeRecords};
use holdfast_host::random::HostRandom;
use holdfast_host::snapshot_command::SnapshotCommand;
use holdfast_proto::types::{Guid, Incarnation, VolumeId};
use holdfast_vfs::local::{LocalVolume, VolumeIdFile};
use holdfast_vfs::{IoIssuer, ProbeDepth, Vfs, VfsError};
use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, StatxFlags};
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

/// How often missing volumes are retried, and volume ids are compared with the replicated state.
const VOLUME_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a waiting task checks the replicated state for an expected change.
const STATE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The id file of a verified volume is read again in one of this many checks.
const CHECKS_PER_READ: u32 = 10;
/// How long a node waits for another node to create a volume's id file.
const PEER_ID_FILE_TIMEOUT: Duration = Duration::from_secs(3);

/// Time between two searches for streams of deleted files, on whichever node they run.
const STREAM_COLLECTION_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// How often a node checks whether such a search is due.
const STREAM_COLLECTION_POLL_INTERVAL: Duration = Duration::from_secs(3600);

pub type VolumeMap = BTreeMap<VolumeId, Arc<dyn Vfs>>;

/// Why a node cannot continue with its volumes.
#[derive(Debug)]
pub enum VolumeError {
    /// The storage is not the cluster's volume, or was remounted. The data directory records a
    /// mismatch, so that the restarted node waits for the right storage.
    RestartRequired(VolumeId, &'static str),
    /// An error that waiting does not solve.
    Failed(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for VolumeError {
    fn from(error: E) -> VolumeError {
        VolumeError::Failed(error.into())
    }
}

/// What happens to a volume id that the replicated state has already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ExistingId {
    Keep,
    Replace,
}

/// Opens, verifies and monitors the configured volumes.
pub struct VolumeManager {
    /// Without the moving volumes, which are opened after each grant.
    config: NodeConfig,
    all_paths: BTreeMap<VolumeId, PathBuf>,
    cluster_id: Guid,
    /// Why volumes are missing.
    troubles: Mutex<BTreeMap<VolumeId, String>>,
    /// Raised once all volumes were found.
    all_found: OnceSignal,
    /// Volumes that are open.
    opened: Mutex<BTreeMap<VolumeId, LocalVolume>>,
    /// The last mount of each moving volume, which this table must not keep busy.
    moving: Mutex<BTreeMap<VolumeId, Weak<LocalVolume>>>,
}

impl VolumeManager {
    pub fn new(config: &NodeConfig, cluster_id: Guid) -> VolumeManager {
        let mut shared = config.clone();
        shared.volumes.retain(|id, _| !config.devices.contains_key(id));
        VolumeManager {
            config: shared,
            all_paths: config.volumes.clone(),
            cluster_id,
            troubles: Mutex::default(),
            all_found: OnceSignal::default(),
            opened: Mutex::default(),
            moving: Mutex::default(),
        }
    }

    pub fn cluster_id(&self) -> Guid {
        self.cluster_id
    }

    /// Opens a moving volume that has just been mounted.
    pub async fn open_moving(&self, id: VolumeId, path: &Path) -> anyhow::Result<Arc<dyn Vfs>> {
        let volume = Arc::new(self.open_at(id, path).await?);
        // This creates the file by which later errors are tested, which a disk that has failed no longer allows.
        let probed = volume.probe(self.issuer(), ProbeDepth::Write).await;
        probed.map_err(|error| anyhow!("cannot be written: {error}"))?;
        self.moving.lock().insert(id, Arc::downgrade(&volume));
        Ok(volume)
    }

    /// Fails if this node would serve a volume whose owner the log decides.
    fn ensure_none_moves(&self, cluster: &dyn Cluster) -> anyhow::Result<()> {
        let state = cluster.state();
        match self.config.volumes.keys().find(|id| state.moving_volume(**id).is_some()) {
            Some(VolumeId(id)) => bail!(
                "volume {id} moves between hosts, but has no [volume.device] in this node's configuration. Add that \
                 section, or see `holdfast volume forget --help`"
            ),
            None => Ok(()),
        }
    }

    /// Waits until every volume passes the checks that need no cluster. Opens the volumes that this
    /// node has served before.
    pub async fn wait_until_found(&self) {
        while !self.check_unopened().await {
            sleep(VOLUME_CHECK_INTERVAL).await;
        }
        self.all_found.raise();
    }

    /// Checks every volume that is not open yet. False if one is missing.
    async fn check_unopened(&self) -> bool {
        for (id, path) in &self.config.volumes {
            if self.opened.lock().contains_key(id) {
                continue;
            }
            match self.open_if_known(*id).await {
                Ok(volume) => {
                    self.opened.lock().extend(volume.map(|volume| (*id, volume)));
                    if self.troubles.lock().remove(id).is_some() {
                        info!(volume = id.0, path = %path.display(), "the volume is available");
                    }
                }
                Err(error) => {
                    let reason = error.to_string();
                    let before =
                        self.troubles.lock().insert(*id, format!("{} {reason}", path.display()));
                    if before.is_none_or(|before| !before.ends_with(&reason)) {
                        error!("volume {} at {} {reason}", id.0, path.display());
                    }
                }
            }
        }
        self.troubles.lock().is_empty()
    }

    /// Opens a volume that this node has served before, and probes its mount. None for a new
    /// volume, which can only be verified against the replicated state.
    async fn open_if_known(&self, id: VolumeId) -> anyhow::Result<Option<LocalVolume>> {
        let Some(path) = self.config.volumes.get(&id) else { return Ok(None) };
        let records = self.records(id, path);
        if run_blocking(move || records.recognise()).await? == VolumeRecognition::New {
            return Ok(None);
        }
        let volume =
            self.open_at(id, path).await.map_err(|reason| anyhow!("cannot be opened: {reason}"))?;
        let probed = volume.probe(self.issuer(), ProbeDepth::Write).await;
        probed.map_err(|error| anyhow!("cannot be written: {error}"))?;
        Ok(Some(volume))
    }

    /// True if the volume is open, and its mount is dead.
    async fn is_mount_dead(&self, id: VolumeId, depth: ProbeDepth) -> bool {
        let Some(volume) = self.opened.lock().get(&id).cloned() else { return false };
        let probed = volume.probe(self.issuer(), depth).await;
        probed.is_err_and(|error| error != VfsError::Unavailable)
    }

    fn issuer(&self) -> IoIssuer {
        IoIssuer::node(self.config.id, Incarnation(0))
    }

    /// Verifies the volume id files against the replicated state, and opens the new volumes. Called
    /// after the join.
    pub async fn verify_and_open(
        self: &Arc<Self>,
        cluster: &dyn Cluster,
    ) -> Result<VolumeMap, VolumeError> {
        self.ensure_none_moves(cluster)?;
        for id in self.config.volumes.keys() {
            match self.verify_volume(cluster, *id).await {
                // The volume is served without an id file, which `watch` creates later.
                Err(VolumeError::Failed(error)) if cluster.state().volume_guid(*id).is_none() => {
                    warn!(volume = id.0, %error, "the volume id file cannot be created now");
                }
                result => result?,
            }
            self.open(*id).await.map_err(VolumeError::Failed)?;
        }
        let opened = self.opened.lock();
        Ok(opened
            .iter()
            .map(|(id, volume)| (*id, Arc::new(volume.clone()) as Arc<dyn Vfs>))
            .collect())
    }

    /// Returns once a volume that is served is not the cluster's any more, or has a new mount in
    /// place of a dead one.
    pub async fn watch(self: &Arc<Self>, cluster: &dyn Cluster) -> VolumeError {
        let mut verified = BTreeMap::new();
        let mut check_count = 0_u32;
        loop {
            check_count = check_count.wrapping_add(1);
            // Checks are frequent at first: starting nodes wait for this one to record the ids of
            // the volumes that it serves.
            let all_verified = verified.len() == self.config.volumes.len();
            sleep(if all_verified { VOLUME_CHECK_INTERVAL } else { STATE_POLL_INTERVAL }).await;
            if let Err(error) = self.ensure_none_moves(cluster) {
                return VolumeError::Failed(error);
            }
            for id in self.config.volumes.keys() {
                let is_due = check_count.is_multiple_of(CHECKS_PER_READ);
                if is_due && self.is_mount_dead(*id, ProbeDepth::Read).await {
                    if self.open_if_known(*id).await.is_ok_and(|volume| volume.is_some()) {
                        return VolumeError::RestartRequired(*id, "is mounted again");
                    }
                    continue;
                }
                let recorded_id = cluster.state().volume_guid(*id);
                let is_verified = recorded_id.is_some() && verified.get(id).copied() == recorded_id;
                if is_verified && !is_due {
                    continue;
                }
                match self.verify_volume(cluster, *id).await {
                    Ok(()) => verified.extend(
                        cluster.state().volume_guid(*id).map(|recorded_id| (*id, recorded_id)),
                    ),
                    Err(VolumeError::Failed(error)) => {
                        warn!(volume = id.0, %error, "the volume id file cannot be checked");
                        // An idle node may notice in no other way that the storage has evicted it.
                        if !self.is_mount_dead(*id, ProbeDepth::Write).await {
                            sleep(VOLUME_CHECK_INTERVAL * CHECKS_PER_READ).await;
                        }
                    }
                    Err(other) => return other,
                }
            }
        }
    }

    /// Periodically removes the streams of files that were deleted on a host. Never returns.
    /// `may_use_storage` is true while the node may access a volume.
    pub async fn collect_streams(
        self: Arc<Self>,
        may_use_storage: impl Fn(VolumeId) -> bool + Send + Sync,
    ) {
        loop {
            sleep(STREAM_COLLECTION_POLL_INTERVAL).await;
            let mut opened: Vec<_> = self.opened.lock().values().cloned().map(Arc::new).collect();
            opened.extend(self.moving.lock().values().filter_map(Weak::upgrade));
            for volume in opened {
                let id = volume.volume().0;
                let should_continue = || may_use_storage(VolumeId(id));
                match volume.collect_streams(STREAM_COLLECTION_INTERVAL, should_continue).await {
                    Ok(0) => {}
                    Ok(files) => {
                        info!(volume = id, files, "removed the streams of files that are gone")
                    }
                    Err(error) => {
                        warn!(volume = id, %error, "cannot search for the files of named streams")
                    }
                }
            }
        }
    }

    /// Compares a volume's id file with the id in the replicated state, and creates the file if
    /// neither exists.
    async fn verify_volume(
        self: &Arc<Self>,
        cluster: &dyn Cluster,
        id: VolumeId,
    ) -> Result<(), VolumeError> {
        let Some(path) = self.config.volumes.get(&id) else {
            return Ok(());
        };
        let records = self.records(id, path);
        let mut waited = false;
        let mut created_id = None;
        loop {
            let root = path.clone();
            let found = run_blocking(move || VolumeIdFile::read(&root));
            let found = found.await?;
            let is_ours = |id_file: &&VolumeIdFile| {
                id_file.cluster == self.cluster_id && id_file.volume == id
            };
            let recorded_id = cluster.state().volume_guid(id);
            let own_file = found.as_ref().filter(is_ours);
            match (recorded_id, own_file) {
                (_, Some(id_file)) if id_file.adopted => {
                    record_volume_id(cluster, id_file, ExistingId::Replace).await?;
                    let mut id_file = id_file.clone();
                    let path = path.clone();
                    id_file.adopted = false;
                    run_blocking(move || id_file.replace(&path)).await?;
                }
                (Some(recorded_id), Some(id_file)) if id_file.random_id == recorded_id => {
                    records.accept(recorded_id)?;
                    return self.ensure_same_file_identity(id, id_file);
                }
                (None, _) if !waited => {
                    waited = true;
                    self.wait_for_peer_id_file(cluster, id, path).await;
                }
                (None, Some(id_file)) => {
                    record_volume_id(cluster, id_file, ExistingId::Keep).await?
                }
                (None, None) if found.is_none() => {
                    let create_root = path.clone();
                    let new_id = random_id();
                    let cluster_id = self.cluster_id;
                    let create = move || VolumeIdFile::create(&create_root, cluster_id, id, new_id);
                    created_id = run_blocking(create).await?.then_some(new_id);
                }
                (Some(recorded_id), None)
                    if found.is_none() && records.has_accepted(recorded_id)? =>
                {
                    warn!(volume = id.0, path = %path.display(), "the volume has lost its id file");
                    return Ok(());
                }
                (_, own_file) => {
                    // An id file that this node has just created is removed: the other nodes have
                    // other storage.
                    let found_id = own_file.map(|id_file| id_file.random_id);
                    let remaining_id = found_id.filter(|_| created_id != found_id);
                    if remaining_id != found_id {
                        VolumeIdFile::remove(path)?;
                    }
                    records.refuse(remaining_id)?;
                    return Err(VolumeError::RestartRequired(
                        id,
                        "is not this cluster's volume: is it mounted?",
                    ));
                }
            }
        }
    }

    /// Waits for another node to record the volume's id, if that node is more likely to have the
    /// right storage: it serves the volume already, or does not have it on the system disk.
    async fn wait_for_peer_id_file(&self, cluster: &dyn Cluster, id: VolumeId, path: &Path) {
        let is_alone = cluster.members().iter().filter(|member| !member.is_arbiter).count() == 1;
        let is_served = self.opened.lock().contains_key(&id);
        // No other node serves clients from such a volume, as in a new cluster.
        let has_no_share = cluster.state().shares().all(|share| share.settings.volume != id);
        if is_alone || (is_served || has_no_share) && !self.may_be_unmounted(path).await {
            return;
        }
        let recorded = async {
            while cluster.state().volume_guid(id).is_none() {
                sleep(STATE_POLL_INTERVAL).await;
            }
        };
        // After the timeout, this node creates the id file.
        let _ = timeout(PEER_ID_FILE_TIMEOUT, recorded).await;
    }

    /// Refuses a volume that was opened before it had an id file, if it identifies files in another
    /// way than that file specifies.
    fn ensure_same_file_identity(
        &self,
        id: VolumeId,
        id_file: &VolumeIdFile,
    ) -> Result<(), VolumeError> {
        match self.opened.lock().get(&id) {
            Some(volume) if !volume.has_file_id_scheme_of(id_file) => {
                Err(VolumeError::RestartRequired(
                    id,
                    "has its files identified in another way by other nodes",
                ))
            }
            _ => Ok(()),
        }
    }

    /// True if the path is on the disk where an unmounted volume would be, and other hosts may have
    /// the storage.
    async fn may_be_unmounted(&self, path: &Path) -> bool {
        if self.config.peers.values().all(|address| address.is_loopback()) {
            return false;
        }
        let path = path.to_owned();
        let directory = self.config.data_directory.clone();
        let is_on_system_disk = move || {
            let volume_mount = mount_id(&path);
            anyhow::Ok(
                volume_mount.is_some()
                    && [Path::new("/"), &directory]
                        .into_iter()
                        .any(|at| mount_id(at) == volume_mount),
            )
        };
        run_blocking(is_on_system_disk).await.unwrap_or(true)
    }

    async fn open(self: &Arc<Self>, id: VolumeId) -> anyhow::Result<()> {
        let Some(path) = self.config.volumes.get(&id).cloned() else { return Ok(()) };
        if self.opened.lock().contains_key(&id) {
            return Ok(());
        }
        let opened = self.open_at(id, &path).await;
        let volume =
            opened.map_err(|reason| anyhow!("volume {} at {}: {reason}", id.0, path.display()))?;
        self.opened.lock().insert(id, volume);
        Ok(())
    }

    async fn open_at(&self, id: VolumeId, path: &Path) -> anyhow::Result<LocalVolume> {
        let records = self.records(id, path);
        let snapshots = self.config.snapshots.get(&id).cloned();
        let path = path.to_owned();
        run_blocking(move || {
            let pattern = snapshots.as_ref().map(|settings| settings.pattern.clone());
            let mut volume = LocalVolume::with_snapshots(&path, id, pattern)?;
            if let Some(command) = snapshots.and_then(|settings| settings.command) {
                volume.set_snapshot_program(Arc::new(SnapshotCommand { command, volume: path }));
            }
            records.record_root()?;
            anyhow::Ok(volume)
        })
        .await
    }

    fn records(&self, id: VolumeId, path: &Path) -> VolumeRecords {
        VolumeRecords::of(&self.config.data_directory, self.cluster_id, id, path)
    }
}

impl StorageCheck for VolumeManager {
    fn volume_troubles(&self) -> Vec<VolumeTrouble> {
        if self.all_found.is_raised() {
            return Vec::new();
        }
        let troubles = self.troubles.lock();
        let opened = self.opened.lock();
        let trouble_of = |volume: &VolumeId| {
            let (kind, reason) = match troubles.get(volume) {
                Some(reason) => (VolumeTroubleKind::Missing, reason.clone()),
                None => (VolumeTroubleKind::Stalled, "the storage has not answered yet".to_owned()),
            };
            VolumeTrouble { volume: *volume, kind, reason }
        };
        self.config.volumes.keys().filter(|id| !opened.contains_key(id)).map(trouble_of).collect()
    }
}

#[async_trait]
impl VolumesView for VolumeManager {
    fn are_all_found(&self) -> bool {
        self.all_found.is_raised()
    }

    fn troubles(&self) -> Vec<(VolumeId, String)> {
        self.troubles.lock().iter().map(|(id, reason)| (*id, reason.clone())).collect()
    }

    fn paths(&self) -> BTreeMap<VolumeId, PathBuf> {
        self.all_paths.clone()
    }

    async fn adopt(&self, id: VolumeId, has_other_storage: bool) -> Result<(), AdoptError> {
        let Some(path) = self.config.volumes.get(&id).cloned() else {
            return Err(AdoptError::NotConfigured(id));
        };
        if !has_other_storage && !self.troubles.lock().contains_key(&id) {
            return Err(AdoptError::AlreadyOwned { volume: id, path });
        }
        let cluster_id = self.cluster_id;
        info!(volume = id.0, path = %path.display(), "an administrator gives the volume to this cluster");
        let root = path.clone();
        let adopted = run_blocking(move || VolumeIdFile::adopt(&root, cluster_id, id, random_id()));
        adopted.await.map_err(|error| AdoptError::WriteFailed { path, reason: error.to_string() })
    }
}

/// Submits the id in a volume id file to the log, and retries until the outcome is known.
pub(super) async fn record_volume_id(
    cluster: &dyn Cluster,
    id_file: &VolumeIdFile,
    existing: ExistingId,
) -> anyhow::Result<()> {
    let volume = id_file.volume;
    let guid = id_file.random_id;
    let replace = existing == ExistingId::Replace;
    loop {
        match cluster
            .submit(Command::Cluster(ClusterCommand::RecordVolumeGuid { volume, guid, replace }))
            .await
        {
            // If another node was faster, its id in the state is authoritative.
            Ok(Outcome::Done | Outcome::Refused(CommandRefusal::Exists)) => return Ok(()),
            Err(SubmitError::Unknown) => sleep(VOLUME_CHECK_INTERVAL).await,
            other => bail!("the cluster did not record the volume's id: {other:?}"),
        }
    }
}

pub(super) fn random_id() -> Guid {
    let mut id = Guid::ZERO;
    HostRandom.fill(&mut id.0);
    id
}

/// Id of the mount that contains a path.
fn mount_id(path: &Path) -> Option<u64> {
    let flags = StatxFlags::BASIC_STATS | StatxFlags::MNT_ID;
    let statx = rustix::fs::statx(CWD, path, AtFlags::NO_AUTOMOUNT, flags).ok()?;
    (statx.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(statx.stx_mnt_id)
}

/// Runs a blocking call on another thread. If the storage hangs, the node can still report its
/// status and exit.
pub(super) async fn run_blocking<T: Send + 'static, E: Into<anyhow::Error> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> anyhow::Result<T> {
    tokio::task::spawn_blocking(work).await?.map_err(Into::into)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use holdfast_node::testing::SingleNodeCluster;
    use tempfile::TempDir;

    use super::*;

    const ID: VolumeId = VolumeId(1);
    /// The cluster id of [`SingleNodeCluster`].
    const CLUSTER_ID: Guid = Guid([1; 16]);
    const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

    /// A node that has just started, with its own data directory and its volume at `path`.
    fn node(scratch: &TempDir, name: &str, path: &Path, cluster_id: Guid) -> Arc<VolumeManager> {
        let directory = scratch.path().join(name);
        fs::create_dir_all(&directory).unwrap();
        let text = format!(
            "[node]\nid = 1\nfolder = \"{name}\"\n[cluster]\nlisten = \"127.0.0.1:1\"\n[[cluster.peer]]\nid = 1\n\
             address = \"127.0.0.1:1\"\n[[volume]]\nid = 1\npath = \"{}\"\n",
            path.display()
        );
        let config = NodeConfig::parse(&scratch.path().join("node.toml"), &text).unwrap();
        Arc::new(VolumeManager::new(&config, cluster_id))
    }

    /// Why a node cannot join; empty if it can.
    async fn trouble(storage: &Arc<VolumeManager>) -> String {
        match timeout(SHORT_TIMEOUT, storage.wait_until_found()).await {
            Ok(()) => String::new(),
            Err(_) => VolumesView::troubles(&**storage).remove(0).1,
        }
    }

    #[tokio::test]
    async fn a_node_whose_storage_is_not_mounted_serves_nothing_until_it_is() {
        let scratch = TempDir::new().unwrap();
        let real = scratch.path().join("real");
        let mount = scratch.path().join("mount");
        fs::create_dir(&real).unwrap();
        fs::create_dir(&mount).unwrap();
        let cluster = SingleNodeCluster::new();
        let first = node(&scratch, "one", &real, CLUSTER_ID);
        assert_eq!(trouble(&first).await, "");
        assert_eq!(first.verify_and_open(&cluster).await.unwrap().len(), 1);
        assert!(cluster.state().volume_guid(ID).is_some());

        // At the first start, only the replicated state reveals the wrong storage.
        let other = node(&scratch, "two", &mount, CLUSTER_ID);
        assert_eq!(trouble(&other).await, "");
        assert!(matches!(
            other.verify_and_open(&cluster).await,
            Err(VolumeError::RestartRequired(..))
        ));
        let other = node(&scratch, "two", &mount, CLUSTER_ID);
        assert!(trouble(&other).await.contains("is not this cluster's volume: is it mounted?"));
        assert!(fs::read_dir(&mount).unwrap().next().is_none(), "nothing is written there");
        fs::remove_dir(&mount).unwrap();
        assert!(trouble(&other).await.contains("cannot be read"));
        symlink(&real, &mount).unwrap();
        let waited = timeout(VOLUME_CHECK_INTERVAL * 5, other.wait_until_found()).await;
        assert!(waited.is_ok(), "it goes on by itself");
        assert_eq!(other.verify_and_open(&cluster).await.unwrap().len(), 1);
    }

    #[tokio::test]
    async fn the_join_waits_until_the_storage_is_there() {
        let scratch = TempDir::new().unwrap();
        let path = scratch.path().join("volume");
        let storage = node(&scratch, "one", &path, CLUSTER_ID);
        let kinds =
            || Vec::from_iter(StorageCheck::volume_troubles(&*storage).iter().map(|it| it.kind));
        assert_eq!(kinds(), [VolumeTroubleKind::Stalled]);
        assert!(!storage.check_unopened().await);
        assert_eq!(kinds(), [VolumeTroubleKind::Missing]);
        fs::create_dir(&path).unwrap();
        storage.wait_until_found().await;
        assert_eq!(kinds(), []);
    }

    #[tokio::test]
    async fn another_cluster_takes_over_a_volume_only_after_adopt_volume() {
        let scratch = TempDir::new().unwrap();
        let real = scratch.path().join("real");
        fs::create_dir(&real).unwrap();
        let cluster = SingleNodeCluster::new();
        let new_cluster = SingleNodeCluster::new();
        let old = node(&scratch, "old", &real, CLUSTER_ID);
        assert_eq!(trouble(&old).await, "");
        old.verify_and_open(&cluster).await.unwrap();
        assert!(
            old.adopt(ID, false)
                .await
                .unwrap_err()
                .to_string()
                .contains("is this cluster's volume")
        );

        let new = node(&scratch, "new", &real, Guid([9; 16]));
        assert!(trouble(&new).await.contains(&format!("it belongs to cluster {CLUSTER_ID}")));
        new.adopt(ID, false).await.unwrap();
        assert_eq!(trouble(&new).await, "");
        new.verify_and_open(&new_cluster).await.unwrap();
        new.verify_volume(&new_cluster, ID).await.unwrap();
        assert!(!VolumeIdFile::read(&real).unwrap().unwrap().adopted);
        // A node of the earlier cluster that still runs, and one that starts.
        assert!(matches!(
            old.verify_volume(&cluster, ID).await,
            Err(VolumeError::RestartRequired(..))
        ));
        let old = node(&scratch, "old", &real, CLUSTER_ID);
        assert!(trouble(&old).await.contains("adopt-volume 1"));
    }
}
