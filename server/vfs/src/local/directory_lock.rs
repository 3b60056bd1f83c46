//! Cluster-wide locks of directories. On NFS, GlusterFS and Lustre, `flock` on a directory works only within one host.
//! A lock file on the volume is therefore locked as well.

use std::os::fd::{AsFd, OwnedFd};

use holdfast_proto::types::FileKey;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::errno::os_error;
use super::hidden_directories::chown_to_volume_owner;
use super::open_fd::try_lock_file;
use super::volume::{FILE_MODE, VolumeState, open_beneath};
use crate::VfsResult;

/// Number of files that the directories of a volume share for their locks. None is ever removed:
/// two nodes could lock a removed file and its successor at the same time.
const LOCK_FILE_COUNT: u128 = 64;

impl VolumeState {
    /// Takes the lock of a directory. Closing the returned descriptor releases it. Callers run through
    /// [`BlockingPool::run_locking`](super::pool::BlockingPool::run_locking) and hold one such lock at a time.
    pub(super) fn lock_directory(&self, directory: FileKey) -> VfsResult<OwnedFd> {
        let file =
            self.open_lock_file(directory).map_err(os_error("open the lock of a directory"))?;
        try_lock_file(file.as_fd())?;
        Ok(file)
    }

    fn open_lock_file(&self, directory: FileKey) -> Result<OwnedFd, Errno> {
        // The upper half of a key begins with the inode, the lower half is the birth time.
        let number = ((directory.file >> 64) ^ directory.file) % LOCK_FILE_COUNT;
        let name = format!("directory-lock-{number:02}");
        match open_beneath(self.staging(), &name, OFlags::RDWR, Mode::empty()) {
            Err(Errno::NOENT) => {
                let created =
                    open_beneath(self.staging(), &name, OFlags::RDWR | OFlags::CREATE, FILE_MODE)?;
                chown_to_volume_owner(self.staging(), &name)?;
                Ok(created)
            }
            opened => opened,
        }
    }
}
