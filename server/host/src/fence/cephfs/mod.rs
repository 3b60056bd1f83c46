//! The built-in fence for CephFS: evicts the one client instance through which an incarnation reaches a volume.
//!
//! A node identifies the client of each of its mounts before it joins, and the join records these clients in the log.
//! An incarnation uses no other mount, and the successor of a fenced incarnation uses a new one. A late eviction
//! therefore does not hit the successor.

mod blocking_calls;
mod connection;
mod file_system;
mod mds_process;
mod placement;
mod reply;
#[cfg(test)]
mod tests;
mod trial;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use blocking_calls::BlockingCalls;
use holdfast_cluster::command::{NodeIdentity, NodeIncarnation, StorageClient};
use holdfast_cluster::ports::FenceError;
use holdfast_proto::types::{DateTime, FileTime, NodeId, VolumeId};
use holdfast_system::mounts::MountTable;
use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::time::timeout;

use super::error::{FenceMethodError, method_error};
use super::history::{FenceCommandRun, FenceEvidence, FenceRecord};
use super::method::{FenceContext, MethodFencer};
use crate::config::CephFsFenceSettings;
use crate::mounts::{MountError, RemountRequest};
use connection::LibraryConnection;
use file_system::{CephFileSystem, MdsSession};
pub use mds_process::run_mds_client;
pub use trial::fence_trial_client;

/// The RADOS namespace in which the fence's Ceph user may read and write. No file of a volume has data there.
const NAMESPACE: &str = "holdfast-fence";
/// A frozen host may resume at any later time, so its blocklist entry must outlast the host.
const BLOCKLIST_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Why a volume's mount cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum UnusableMount {
    /// Nothing is mounted, or the mount returns errors. A new mount may help.
    #[error("{0}")]
    Broken(String),
    /// The metadata servers have no session of the client: it was evicted, or belongs to another file system.
    #[error("{0}")]
    NoSession(String),
    /// A new mount would not help.
    #[error(transparent)]
    Other(#[from] FenceMethodError),
}

impl From<UnusableMount> for FenceMethodError {
    fn from(error: UnusableMount) -> FenceMethodError {
        FenceMethodError(error.to_string())
    }
}

/// Fences an incarnation by evicting the CephFS clients that it recorded when it joined.
pub struct CephFsFencer {
    file_system: CephFileSystem,
    /// The time limit of one attempt to fence, and of one check.
    timeout: Duration,
    context: FenceContext,
    /// Runs system calls on mounts, which hang while Ceph is unreachable.
    mount_calls: BlockingCalls,
    /// The clients that this incarnation has registered as its own.
    own_clients: Mutex<BTreeMap<VolumeId, StorageClient>>,
    /// The latest incarnation of each other node, so that a check can report one that could not be evicted.
    peers: Mutex<BTreeMap<NodeId, NodeIdentity>>,
}

impl CephFsFencer {
    pub fn new(fence: &CephFsFenceSettings, context: FenceContext) -> CephFsFencer {
        let cluster = Arc::new(LibraryConnection::new(fence));
        let file_system = CephFileSystem { cluster, name: fence.file_system.clone() };
        CephFsFencer::with_file_system(file_system, fence.timeout, context)
    }

    fn with_file_system(
        file_system: CephFileSystem,
        timeout: Duration,
        context: FenceContext,
    ) -> Self {
        let mount_calls = BlockingCalls::default();
        CephFsFencer {
            file_system,
            timeout,
            context,
            mount_calls,
            own_clients: Mutex::default(),
            peers: Mutex::default(),
        }
    }

    /// Identifies the client of the mount at `path`. Blocks for as long as the mount or Ceph does not respond.
    pub(super) async fn client_of_mount(
        &self,
        volume: VolumeId,
        path: &Path,
    ) -> Result<StorageClient, UnusableMount> {
        let session = self.session_of_mount(path).await?;
        Ok(self.file_system.storage_client(volume, &session).await?)
    }

    /// Records that this incarnation uses the client, which it must then never evict.
    pub(super) fn register_own_client(&self, client: StorageClient) {
        self.own_clients.lock().insert(client.volume, client);
    }

    /// Fails unless the mount at `path` still belongs to the client that was registered for the volume.
    pub(super) async fn check_mount_unchanged(
        &self,
        volume: VolumeId,
        path: &Path,
    ) -> Result<(), FenceMethodError> {
        let (_, id) = self.mount_identity(path).await?;
        match self.own_clients.lock().get(&volume).is_some_and(|client| client.id == id) {
            true => Ok(()),
            false => {
                Err(method_error!("{} was mounted anew since this node joined", path.display()))
            }
        }
    }

    /// The session of the mount at `path`. Fails unless the mount is of the configured file system, and an eviction of
    /// its client would be permanent.
    async fn session_of_mount(&self, path: &Path) -> Result<MdsSession, UnusableMount> {
        check_mount_entry(&MountTable::mounted().map_err(FenceMethodError::from)?, path)?;
        let reconnects = self.file_system.cluster.client_option("client_reconnect_stale").await;
        if reconnects.map_err(FenceMethodError::from)? != "false" {
            return Err(UnusableMount::Other(method_error!(
                "with Ceph's option client_reconnect_stale, an evicted ceph-fuse comes back by itself. Turn it off"
            )));
        }
        let (cluster, id) = self.mount_identity(path).await?;
        let expected = self.file_system.cluster_id().await?;
        if cluster != expected {
            return Err(UnusableMount::Other(method_error!(
                "{} is mounted from Ceph cluster {cluster}, and fence.cephfs.config names cluster {expected}",
                path.display()
            )));
        }
        self.file_system.find_session(id).await?.ok_or_else(|| {
            UnusableMount::NoSession(format!(
                "file system \"{}\" has no session of the mount at {} (client {id}). It was evicted, or \
                 fence.cephfs.file_system names another file system",
                self.file_system.name,
                path.display()
            ))
        })
    }

    /// The id of the Ceph cluster, and the id of the client.
    async fn mount_identity(&self, path: &Path) -> Result<(String, u64), UnusableMount> {
        let path = path.to_owned();
        self.mount_calls.run(move || read_mount_identity(&path)).await?
    }

    /// The clients of an incarnation that must be evicted. Fails if it has not recorded one for each volume, or shares
    /// one with this node.
    fn clients_to_evict<'i>(
        &self,
        identity: &'i NodeIdentity,
    ) -> Result<Vec<&'i StorageClient>, FenceMethodError> {
        let client_for = |volume: &VolumeId| {
            let client = identity.storage_clients.iter().find(|client| client.volume == *volume);
            let client = client.ok_or_else(|| {
                method_error!(
                    "it has recorded no CephFS client for volume {}. Give it [fence.cephfs], and restart it \
                     when all nodes run this version",
                    volume.0
                )
            })?;
            match self
                .own_clients
                .lock()
                .values()
                .any(|own_client| own_client.address == client.address)
            {
                true => Err(method_error!(
                    "it shares this node's mount of volume {}. Give each node its own",
                    volume.0
                )),
                false => Ok(client),
            }
        };
        self.context.volumes.keys().map(client_for).collect()
    }

    /// Evicts one client, and succeeds only if the client can never write again.
    async fn evict(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        client: &StorageClient,
    ) -> Result<(), FenceMethodError> {
        let until = self.file_system.evict(client, BLOCKLIST_LIFETIME).await?;
        if is_far_in_future(&until, self.context.clock.wall()) {
            return Ok(());
        }
        // Ceph or an administrator has evicted the client before, with an entry that expires. The client could write
        // after that, unless it is destroyed, which only its own host can do.
        let path = self.context.volumes.get(&client.volume);
        match path
            .filter(|_| incarnation.node == self.context.own_node && self.is_own_host(identity))
        {
            Some(path) => self.replace_mount(client, path).await,
            None => Err(method_error!(
                "Ceph's blocklist has {address} only until {until}, and a host that stands still could write \
                 after that. Start the node, or let Holdfast renew the entry: ceph osd blocklist rm {address}",
                address = client.address
            )),
        }
    }

    fn is_own_host(&self, identity: &NodeIdentity) -> bool {
        identity.boot_id == self.context.process.boot_id
    }

    /// Destroys the client by requesting a new mount from the mount helper, unless the mount was replaced already.
    async fn replace_mount(
        &self,
        client: &StorageClient,
        path: &Path,
    ) -> Result<(), FenceMethodError> {
        let is_replaced =
            |identity: Result<(String, u64), _>| identity.is_ok_and(|(_, id)| id != client.id);
        if !is_replaced(self.mount_identity(path).await) {
            RemountRequest::new(&self.context.data_directory, client.volume)
                .submit_and_wait()
                .await?;
        }
        Ok(())
    }

    /// Checks the Ceph user's permissions, the recorded clients of other nodes, /etc/fstab and this node's mounts.
    async fn check_all(&self) -> Result<(), FenceMethodError> {
        self.file_system.check_permissions().await?;
        for (node, identity) in self.peers.lock().iter() {
            self.clients_to_evict(identity)
                .map_err(|reason| method_error!("node {} cannot be fenced: {reason}", node.0))?;
        }
        let fstab = MountTable::fstab()?;
        for path in self.context.volumes.values() {
            check_mount_entry(&fstab, path).map_err(|problem| match problem {
                UnusableMount::Broken(_) => MountError::MissingInFstab(path.clone()).into(),
                other => method_error!("/etc/fstab: {other}"),
            })?;
            match self.session_of_mount(path).await {
                // A broken mount is no problem of the fence: the node requests a new one before it joins.
                Ok(_) | Err(UnusableMount::Broken(_)) => {}
                Err(problem) => return Err(problem.into()),
            }
        }
        Ok(())
    }

    fn timeout_error(&self) -> FenceMethodError {
        method_error!(
            "Ceph has not answered within {} s. See \"ceph status\"",
            self.timeout.as_secs()
        )
    }
}

#[async_trait]
impl MethodFencer for CephFsFencer {
    async fn fence(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
    ) -> Result<(), FenceError> {
        let clients = self
            .clients_to_evict(identity)
            .map_err(|reason| FenceError::Unsupported(incarnation, reason.to_string()))?;
        let started_at = self.context.clock.wall();
        let addresses: Vec<&str> = clients.iter().map(|client| client.address.as_str()).collect();
        tracing::warn!(node = incarnation.node.0, ?addresses, "evicting a node from CephFS");
        let evictions = clients.iter().map(|client| self.evict(incarnation, identity, client));
        let evicted = timeout(self.timeout, futures::future::try_join_all(evictions)).await;
        evicted
            .unwrap_or_else(|_| Err(self.timeout_error()))
            .map_err(|reason| FenceError::NoProof(incarnation, reason.to_string()))?;
        let ended_at = self.context.clock.wall();
        tracing::warn!(node = incarnation.node.0, took = ?ended_at.saturating_sub(started_at), "evicted a node from CephFS");
        let program = format!("cephfs (evicted {})", addresses.join(", "));
        let volume = self.context.volume;
        let proof =
            FenceCommandRun { program, volume, started_at, ended_at, exit_status: 0, attempt: 1 };
        let evidence = FenceEvidence::Command(proof);
        self.context.history.record_proof(FenceRecord {
            incarnation,
            pid: identity.pid,
            requested_at: started_at,
            evidence,
        });
        Ok(())
    }

    async fn check(&self) -> Result<(), FenceMethodError> {
        timeout(self.timeout, self.check_all()).await.unwrap_or_else(|_| Err(self.timeout_error()))
    }

    fn prepare(&self, incarnation: NodeIncarnation, identity: &NodeIdentity) {
        self.peers.lock().insert(incarnation.node, identity.clone());
    }

    fn as_cephfs(self: Arc<Self>) -> Option<Arc<CephFsFencer>> {
        Some(self)
    }
}

/// Fails unless the table has CephFS at `path`, and no option lets an evicted client reconnect.
fn check_mount_entry(table: &MountTable, path: &Path) -> Result<(), UnusableMount> {
    let shown = path.display();
    let mount = table
        .entry_at(path)
        .ok_or_else(|| UnusableMount::Broken(format!("nothing is mounted at {shown}")))?;
    if !matches!(mount.fs_type.as_str(), "ceph" | "fuse.ceph" | "fuse.ceph-fuse") {
        return Err(method_error!(
            "{shown} has the type {}, not CephFS. Give the volume another fence",
            mount.fs_type
        )
        .into());
    }
    let enables_reconnect = |option: &&String| {
        let value = option.strip_prefix("ceph.client_reconnect_stale");
        *option == "recover_session=clean" || value.is_some_and(|value| value != "=false")
    };
    match mount.options.iter().find(enables_reconnect) {
        Some(option) => Err(method_error!(
            "with {option}, an evicted client comes back by itself. Mount {shown} without it"
        )
        .into()),
        None => Ok(()),
    }
}

fn read_mount_identity(path: &Path) -> Result<(String, u64), UnusableMount> {
    let shown = path.display();
    let read = |name: &str| {
        let mut value = [0; 64];
        let length = rustix::fs::getxattr(path, name, &mut value).map_err(|error| match error {
            Errno::NODATA | Errno::OPNOTSUPP => UnusableMount::Other(method_error!(
                "{shown} has no attribute {name}. Mount CephFS there with a newer kernel or ceph-fuse"
            )),
            error => UnusableMount::Broken(format!("{shown} cannot be read: {error}")),
        })?;
        Ok::<_, UnusableMount>(
            String::from_utf8_lossy(&value[..length]).trim_end_matches('\0').to_owned(),
        )
    };
    let client = read("ceph.client_id")?;
    let id = client.strip_prefix("client").and_then(|id| id.parse().ok());
    let id =
        id.ok_or_else(|| method_error!("{shown} reports the unknown client id \"{client}\""))?;
    Ok((read("ceph.cluster_fsid")?, id))
}

/// True if a time in RFC 3339 is in the year after next or later, and thus at least a year away. `now` is the time
/// since 1970.
fn is_far_in_future(time: &str, now: Duration) -> bool {
    let now =
        DateTime::of(FileTime::from_unix(i64::try_from(now.as_secs()).unwrap_or(i64::MAX), 0));
    let year = time.split('-').next().and_then(|year| year.parse::<u64>().ok());
    year.is_some_and(|year| year >= now.year + 2)
}
