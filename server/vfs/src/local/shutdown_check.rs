//! Asks a local file system whether it has shut down, without a request to its disk.
//!
//! A successful sync does not show that. When the journal fails, the changes that waited for it are dropped, and a sync
//! that begins afterwards finds nothing to wait for. On Linux 6.1, it then returns 0 for a directory of XFS, and for any
//! file of ext4.

use std::os::fd::BorrowedFd;

use rustix::fs::{Mode, OFlags, StatVfsMountFlags};
use rustix::io::Errno;

use super::volume::{BTRFS_MAGIC, EXT4_MAGIC, XFS_MAGIC, has_file_system_type};
use super::volume_id_file::ID_FILE_NAME;

/// An attribute that no file has.
const ABSENT_ATTRIBUTE: &str = "user.holdfast.absent";

/// The file systems that can be asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ShutdownCheck {
    Xfs,
    Ext4,
    Btrfs,
}

impl ShutdownCheck {
    pub(super) fn for_file_system(dir: BorrowedFd<'_>) -> Option<ShutdownCheck> {
        let types = [(XFS_MAGIC, Self::Xfs), (EXT4_MAGIC, Self::Ext4), (BTRFS_MAGIC, Self::Btrfs)];
        let found = types.into_iter().find(|(magic, _)| has_file_system_type(dir, &[*magic]));
        found.map(|(_, check)| check)
    }

    /// Fails if the file system has noticed its failure. Returns at once, even if the file system is frozen. `dir` is the
    /// staging directory.
    pub(super) fn check_state(self, dir: BorrowedFd<'_>) -> Result<(), Errno> {
        match self {
            ShutdownCheck::Xfs => rustix::fs::fstat(dir).map(drop),
            ShutdownCheck::Ext4 => {
                let read = rustix::fs::fgetxattr(dir, ABSENT_ATTRIBUTE, &mut [0u8; 0]);
                ignore_absence(read.map(drop)).and_then(|()| require_writable(dir))
            }
            ShutdownCheck::Btrfs => require_writable(dir).and_then(|()| open_id_file(dir)),
        }
    }

    /// Fails if the journal has failed. `dir` must be writable. On ext4, this waits while the file system is frozen.
    pub(super) fn check_journal(self, dir: BorrowedFd<'_>) -> Result<(), Errno> {
        match self {
            // ext4 notices the failure only when it begins a transaction, as it does before it looks for the attribute.
            ShutdownCheck::Ext4 => ignore_absence(rustix::fs::fremovexattr(dir, ABSENT_ATTRIBUTE)),
            ShutdownCheck::Xfs | ShutdownCheck::Btrfs => self.check_state(dir),
        }
    }
}

fn ignore_absence(result: Result<(), Errno>) -> Result<(), Errno> {
    result.or_else(|errno| if errno == Errno::NODATA { Ok(()) } else { Err(errno) })
}

/// In Linux 7.3, a btrfs can shut down without turning read-only. It then opens no regular file. Any other error says nothing
/// about the file system: a new volume has no id file yet.
fn open_id_file(staging: BorrowedFd<'_>) -> Result<(), Errno> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    match rustix::fs::openat(staging, ID_FILE_NAME, flags, Mode::empty()) {
        Err(Errno::IO) => Err(Errno::IO),
        _ => Ok(()),
    }
}

fn require_writable(dir: BorrowedFd<'_>) -> Result<(), Errno> {
    let is_read_only = rustix::fs::fstatvfs(dir)?.f_flag.contains(StatVfsMountFlags::RDONLY);
    if is_read_only { Err(Errno::ROFS) } else { Ok(()) }
}
