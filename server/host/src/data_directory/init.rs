//! Creation of a node's data directory, and the check that it was created.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use holdfast_cluster::command::ClusterTimers;
use holdfast_cluster::disk::LocalDisk;
use holdfast_cluster::kv::SledStore;
use holdfast_cluster::raft::startup::data_directory::{
    BootstrapConfig, DataDirectoryRecord, DirectoryRecordError,
};
use holdfast_proto::types::{Guid, NodeId};

use super::{
    DataDirectory, DataDirectoryLock, DirectoryLockError, chown_to_directory_owner,
    create_private_directory,
};
use crate::config::NodeConfig;

/// Reason why a data directory cannot be created or used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirectoryError {
    /// The directory is not empty.
    #[error(
        "{}: the data directory is not empty, and a cluster needs an empty one. If it belongs to a \
         node already, start that node with `holdfast serve`",
        .0.display()
    )]
    NotEmpty(PathBuf),
    /// There is no node in the directory.
    #[error(
        "{}: there is no node in this data directory. For a new cluster, run `holdfast setup` or `holdfast \
         cluster init` first. If the cluster is not new, this is the wrong directory, or its disk is not \
         mounted. Holdfast never creates a data directory by itself, because a node without its \
         votes could harm the cluster",
        .0.display()
    )]
    Uninitialized(PathBuf),
    /// Only the owner of the directory may read it.
    #[error(
        "{}: the data directory belongs to {owner}, and this process may not read it. Run this as \
         that user, or give the directory to the user who runs the node (chown -R)",
        directory.display()
    )]
    PermissionDenied { directory: PathBuf, owner: String },
    /// The configuration lists other members than those for which the directory was created.
    #[error(
        "{}: the data directory was created for a cluster of the nodes {founded}, but the \
         configuration file lists {listed}: list the same nodes until the cluster runs",
        directory.display()
    )]
    OtherMembers { directory: PathBuf, founded: String, listed: String },
    /// The directory belongs to another node.
    #[error(
        "{}: this data directory belongs to node {node}, not to node {configured}",
        directory.display()
    )]
    OtherNode { directory: PathBuf, node: u64, configured: u64 },
    /// The directory is an arbiter's, but the configured node serves clients, or the other way round.
    #[error(
        "{}: the configuration file names another role than the one for which the data directory \
         was created, and a node keeps its role: replace it by a node with another id",
        .0.display()
    )]
    OtherRole(PathBuf),
    #[error("{}: {error}", directory.display())]
    Store { directory: PathBuf, error: DirectoryRecordError },
    #[error(transparent)]
    Lock(#[from] DirectoryLockError),
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
}

/// How the node gets into its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InitMode {
    /// The node is one of the initial members, which bootstrap the cluster.
    Bootstrap,
    /// The cluster exists already. It makes the node a member once the node runs.
    Join,
}

/// The stores in a node's data directory.
pub struct DataStores {
    pub disk: Arc<LocalDisk>,
    pub kv: Arc<SledStore>,
}

impl DataDirectory {
    /// Creates this data directory. It must be empty or missing.
    pub async fn initialize(
        &self,
        config: &NodeConfig,
        cluster_id: Guid,
        cluster_name: &str,
        mode: InitMode,
    ) -> Result<(), DataDirectoryError> {
        let io = |error| DataDirectoryError::Io { path: self.path().to_owned(), error };
        create_private_directory(self.path()).map_err(io)?;
        if !self.is_empty().map_err(io)? {
            return Err(DataDirectoryError::NotEmpty(self.path().to_owned()));
        }
        let _lock = DataDirectoryLock::acquire(self)?;
        for subdirectory in [self.incarnation_locks(), self.wal(), self.store()] {
            create_private_directory(&subdirectory)
                .map_err(|error| DataDirectoryError::Io { path: subdirectory.clone(), error })?;
        }
        let stores = self.open_stores().await?;
        let bootstrap = BootstrapConfig {
            cluster_id,
            server_guid: server_guid_of(cluster_id),
            name: cluster_name.to_owned(),
            timers: ClusterTimers::default(),
            members: config.peers.iter().map(|(id, at)| (*id, at.to_string())).collect(),
            arbiters: config.arbiters.clone(),
        };
        let kv = stores.kv;
        let disk = stores.disk;
        let created = match mode {
            InitMode::Bootstrap => {
                DataDirectoryRecord::create(kv, disk, config.id, &bootstrap).await
            }
            InitMode::Join => {
                DataDirectoryRecord::create_for_join(kv, disk, config.id, &bootstrap).await
            }
        };
        created.map_err(|error| DataDirectoryError::Store {
            directory: self.path().to_owned(),
            error,
        })?;
        // The node may run as another user than the one who creates its directory.
        chown_to_directory_owner(self.path()).map_err(io)
    }

    /// Also true if it is missing, or is the root of a new file system.
    pub fn is_empty(&self) -> io::Result<bool> {
        match fs::read_dir(self.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            entries => Ok(entries?.all(|it| it.is_ok_and(|it| it.file_name() == "lost+found"))),
        }
    }

    /// True if the directory has been created, in whole or in part, and no node has run in it.
    pub fn is_unused(&self) -> bool {
        self.lock_file().exists() && self.pid_file().try_exists().is_ok_and(|exists| !exists)
    }

    /// The cluster for which an unused directory was created for `node`. None if its creation was not completed.
    pub async fn unused_cluster_id(
        &self,
        node: NodeId,
    ) -> Result<Option<Guid>, DataDirectoryError> {
        if !self.is_unused() || self.check_initialized().is_err() {
            return Ok(None);
        }
        let _lock = DataDirectoryLock::acquire(self)?;
        match DataDirectoryRecord::open(self.open_stores().await?.kv).await {
            Ok(record) if record.node() != node => {
                Err(DataDirectoryError::NotEmpty(self.path().to_owned()))
            }
            record => Ok(record.ok().map(|record| record.cluster_id())),
        }
    }

    /// Removes what an interrupted [`DataDirectory::initialize`] has left.
    ///
    /// # Errors
    /// A node has run here, and may have voted. Or something cannot be removed.
    pub fn discard_unused(&self) -> Result<(), DataDirectoryError> {
        let io = |error| DataDirectoryError::Io { path: self.path().to_owned(), error };
        if !self.path().try_exists().map_err(io)? {
            return Ok(());
        }
        let _lock = DataDirectoryLock::acquire(self)?;
        // Every process of a node writes this file before it opens its log.
        if self.pid_file().try_exists().map_err(io)? {
            return Err(DataDirectoryError::NotEmpty(self.path().to_owned()));
        }
        for subdirectory in [self.incarnation_locks(), self.wal(), self.store()] {
            match fs::remove_dir_all(subdirectory) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(io(error)),
                _ => {}
            }
        }
        fs::remove_file(self.lock_file()).map_err(io)
    }

    /// Empties the directory of a node that has run, but has never been part of a quorum, so that no cluster relies on its votes.
    pub fn forget_first_run(&self) -> Result<(), DataDirectoryError> {
        let _lock = DataDirectoryLock::acquire(self)?;
        let remove_all = || {
            for entry in fs::read_dir(self.path())? {
                match entry? {
                    entry if entry.file_name() == "lost+found" => {}
                    entry if entry.file_type()?.is_dir() => fs::remove_dir_all(entry.path())?,
                    entry => fs::remove_file(entry.path())?,
                }
            }
            Ok(())
        };
        remove_all().map_err(|error| DataDirectoryError::Io { path: self.path().to_owned(), error })
    }

    /// Checks that this data directory was created, without changing anything in it.
    pub fn check_initialized(&self) -> Result<(), DataDirectoryError> {
        for subdirectory in [self.incarnation_locks(), self.wal(), self.store()] {
            match fs::metadata(&subdirectory) {
                Ok(metadata) if metadata.is_dir() => {}
                Ok(_) => return Err(DataDirectoryError::Uninitialized(self.path().to_owned())),
                Err(error) => return Err(self.access_error(subdirectory, error)),
            }
        }
        Ok(())
    }

    /// Converts an error of reading a part of the directory. A part counts as missing only if that
    /// is certain. An operator who gets that error would create another node.
    fn access_error(&self, subdirectory: PathBuf, error: io::Error) -> DataDirectoryError {
        let directory = self.path().to_owned();
        match error.kind() {
            io::ErrorKind::NotFound => DataDirectoryError::Uninitialized(directory),
            io::ErrorKind::PermissionDenied => {
                DataDirectoryError::PermissionDenied { directory, owner: self.owner() }
            }
            _ => DataDirectoryError::Io { path: subdirectory, error },
        }
    }

    /// True while the node waits for an existing cluster to make it a member.
    pub async fn awaits_membership(&self, stores: &DataStores) -> Result<bool, DataDirectoryError> {
        let record = DataDirectoryRecord::open(stores.kv.clone()).await.map_err(|error| {
            DataDirectoryError::Store { directory: self.path().to_owned(), error }
        })?;
        Ok(record.joins_existing_cluster() && !record.is_initialized())
    }

    /// Opens the stores in the directory. The caller must hold its lock.
    pub async fn open_stores(&self) -> Result<DataStores, DataDirectoryError> {
        let io = |path: PathBuf| move |error| DataDirectoryError::Io { path, error };
        Ok(DataStores {
            disk: Arc::new(LocalDisk::open(self.wal()).map_err(io(self.wal()))?),
            kv: Arc::new(SledStore::open(self.store()).await.map_err(io(self.store()))?),
        })
    }

    /// Returns the cluster's id. Until the node has a log, the configuration must list the members
    /// for which its directory was created. Later, the members are in the log.
    pub async fn check_members(
        &self,
        config: &NodeConfig,
        stores: &DataStores,
    ) -> Result<Guid, DataDirectoryError> {
        let record = DataDirectoryRecord::open(stores.kv.clone()).await.map_err(|error| {
            DataDirectoryError::Store { directory: self.path().to_owned(), error }
        })?;
        if record.node() != config.id {
            return Err(DataDirectoryError::OtherNode {
                directory: self.path().to_owned(),
                node: record.node().0,
                configured: config.id.0,
            });
        }
        if record.arbiters().contains(&config.id) != config.is_arbiter() {
            return Err(DataDirectoryError::OtherRole(self.path().to_owned()));
        }
        if record.is_initialized() || record.joins_existing_cluster() {
            return Ok(record.cluster_id());
        }
        let listed = config.peers.iter().map(|(id, address)| (*id, address.to_string()));
        if listed.clone().eq(record.members().iter().map(|(id, at)| (*id, at.clone()))) {
            return Ok(record.cluster_id());
        }
        let text = |members: &mut dyn Iterator<Item = (_, String)>| {
            members
                .map(|(id, at): (NodeId, _)| format!("{} at {at}", id.0))
                .collect::<Vec<_>>()
                .join(", ")
        };
        Err(DataDirectoryError::OtherMembers {
            directory: self.path().to_owned(),
            founded: text(&mut record.members().iter().map(|(id, at)| (*id, at.clone()))),
            listed: text(&mut listed.into_iter()),
        })
    }
}

/// ServerGuid, by which clients recognise the cluster as one server. All initial members must compute the same one, and
/// the cluster's id is all that they have in common before they connect.
fn server_guid_of(cluster_id: Guid) -> Guid {
    Guid(cluster_id.0.map(|byte| !byte))
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn only_a_directory_in_which_no_node_has_run_is_discarded() {
        let scratch = TempDir::new().unwrap();
        let directory = DataDirectory::at(scratch.path());
        fs::create_dir(directory.wal()).unwrap();
        directory.discard_unused().unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);

        fs::create_dir(directory.wal()).unwrap();
        directory.write_pid().unwrap();
        assert!(matches!(directory.discard_unused(), Err(DataDirectoryError::NotEmpty(_))));
        assert!(directory.wal().exists());
    }

    #[test]
    fn a_data_directory_of_another_user_is_not_taken_for_an_empty_one() {
        let scratch = TempDir::new().unwrap();
        let directory = DataDirectory::at(scratch.path());
        assert!(matches!(directory.check_initialized(), Err(DataDirectoryError::Uninitialized(_))));
        // Root has access to everything, and may run this test.
        let message =
            |kind: io::ErrorKind| directory.access_error(directory.wal(), kind.into()).to_string();
        let denied = message(io::ErrorKind::PermissionDenied);
        let own = rustix::process::geteuid().as_raw();
        assert!(
            denied.contains(&format!("belongs to user id {own}, and this process")),
            "{denied}"
        );
        assert!(
            message(io::ErrorKind::TimedOut).starts_with(&directory.wal().display().to_string())
        );
    }
}
