//! Limits that the storage sets on the size of a directory tree.

use crate::VfsError;

/// XFS rounds a limit up to whole blocks.
const BLOCK_BYTES_MAX: u64 = 64 << 10;

/// The quota of a directory tree, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DirectoryQuota {
    pub limit: Option<u64>,
    /// May lag behind recent writes.
    pub used: u64,
    /// False while btrfs calls its quotas inconsistent. `used` is unreliable then, and the limit may have no effect.
    pub is_counted: bool,
    /// True on CephFS. Elsewhere, a directory with a quota of its own does not count for the quota of one above it.
    pub covers_nested: bool,
}

/// Why a directory has no quota, or cannot get one.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum QuotaError {
    #[error(
        "the storage has no quota for it, which takes CephFS, btrfs, or XFS with the mount option prjquota"
    )]
    Unsupported,
    #[error(
        "btrfs limits only subvolumes: `holdfast share convert NAME` makes one of the directory"
    )]
    NoSubvolume,
    #[error("quotas are off on this btrfs")]
    Disabled,
    #[error("only root may set quotas on btrfs")]
    NeedsRoot,
    #[error(
        "the host's Ceph client may not set quotas: give it the MDS capability `rwp`, or set `ceph.quota.max_bytes` yourself"
    )]
    NeedsCephCapability,
    #[error(transparent)]
    Storage(#[from] VfsError),
}

impl DirectoryQuota {
    /// True if the quota is what the storage makes of a limit of `bytes`.
    pub fn has_limit(&self, bytes: u64) -> bool {
        self.limit
            .is_some_and(|limit| (bytes..bytes.saturating_add(BLOCK_BYTES_MAX)).contains(&limit))
    }

    /// True if the quota is that of a limit of `bytes`, or lower.
    pub fn is_within(&self, bytes: u64) -> bool {
        self.limit.is_some_and(|limit| limit < bytes.saturating_add(BLOCK_BYTES_MAX))
    }

    /// True if the directory has no limit, and a first one of `bytes` would refuse all writes at once.
    pub fn would_newly_exceed(&self, bytes: u64) -> bool {
        self.limit.is_none() && self.used > bytes
    }

    /// The part of a directory's `limit` that is not free according to a query. 0 without a quota, because only a walk of the
    /// whole tree could count the bytes.
    pub fn usage(queried: Result<DirectoryQuota, QuotaError>, limit: u64) -> Result<u64, VfsError> {
        match queried {
            // A quota is below its limit by what home directories with quotas of their own take of their share's limit.
            Ok(quota) => {
                Ok(quota.used.saturating_add(limit.saturating_sub(quota.limit.unwrap_or(limit))))
            }
            Err(QuotaError::Storage(error)) => Err(error),
            Err(_) => Ok(0),
        }
    }
}
