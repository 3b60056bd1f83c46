//! Detects that the mount of a volume is dead.
//!
//! No errno is specific to that. A dead FUSE mount returns ENOTCONN, an evicted CephFS client ESHUTDOWN, EACCES or EIO,
//! and NFS ESTALE. Most of these can also concern a single file. After such an error a probe decides, before the caller
//! gets a result.
//!
//! Invariant: a mount that was found dead is never used again, even if it recovers. It may have dropped written data.

use std::cell::Cell;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::OnceLock;

use holdfast_proto::types::NodeId;
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::closing::{CloseQueues, StorageFd};
use super::fs_object::FsObject;
use super::volume::{FILE_MODE, open_beneath, retry};
use crate::name_rules::STAGING_DIRECTORY;
use crate::{ProbeDepth, VfsError, VfsResult};

/// Errors that a dead mount returns.
const DEAD_MOUNT_ERRORS: [Errno; 6] =
    [Errno::NOTCONN, Errno::CONNABORTED, Errno::SHUTDOWN, Errno::STALE, Errno::IO, Errno::ACCESS];

thread_local! {
    /// The last of [`DEAD_MOUNT_ERRORS`] that the current job of this thread has encountered.
    static SUSPICIOUS_ERROR: Cell<Option<Errno>> = const { Cell::new(None) };
}

/// Called for every error that the storage returns.
pub(super) fn record_error(errno: Errno) {
    if DEAD_MOUNT_ERRORS.contains(&errno) {
        SUSPICIOUS_ERROR.set(Some(errno));
    }
}

/// Tracks whether the mount of one volume is alive.
#[derive(Debug)]
pub(super) struct MountMonitor {
    root: StorageFd,
    /// The file system is on a disk of this host, where EACCES is always about a file.
    is_local: bool,
    /// This node's own file for probes. It stays open, because looking it up may wait for other hosts.
    probe_file: OnceLock<StorageFd>,
    fatal_error: OnceLock<Errno>,
}

impl MountMonitor {
    pub(super) fn new(root: BorrowedFd<'_>, is_local: bool) -> io::Result<MountMonitor> {
        let statx = FsObject::Open(root).statx()?;
        let root = CloseQueues::default().adopt(root.try_clone_to_owned()?, &statx);
        Ok(MountMonitor {
            root,
            is_local,
            probe_file: OnceLock::new(),
            fatal_error: OnceLock::new(),
        })
    }

    /// Runs a job that calls the storage. If the mount is dead, before or afterwards, the result is
    /// [`VfsError::Unavailable`].
    pub(super) fn guard<T>(&self, job: impl FnOnce() -> VfsResult<T>) -> VfsResult<T> {
        if self.fatal_error.get().is_some() {
            return Err(VfsError::Unavailable);
        }
        SUSPICIOUS_ERROR.set(None);
        let result = job();
        let is_suspicious =
            SUSPICIOUS_ERROR.take().is_some_and(|errno| errno != Errno::ACCESS || !self.is_local);
        if is_suspicious && self.evaluate_probe(self.write_probe()).is_err() {
            return Err(VfsError::Unavailable);
        }
        result
    }

    /// Tests whether the storage replies. Blocks.
    pub(super) fn probe(&self, node: NodeId, depth: ProbeDepth) -> VfsResult<()> {
        self.evaluate_probe(match depth {
            ProbeDepth::Read => self.read_probe(),
            ProbeDepth::Write => self.open_probe_file(node).and_then(|()| self.write_probe()),
        })
    }

    /// Fails once the mount was found dead.
    pub(super) fn require_alive(&self) -> VfsResult<()> {
        match self.fatal_error.get() {
            Some(errno) => {
                Err(VfsError::Io { operation: "the mount is dead", reason: errno.to_string() })
            }
            None => Ok(()),
        }
    }

    fn evaluate_probe(&self, probe_result: Result<(), Errno>) -> VfsResult<()> {
        match probe_result {
            Err(errno) if DEAD_MOUNT_ERRORS.contains(&errno) => {
                _ = self.fatal_error.get_or_init(|| errno)
            }
            Err(Errno::TIMEDOUT | Errno::HOSTDOWN | Errno::HOSTUNREACH) => {
                return Err(VfsError::Unavailable);
            }
            // Storage that is full or read-only has replied, too.
            Ok(()) | Err(_) => {}
        }
        self.require_alive()
    }

    fn read_probe(&self) -> Result<(), Errno> {
        retry(|| rustix::fs::fstatfs(&self.root)).map(drop)
    }

    /// Writes and syncs, which reaches the servers of both data and metadata.
    fn write_probe(&self) -> Result<(), Errno> {
        let Some(file) = self.probe_file.get() else { return self.read_probe() };
        retry(|| rustix::io::pwrite(file, b"Holdfast tests the storage with this file.\n", 0))?;
        retry(|| rustix::fs::fsync(file))
    }

    fn open_probe_file(&self, node: NodeId) -> Result<(), Errno> {
        if self.probe_file.get().is_some() {
            return Ok(());
        }
        let path = format!("{STAGING_DIRECTORY}/probe-{}", node.0);
        match open_beneath(self.root.as_fd(), &path, OFlags::WRONLY | OFlags::CREATE, FILE_MODE) {
            Ok(file) => _ = self.probe_file.get_or_init(|| self.root.adopt_sibling(file)),
            // The file may belong to a user as whom the node ran before.
            Err(Errno::ACCESS) => {}
            Err(errno) => return Err(errno),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use tempfile::TempDir;

    use super::super::errno::errno_to_vfs_error;
    use super::*;

    fn mount(scratch: &TempDir) -> MountMonitor {
        std::fs::create_dir(scratch.path().join(STAGING_DIRECTORY)).unwrap();
        MountMonitor::new(File::open(scratch.path()).unwrap().as_fd(), false).unwrap()
    }

    #[test]
    fn an_error_of_one_file_stays_what_it_is_on_a_mount_that_answers() {
        let scratch = TempDir::new().unwrap();
        let mount = mount(&scratch);
        assert_eq!(mount.probe(NodeId(2), ProbeDepth::Write), Ok(()));
        assert!(scratch.path().join(".holdfast/probe-2").exists());
        for errno in DEAD_MOUNT_ERRORS {
            let error = errno_to_vfs_error("read", errno);
            assert_eq!(mount.guard(|| Err::<(), _>(errno_to_vfs_error("read", errno))), Err(error));
        }
        assert_eq!(mount.evaluate_probe(Err(Errno::NOSPC)), Ok(()));
        assert_eq!(mount.evaluate_probe(Err(Errno::TIMEDOUT)), Err(VfsError::Unavailable));
        assert_eq!(mount.require_alive(), Ok(()));
    }

    #[test]
    fn a_dead_mount_gives_no_answer_about_files_and_is_never_used_again() {
        let scratch = TempDir::new().unwrap();
        let mount = mount(&scratch);
        let dying = || {
            assert!(mount.evaluate_probe(Err(Errno::STALE)).is_err());
            Err::<(), _>(errno_to_vfs_error("open", Errno::STALE))
        };
        assert_eq!(mount.guard(dying), Err(VfsError::Unavailable), "not a missing file");
        assert_eq!(mount.guard::<()>(|| panic!("it was called")), Err(VfsError::Unavailable));
        assert!(matches!(mount.probe(NodeId(2), ProbeDepth::Read), Err(VfsError::Io { .. })));
    }
}
