//! Makes the quotas of btrfs, XFS and CephFS match the size limits in the log. That takes root, which a node does not have.
//!
//! See `docs/design/share-storage.md`.

pub(crate) mod directory;
pub mod pass;
pub(crate) mod reconciler;
mod record;
mod xfs;

use holdfast_admin::pb;

pub fn limit_of(share: &pb::Share) -> Option<u64> {
    share.policy.as_ref()?.size_limit
}
