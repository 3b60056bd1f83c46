//! Replaces a node's staging directory on CephFS at intervals, so that no other host has it in its cache.
//!
//! The metadata server lets a mount keep the names of a directory that it changes only while no other mount has cached the
//! directory. Every node that starts or takes over searches all staging directories, and its mount then keeps them for an
//! unlimited time. From then on, each create would begin with up to two lookups of a name that cannot exist.

use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_proto::types::NodeId;
use parking_lot::{RwLock, RwLockReadGuard};
use rustix::fs::AtFlags;
use rustix::io::Errno;

use super::{VolumeState, staging_name};

/// A renewal takes about as many requests as one create.
pub(super) const CREATES_PER_RENEWAL: u64 = 128;

#[derive(Debug, Default)]
pub(in crate::local) struct StagingRenewal {
    creates: AtomicU64,
    /// Read-locked by creates, until their object keeps the directory from being removed.
    removal: RwLock<()>,
}

impl VolumeState {
    /// Removes the staging directory of `node` if a renewal is due. The next use creates it again. No renewal happens while
    /// the result is held.
    pub(super) fn renew_staging_if_due(&self, node: NodeId) -> RwLockReadGuard<'_, ()> {
        let StagingRenewal { creates, removal } = &self.staging_renewal;
        let is_due = self.profile.is_cephfs()
            && (creates.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(CREATES_PER_RENEWAL);
        // A renewal only saves requests, so it is left out if the directory is in use.
        if is_due && let Some(_exclusive) = removal.try_write() {
            match rustix::fs::unlinkat(self.staging(), staging_name(node), AtFlags::REMOVEDIR) {
                Ok(()) | Err(Errno::NOENT) => self.forget_staging(node),
                Err(Errno::NOTEMPTY) => {}
                Err(errno) => tracing::warn!(%errno, "cannot renew the node's staging directory"),
            }
        }
        removal.read()
    }
}
