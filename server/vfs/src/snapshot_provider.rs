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
    #[error(
        "the directory of snapshots, or a snapshot, is beyond a size limit of btrfs: raise the limit of the share that has the volume's root, or lift the snapshot's with `btrfs qgroup limit none PATH`"
    )]
    BtrfsLimit,
    #[error("the snapshot lacks files of the share, at /{}: {}", .0.path, .0.cause)]
    Incomplete(OmittedSubvolume),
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
    #[error(
        "clients keep changing several subvolumes of the shares, which btrfs cannot copy at one moment: try again, or put fewer shares into the set"
    )]
    NotSimultaneous,
    #[error("another program has made a snapshot in the same second: try again")]
    Exists,
    #[error("the snapshot command has failed: {0}")]
    Command(String),
    #[error(transparent)]
    Storage(#[from] VfsError),
}

/// A subvolume of btrfs that cannot be reached or copied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OmittedSubvolume {
    /// From the volume's root. If the cause hides the subvolume's own path, that of the enclosing subvolume.
    pub path: String,
    pub cause: OmissionCause,
}

/// The texts follow the path, and end with a remedy.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OmissionCause {
    #[error(
        "the node's user does not own this subvolume, or may not read and write the directories above it: correct that with `chown`"
    )]
    ForeignOwner,
    #[error(
        "the subvolume was moved during the snapshot, or a mount covers it: take another snapshot, or unmount that"
    )]
    Displaced,
    #[error("the path of this subvolume is too long: shorten the names of its directories")]
    LongPath,
    #[error("this subvolume cannot be copied ({0}): see the kernel's log")]
    Failure(String),
    #[error(
        "a subvolume below it is in a directory that the node's user may not read: find it with `find -inum 256`, and give that user access"
    )]
    BelowClosedDirectory,
    #[error(
        "a subvolume below it has too long a path: find it with `find -inum 256`, and shorten the names of its directories"
    )]
    BelowLongPath,
    #[error("a subvolume below it cannot be found ({0}): see the kernel's log")]
    BelowDamage(String),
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

    /// Every error but [`SnapshotError::Exists`] may leave a part of the snapshot. Returns what the snapshot lacks. The trees
    /// of the directories `simultaneous` are all copied as they are at one moment.
    async fn create(
        &self,
        issuer: IoIssuer,
        time: FileTime,
        access: SnapshotAccess,
        simultaneous: Vec<VolumePath>,
    ) -> Result<Vec<OmittedSubvolume>, SnapshotError>;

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
