//! The port through which a node creates and deletes snapshots of a volume.

use std::fmt;

use async_trait::async_trait;
use holdfast_proto::types::FileTime;

use crate::{IoIssuer, VfsError, VolumePath};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotAccess {
    ReadOnly,
    Writable,
}

/// Why the storage has not created or deleted a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error(
        "this storage cannot make snapshots: use CephFS or btrfs, or set `snapshots` and `snapshot_command` in the [[volume]] of each node"
    )]
    Unsupported,
    #[error(
        "the setting `snapshots` of the volume does not suit snapshots that Holdfast makes: {0}"
    )]
    Pattern(&'static str),
    #[error(
        "the volume is not the root of a btrfs subvolume: move its files into one (`btrfs subvolume create`)"
    )]
    NoSubvolume,
    #[error(
        "btrfs refuses: run the node as root, or as the owner of the subvolumes with the mount option user_subvol_rm_allowed"
    )]
    BtrfsPermission,
    #[error("CephFS refuses: give the mount's client the flag \"s\" in its MDS capabilities")]
    CephPermission,
    #[error(
        "CephFS allows no snapshot of this directory. If it is inside a subvolume, mount the subvolume's own directory, such as /volumes/GROUP/NAME, or a directory outside of subvolumes. Otherwise run `ceph fs set NAME allow_new_snaps true`"
    )]
    CephForbidden,
    #[error(
        "CephFS has reached its limit of snapshots for the directory: keep fewer, or raise mds_max_snaps_per_dir"
    )]
    CephLimit,
    #[error("snapshots of CephFS are read-only: switch auto-recovery off in the backup program")]
    ReadOnly,
    #[error(
        "a snapshot would lack the file system that is mounted at {0}: make that a volume of its own"
    )]
    NestedMount(String),
    #[error("another program has made a snapshot in the same second: try again")]
    Exists,
    #[error("the snapshot command has failed: {0}")]
    Command(String),
    #[error(transparent)]
    Storage(#[from] VfsError),
}

/// Callers make at most one call at a time for each snapshot, in the whole cluster.
#[async_trait]
pub trait SnapshotProvider: Send + Sync + fmt::Debug {
    /// The path of the volume's root in the snapshot of this time.
    fn root_at(&self, time: FileTime) -> Result<VolumePath, SnapshotError>;

    /// Fails if a snapshot would not contain the whole tree of `directory`, or not allow `access`.
    async fn check(
        &self,
        directory: &VolumePath,
        access: SnapshotAccess,
    ) -> Result<(), SnapshotError>;

    /// Every error but [`SnapshotError::Exists`] may leave a part of the snapshot.
    async fn create(
        &self,
        issuer: IoIssuer,
        time: FileTime,
        access: SnapshotAccess,
    ) -> Result<(), SnapshotError>;

    /// Deletes whatever exists of a snapshot.
    async fn delete(&self, issuer: IoIssuer, time: FileTime) -> Result<(), SnapshotError>;
}

/// A program of the site that makes snapshots. `directory` is the path on the volume that ends with the snapshot's name.
#[async_trait]
pub trait SnapshotProgram: Send + Sync + fmt::Debug {
    async fn create(
        &self,
        directory: &VolumePath,
        access: SnapshotAccess,
    ) -> Result<(), SnapshotError>;
    async fn delete(&self, directory: &VolumePath) -> Result<(), SnapshotError>;
}
