//! The built-in fence for CephFS: evicts the one client instance through which an incarnation reaches a volume.
//!
//! A node finds its mount's client before it joins, and the join records it. An incarnation uses no other mount, and the
//! successor of a fenced incarnation uses a new one. A late eviction therefore does not hit the successor.

mod connection;
mod file_system;
mod placement;
#[cfg(test)]
mod tests;
mod threads;
mod trial;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::command::{NodeIdentity, NodeLife, StorageClient};
use holdfast_cluster::ports::FenceError;
use holdfast_proto::types::{DateTime, FileTime, NodeId, VolumeId};
use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::time::timeout;

use super::history::{CommandProof, FenceMeans, FenceRecord};
use super::method::{FenceContext, MethodFencer};
use crate::config::CephFsFence;
use crate::mounts::{MountTable, RemountRequest};
use connection::LibraryConnection;
use file_system::{FileSystem, Session};
use threads::BlockingCalls;
pub use trial::fence_trial_client;

/// The RADOS namespace in which the fence's Ceph user may read and write. No file of a volume has data there.
const NAMESPACE: &str = "holdfast-fence";
/// A host that stood still may continue at any later time, so its entry must outlast the host.
const BLOCKLIST_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Why a volume's mount cannot be used.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum MountProblem {
    /// Nothing is mounted, or the mount returns errors. A new mount may help.
    Dead(String),
    /// The metadata servers do not know the client: it was evicted, or belongs to another file system.
    NoSession(String),
    /// A new mount would not help.
    Other(String),
}

impl From<String> for MountProblem {
    fn from(why: String) -> MountProblem {
        MountProblem::Other(why)
    }
}

impl From<MountProblem> for String {
    fn from(problem: MountProblem) -> String {
        let (MountProblem::Dead(why) | MountProblem::NoSession(why) | MountProblem::Other(why)) =
            problem;
        why
    }
}

pub struct CephFsFencer {
    file_system: FileSystem,
    timeout: Duration,
    context: FenceContext,
    mount_calls: BlockingCalls,
    /// The clients of this incarnation, as far as they are known.
    own_clients: Mutex<BTreeMap<VolumeId, StorageClient>>,
    /// The latest incarnation of each other node.
    peers: Mutex<BTreeMap<NodeId, NodeIdentity>>,
}

impl CephFsFencer {
    pub fn new(fence: &CephFsFence, context: FenceContext) -> CephFsFencer {
        let cluster = Arc::new(LibraryConnection::new(fence));
        let file_system = FileSystem { cluster, name: fence.file_system.clone() };
        CephFsFencer::with_file_system(file_system, fence.timeout, context)
    }

    fn with_file_system(file_system: FileSystem, timeout: Duration, context: FenceContext) -> Self {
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

    /// The client of the mount at `path`. May wait as long as the mount or Ceph does not answer.
    pub(super) async fn client_of(
        &self,
        volume: VolumeId,
        path: &Path,
    ) -> Result<StorageClient, MountProblem> {
        let session = self.session_of(path).await?;
        Ok(self.file_system.describe(volume, &session).await?)
    }

    /// Records that this incarnation uses the client, which it must then never evict.
    pub(super) fn adopt(&self, client: StorageClient) {
        self.own_clients.lock().insert(client.volume, client);
    }

    /// Fails unless `path` still leads to the client that was adopted for the volume.
    pub(super) async fn confirm_mount(&self, volume: VolumeId, path: &Path) -> Result<(), String> {
        let (_, id) = self.mount_identity(path).await?;
        match self.own_clients.lock().get(&volume).is_some_and(|client| client.id == id) {
            true => Ok(()),
            false => Err(format!("{} was mounted anew since this node joined", path.display())),
        }
    }

    async fn session_of(&self, path: &Path) -> Result<Session, MountProblem> {
        check_mount(&MountTable::mounted()?, path)?;
        if self
            .file_system
            .cluster
            .client_option("client_reconnect_stale")
            .await
            .map_err(String::from)?
            != "false"
        {
            return Err(MountProblem::Other(
                "with Ceph's option client_reconnect_stale, an evicted ceph-fuse comes back by itself. Turn it off"
                    .to_owned(),
            ));
        }
        let (cluster, id) = self.mount_identity(path).await?;
        let expected = self.file_system.cluster_id().await?;
        if cluster != expected {
            return Err(MountProblem::Other(format!(
                "{} is mounted from Ceph cluster {cluster}, and fence.cephfs.config names cluster {expected}",
                path.display()
            )));
        }
        self.file_system.session(id).await?.ok_or_else(|| {
            MountProblem::NoSession(format!(
                "file system \"{}\" has no session of the mount at {} (client {id}). It was evicted, or \
                 fence.cephfs.file_system names another file system",
                self.file_system.name,
                path.display()
            ))
        })
    }

    /// The id of the Ceph cluster, and the id of the client.
    async fn mount_identity(&self, path: &Path) -> Result<(String, u64), MountProblem> {
        let path = path.to_owned();
        self.mount_calls.run(move || read_mount_identity(&path)).await?
    }

    /// The clients that have to be evicted. Fails if the incarnation has not recorded one for each volume.
    fn clients_of<'i>(&self, identity: &'i NodeIdentity) -> Result<Vec<&'i StorageClient>, String> {
        let client_for = |volume: &VolumeId| {
            let client = identity.storage_clients.iter().find(|client| client.volume == *volume);
            let client = client.ok_or_else(|| {
                format!(
                    "it has recorded no CephFS client for volume {}. Give it [fence.cephfs], and restart it \
                     when all nodes run this version",
                    volume.0
                )
            })?;
            match self.own_clients.lock().values().any(|own| own.address == client.address) {
                true => Err(format!(
                    "it shares this node's mount of volume {}. Give each node its own",
                    volume.0
                )),
                false => Ok(client),
            }
        };
        self.context.volumes.keys().map(client_for).collect()
    }

    async fn evict(
        &self,
        life: NodeLife,
        identity: &NodeIdentity,
        client: &StorageClient,
    ) -> Result<(), String> {
        let until = self.file_system.evict(client, BLOCKLIST_LIFETIME).await?;
        if is_years_ahead(&until, self.context.clock.wall()) {
            return Ok(());
        }
        // Ceph or an administrator has evicted the client before. Only its own host can tell that it is gone for good.
        let path = self.context.volumes.get(&client.volume);
        match path.filter(|_| life.node == self.context.own && self.is_own_host(identity)) {
            Some(path) => self.destroy_mount(client, path).await,
            None => Err(format!(
                "Ceph's blocklist has {address} only until {until}, and a host that stands still could write \
                 after that. Start the node, or let Holdfast renew the entry: ceph osd blocklist rm {address}",
                address = client.address
            )),
        }
    }

    fn is_own_host(&self, identity: &NodeIdentity) -> bool {
        identity.boot_id == self.context.process.boot_id
    }

    /// Has the mount helper replace the mount, which ends its client.
    async fn destroy_mount(&self, client: &StorageClient, path: &Path) -> Result<(), String> {
        let is_replaced =
            |found: Result<(String, u64), _>| found.is_ok_and(|(_, id)| id != client.id);
        if !is_replaced(self.mount_identity(path).await) {
            RemountRequest::new(&self.context.folder, client.volume).submit_and_wait().await?;
        }
        Ok(())
    }

    async fn check_all(&self) -> Result<(), String> {
        self.file_system.check_rights().await?;
        for (node, identity) in self.peers.lock().iter() {
            self.clients_of(identity)
                .map_err(|why| format!("node {} cannot be fenced: {why}", node.0))?;
        }
        let fstab = MountTable::fstab()?;
        for path in self.context.volumes.values() {
            check_mount(&fstab, path).map_err(|problem| match problem {
                MountProblem::Dead(_) => MountTable::missing_in_fstab(path),
                other => format!("/etc/fstab: {}", String::from(other)),
            })?;
            match self.session_of(path).await {
                // The node has such a volume mounted before it joins.
                Ok(_) | Err(MountProblem::Dead(_)) => {}
                Err(problem) => return Err(problem.into()),
            }
        }
        Ok(())
    }

    fn no_answer(&self) -> String {
        format!("Ceph has not answered within {} s. See \"ceph status\"", self.timeout.as_secs())
    }
}

#[async_trait]
impl MethodFencer for CephFsFencer {
    async fn fence(&self, life: NodeLife, identity: &NodeIdentity) -> Result<(), FenceError> {
        let clients = self.clients_of(identity).map_err(|why| FenceError::NotMine(life, why))?;
        let started = self.context.clock.wall();
        let addresses: Vec<&str> = clients.iter().map(|client| client.address.as_str()).collect();
        tracing::warn!(?life, ?addresses, "evicting a node from CephFS");
        let evictions = clients.iter().map(|client| self.evict(life, identity, client));
        let evicted = timeout(self.timeout, futures::future::try_join_all(evictions)).await;
        evicted
            .unwrap_or_else(|_| Err(self.no_answer()))
            .map_err(|why| FenceError::NoProof(life, why))?;
        let ended = self.context.clock.wall();
        tracing::warn!(?life, took = ?ended.saturating_sub(started), "evicted a node from CephFS");
        let program = format!("cephfs (evicted {})", addresses.join(", "));
        let volume = self.context.volume;
        let proof = CommandProof { program, volume, started, ended, exit_status: 0, attempt: 1 };
        let means = FenceMeans::Command(proof);
        self.context.log.add(FenceRecord { life, pid: identity.pid, asked: started, means });
        Ok(())
    }

    async fn check(&self) -> Result<(), String> {
        timeout(self.timeout, self.check_all()).await.unwrap_or_else(|_| Err(self.no_answer()))
    }

    fn prepare(&self, life: NodeLife, identity: &NodeIdentity) {
        self.peers.lock().insert(life.node, identity.clone());
    }

    fn as_cephfs(self: Arc<Self>) -> Option<Arc<CephFsFencer>> {
        Some(self)
    }
}

/// Fails unless the table has CephFS at `path`, with options under which an eviction lasts.
fn check_mount(table: &MountTable, path: &Path) -> Result<(), MountProblem> {
    let shown = path.display();
    let mount = table
        .at(path)
        .ok_or_else(|| MountProblem::Dead(format!("nothing is mounted at {shown}")))?;
    if !matches!(mount.kind.as_str(), "ceph" | "fuse.ceph" | "fuse.ceph-fuse") {
        return Err(format!(
            "{shown} has the type {}, not CephFS. Give the volume another fence",
            mount.kind
        )
        .into());
    }
    let reconnects = |option: &&String| {
        let value = option.strip_prefix("ceph.client_reconnect_stale");
        *option == "recover_session=clean" || value.is_some_and(|value| value != "=false")
    };
    match mount.options.iter().find(reconnects) {
        Some(option) => Err(format!(
            "with {option}, an evicted client comes back by itself. Mount {shown} without it"
        )
        .into()),
        None => Ok(()),
    }
}

fn read_mount_identity(path: &Path) -> Result<(String, u64), MountProblem> {
    let shown = path.display();
    let read = |name: &str| {
        let mut value = [0; 64];
        let length = rustix::fs::getxattr(path, name, &mut value).map_err(|error| match error {
            Errno::NODATA | Errno::OPNOTSUPP => MountProblem::Other(format!(
                "{shown} has no attribute {name}. Mount CephFS there with a newer kernel or ceph-fuse"
            )),
            error => MountProblem::Dead(format!("{shown} cannot be read: {error}")),
        })?;
        Ok::<_, MountProblem>(
            String::from_utf8_lossy(&value[..length]).trim_end_matches('\0').to_owned(),
        )
    };
    let client = read("ceph.client_id")?;
    let id = client.strip_prefix("client").and_then(|id| id.parse().ok());
    let id = id.ok_or_else(|| format!("{shown} reports the unknown client id \"{client}\""))?;
    Ok((read("ceph.cluster_fsid")?, id))
}

/// True if a time in RFC 3339 is more than a year after `now`, the time since 1970.
fn is_years_ahead(time: &str, now: Duration) -> bool {
    let now =
        DateTime::of(FileTime::from_unix(i64::try_from(now.as_secs()).unwrap_or(i64::MAX), 0));
    let year = time.split('-').next().and_then(|year| year.parse::<u64>().ok());
    year.is_some_and(|year| year >= now.year + 2)
}
