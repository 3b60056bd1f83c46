//! Creation of a node's data directory, and the check that it was created.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use holdfast_cluster::command::Timers;
use holdfast_cluster::disk::LocalDisk;
use holdfast_cluster::kv::SledStore;
use holdfast_cluster::raft::startup::folder::{Folder, FolderError, Founding};
use holdfast_proto::types::Guid;

use super::{FolderLock, LockError, NodeFolder, hand_over, make_private_folder};
use crate::config::NodeConfig;

/// Reason why a data directory cannot be created or used.
#[derive(Debug, thiserror::Error)]
pub enum BeginningError {
    /// The directory is not empty.
    #[error(
        "{}: the data directory is not empty, and a cluster needs an empty one. If it belongs to a \
         node already, start that node with «holdfast serve»",
        .0.display()
    )]
    NotEmpty(PathBuf),
    /// There is no node in the directory.
    #[error(
        "{}: there is no node in this data directory. For a new cluster, run «holdfast cluster \
         init» first. If the cluster is not new, this is the wrong directory, or its disk is not \
         mounted. Holdfast never creates a data directory by itself, because a node without its \
         votes could harm the cluster",
        .0.display()
    )]
    Empty(PathBuf),
    /// Only the owner of the directory may read it.
    #[error(
        "{}: the data directory belongs to {owner}, and this process may not read it. Run this as \
         that user, or give the directory to the user who runs the node (chown -R)",
        folder.display()
    )]
    Foreign { folder: PathBuf, owner: String },
    /// The configuration lists other members than those for which the directory was created.
    #[error(
        "{}: the data directory was created for a cluster of the nodes {founded}, but the \
         configuration file lists {listed}: list the same nodes until the cluster runs",
        folder.display()
    )]
    OtherMembers { folder: PathBuf, founded: String, listed: String },
    /// The directory belongs to another node.
    #[error(
        "{}: this data directory belongs to node {node}, not to node {configured}",
        folder.display()
    )]
    OtherNode { folder: PathBuf, node: u64, configured: u64 },
    /// The directory is an arbiter's, but the configured node serves clients, or the other way round.
    #[error(
        "{}: the configuration file names another role than the one for which the data directory \
         was created, and a node keeps its role: replace it by a node with another id",
        .0.display()
    )]
    OtherRole(PathBuf),
    #[error("{}: {error}", folder.display())]
    Folder { folder: PathBuf, error: FolderError },
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
}

/// How the node gets into its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Beginning {
    /// The node is one of the founders of the cluster.
    Founds,
    /// The cluster exists already. It makes the node a member once the node runs.
    Joins,
}

/// The stores in a node's data directory.
pub struct Stores {
    pub disk: Arc<LocalDisk>,
    pub kv: Arc<SledStore>,
}

impl NodeFolder {
    /// Creates this data directory. It must be empty or missing.
    pub async fn begin(
        &self,
        config: &NodeConfig,
        cluster_id: Guid,
        cluster_name: &str,
        beginning: Beginning,
    ) -> Result<(), BeginningError> {
        let io = |error| BeginningError::Io { path: self.path().to_owned(), error };
        make_private_folder(self.path()).map_err(io)?;
        if fs::read_dir(self.path()).map_err(io)?.next().is_some() {
            return Err(BeginningError::NotEmpty(self.path().to_owned()));
        }
        let _lock = FolderLock::take(self)?;
        for part in [self.lives(), self.wal(), self.store()] {
            make_private_folder(&part)
                .map_err(|error| BeginningError::Io { path: part.clone(), error })?;
        }
        let stores = self.open_stores().await?;
        let founding = Founding {
            cluster_id,
            server_guid: server_guid_of(cluster_id),
            name: cluster_name.to_owned(),
            timers: Timers::default(),
            members: config.peers.iter().map(|(id, at)| (*id, at.to_string())).collect(),
            arbiters: config.arbiters.clone(),
        };
        let kv = stores.kv;
        let disk = stores.disk;
        let begun = match beginning {
            Beginning::Founds => Folder::create(kv, disk, config.id, &founding).await,
            Beginning::Joins => Folder::prepare(kv, disk, config.id, &founding).await,
        };
        begun.map_err(|error| BeginningError::Folder { folder: self.path().to_owned(), error })?;
        // The node may run as another user than the one who creates its directory.
        hand_over(self.path()).map_err(io)
    }

    /// Checks that this data directory was created, without changing anything in it.
    pub fn must_have_begun(&self) -> Result<(), BeginningError> {
        for part in [self.lives(), self.wal(), self.store()] {
            match fs::metadata(&part) {
                Ok(found) if found.is_dir() => {}
                Ok(_) => return Err(BeginningError::Empty(self.path().to_owned())),
                Err(error) => return Err(self.unseen(part, error)),
            }
        }
        Ok(())
    }

    /// Converts an error of reading a part of the directory. A part counts as missing only if that
    /// is certain. An operator who gets that error would create another node.
    fn unseen(&self, part: PathBuf, error: io::Error) -> BeginningError {
        let folder = self.path().to_owned();
        match error.kind() {
            io::ErrorKind::NotFound => BeginningError::Empty(folder),
            io::ErrorKind::PermissionDenied => {
                BeginningError::Foreign { folder, owner: self.owner() }
            }
            _ => BeginningError::Io { path: part, error },
        }
    }

    /// True while the node waits for an existing cluster to make it a member.
    pub async fn waits_to_be_added(&self, stores: &Stores) -> Result<bool, BeginningError> {
        let folder = Folder::open(stores.kv.clone())
            .await
            .map_err(|error| BeginningError::Folder { folder: self.path().to_owned(), error })?;
        Ok(folder.joins() && !folder.is_initialized())
    }

    /// Opens the stores in the directory. The caller must hold its lock.
    pub async fn open_stores(&self) -> Result<Stores, BeginningError> {
        let io = |path: PathBuf| move |error| BeginningError::Io { path, error };
        Ok(Stores {
            disk: Arc::new(LocalDisk::open(self.wal()).map_err(io(self.wal()))?),
            kv: Arc::new(SledStore::open(self.store()).await.map_err(io(self.store()))?),
        })
    }

    /// Returns the cluster's id. Until the node has a log, the configuration must list the members
    /// for which its directory was created. Later, the members are in the log.
    pub async fn check_members(
        &self,
        config: &NodeConfig,
        stores: &Stores,
    ) -> Result<Guid, BeginningError> {
        let folder = Folder::open(stores.kv.clone())
            .await
            .map_err(|error| BeginningError::Folder { folder: self.path().to_owned(), error })?;
        if folder.node() != config.id {
            return Err(BeginningError::OtherNode {
                folder: self.path().to_owned(),
                node: folder.node().0,
                configured: config.id.0,
            });
        }
        if folder.arbiters().contains(&config.id) != config.is_arbiter() {
            return Err(BeginningError::OtherRole(self.path().to_owned()));
        }
        if folder.is_initialized() || folder.joins() {
            return Ok(folder.cluster_id());
        }
        let listed = config.peers.iter().map(|(id, address)| (*id, address.to_string()));
        if listed.clone().eq(folder.members().iter().map(|(id, at)| (*id, at.clone()))) {
            return Ok(folder.cluster_id());
        }
        let text = |members: &mut dyn Iterator<Item = (_, String)>| {
            members
                .map(|(id, at): (holdfast_proto::types::NodeId, _)| format!("{} at {at}", id.0))
                .collect::<Vec<_>>()
                .join(", ")
        };
        Err(BeginningError::OtherMembers {
            folder: self.path().to_owned(),
            founded: text(&mut folder.members().iter().map(|(id, at)| (*id, at.clone()))),
            listed: text(&mut listed.into_iter()),
        })
    }
}

/// ServerGuid, by which clients recognise the cluster as one server. All founders must compute the
/// same one. The cluster's id is all that they have in common before they connect.
fn server_guid_of(cluster_id: Guid) -> Guid {
    Guid(cluster_id.0.map(|byte| !byte))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    #[test]
    fn a_data_directory_of_another_user_is_not_taken_for_an_empty_one() {
        let scratch = TempDir::new().unwrap();
        let folder = NodeFolder::at(scratch.path());
        assert!(matches!(folder.must_have_begun(), Err(BeginningError::Empty(_))));
        // Root has access to everything, and may run this test.
        let told = |kind: io::ErrorKind| folder.unseen(folder.wal(), kind.into()).to_string();
        let denied = told(io::ErrorKind::PermissionDenied);
        let own = rustix::process::geteuid().as_raw();
        assert!(
            denied.contains(&format!("belongs to user id {own}, and this process")),
            "{denied}"
        );
        assert!(told(io::ErrorKind::TimedOut).starts_with(&folder.wal().display().to_string()));
    }
}
