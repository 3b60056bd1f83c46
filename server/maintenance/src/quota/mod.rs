//! Makes the quotas of btrfs, XFS and CephFS match the size limits in the log. That takes root, which a node does not have.
//!
//! See `docs/design/share-storage.md`.

pub(crate) mod directory;
mod homes;
pub mod pass;
pub(crate) mod reconciler;
mod record;
pub mod share_limits;
mod xfs;
