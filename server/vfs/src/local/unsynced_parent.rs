//! Hands the directory of a new object from its create to the sync that follows.
//!
//! On ceph-fuse, opening a directory that has just changed takes a request to the metadata server.

use std::os::fd::OwnedFd;

use holdfast_proto::types::FileKey;
use parking_lot::Mutex;

use super::profile::FileSystemProfile;
use super::volume::VolumeState;

/// A handle of the directory of the latest stable create. If creates overlap, the earlier one's sync opens its directory
/// by path.
pub(super) type UnsyncedParent = Mutex<Option<(FileKey, OwnedFd)>>;

impl VolumeState {
    pub(super) fn keep_parent_for_sync(&self, key: FileKey, handle: OwnedFd) {
        if self.profile == FileSystemProfile::CephFuse {
            *self.unsynced_parent.lock() = Some((key, handle));
        }
    }

    pub(super) fn take_parent_for_sync(&self, key: FileKey) -> Option<OwnedFd> {
        self.unsynced_parent.lock().take_if(|(kept, _)| *kept == key).map(|(_, handle)| handle)
    }
}
