//! Limits that the storage sets on the size of a directory tree.

use crate::VfsError;

/// The quota of a directory tree, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DirectoryQuota {
    pub limit: Option<u64>,
    /// May lag behind recent writes.
    pub used: u64,
}

/// Why a directory has no quota, or cannot get one.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum QuotaError {
    #[error("a node sets quotas only on CephFS and btrfs")]
    Unsupported,
    #[error("btrfs limits only subvolumes: create the directory with `btrfs subvolume create`")]
    NoSubvolume,
    #[error("quotas are off on this btrfs: run `btrfs quota enable DIRECTORY`")]
    Disabled,
    #[error(
        "only root may set quotas on btrfs: run `btrfs qgroup limit SIZE|none DIRECTORY`, then repeat this"
    )]
    NeedsRoot,
    #[error(
        "the node's Ceph client may not set quotas: give it the MDS capability `rwp`, or set `ceph.quota.max_bytes` yourself and repeat this"
    )]
    NeedsCephCapability,
    #[error(transparent)]
    Storage(#[from] VfsError),
}

impl DirectoryQuota {
    /// The bytes in use according to a query. 0 without a quota, because only a walk of the whole tree could count them.
    pub fn usage(queried: Result<DirectoryQuota, QuotaError>) -> Result<u64, VfsError> {
        match queried {
            Ok(quota) => Ok(quota.used),
            Err(QuotaError::Storage(error)) => Err(error),
            Err(_) => Ok(0),
        }
    }
}
