//! Detects that the mount of a volume is dead.
//!
//! No errno is specific to that. A dead FUSE mount returns ENOTCONN, an evicted CephFS client ESHUTDOWN, EACCES or EIO,
//! NFS ESTALE, XFS after its shutdown EIO, and ext4 after an abort EROFS. Most of these can also concern a single file.
//! After such an error a probe decides, before the caller gets a result. A successful sync counts only if the
//! [journal](super::shutdown_check) still works afterwards, and on DRBD only after the
//! [write that follows it](super::mirror_barrier).
//!
//! Invariant: a mount that was found dead is never used again, even if it recovers. It may have dropped written data.

use std::cell::Cell;
use std::io;
use std::os::fd::AsFd;
use std::sync::OnceLock;

use holdfast_proto::types::NodeId;
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::closing::{CloseQueues, StorageFd};
use super::fs_object::FsObject;
use super::mirror_barrier::MirrorBarrier;
use super::profile::FileSystemProfile;
use super::shared_call::SharedCall;
use super::shutdown_check::ShutdownCheck;
use super::volume::{FILE_MODE, VolumeState, open_beneath, retry};
use crate::{ProbeDepth, VfsError, VfsResult};

/// Errors that a dead mount returns, or the call that kills it.
const DEAD_MOUNT_ERRORS: [Errno; 14] = [
    // Network file systems and FUSE.
    Errno::NOTCONN,
    Errno::CONNABORTED,
    Errno::SHUTDOWN,
    Errno::STALE,
    Errno::ACCESS,
    // A file system that has shut down, or has found corrupt metadata.
    Errno::IO,
    Errno::ROFS,
    Errno::UCLEAN,
    Errno::BADMSG,
    // A disk that another host has reserved, that no path reaches, that has failed, or that is gone.
    Errno::BADE,
    Errno::NOLINK,
    Errno::REMOTEIO,
    Errno::NODEV,
    Errno::NXIO,
];

/// What the calls of a job have shown about their mount, from the least to the most alarming.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Suspicion {
    None,
    /// EACCES, which on a disk of this host is always about a file.
    Denied,
    Failed,
}

thread_local! {
    /// The highest suspicion that the current job of this thread has raised.
    static SUSPICION: Cell<Suspicion> = const { Cell::new(Suspicion::None) };
    /// The current job of this thread has synced something.
    static HAS_SYNCED: Cell<bool> = const { Cell::new(false) };
}

/// Called for every error that the storage returns, even if the caller goes on without the result.
pub(super) fn record_error(errno: &Errno) {
    if *errno == Errno::ACCESS {
        SUSPICION.set(SUSPICION.get().max(Suspicion::Denied));
    } else if DEAD_MOUNT_ERRORS.contains(errno) {
        SUSPICION.set(Suspicion::Failed);
    }
}

/// Called after every sync. A sync passes on the error of the disk, which can be any.
pub(super) fn record_sync(result: Result<(), Errno>) {
    match result {
        Ok(()) => HAS_SYNCED.set(true),
        Err(_) => SUSPICION.set(Suspicion::Failed),
    }
}

/// Tracks whether the mount of one volume is alive.
#[derive(Debug)]
pub(super) struct MountMonitor {
    /// The volume's hidden directory, in which the node may write.
    staging: StorageFd,
    /// The file system is on a disk of this host.
    is_local: bool,
    /// A server can refuse writes for a while. Any other file system turns read-only under an open file only when it fails.
    may_become_writable_again: bool,
    shutdown_check: Option<ShutdownCheck>,
    /// This node's own file for probes. It stays open, because looking it up may wait for other hosts.
    probe_file: OnceLock<StorageFd>,
    /// One probe runs at a time, because only one of two overlapping syncs would get an error.
    write_probes: SharedCall<VfsResult<()>>,
    mirror_barrier: Option<MirrorBarrier>,
    fatal_error: OnceLock<Errno>,
}

impl MountMonitor {
    pub(super) fn new(
        volume: &VolumeState,
        mirror_barrier: Option<MirrorBarrier>,
    ) -> io::Result<MountMonitor> {
        let staging = volume.staging();
        let statx = FsObject::Open(staging).statx()?;
        Ok(MountMonitor {
            staging: CloseQueues::default().adopt(staging.try_clone_to_owned()?, &statx),
            is_local: volume.has_metadata_in_memory,
            may_become_writable_again: volume.profile != FileSystemProfile::Other,
            shutdown_check: ShutdownCheck::for_file_system(staging),
            probe_file: OnceLock::new(),
            write_probes: SharedCall::new(),
            mirror_barrier,
            fatal_error: OnceLock::new(),
        })
    }

    /// Runs a job that calls the storage. If the mount is dead, before or afterwards, the result is
    /// [`VfsError::Unavailable`]. Blocks.
    pub(super) fn guard<T>(&self, job: impl FnOnce() -> VfsResult<T>) -> VfsResult<T> {
        if self.is_dead() {
            return Err(VfsError::Unavailable);
        }
        HAS_SYNCED.set(false);
        let (result, is_suspicious) = self.observe(job);
        if let Some(barrier) = self.mirror_barrier.as_ref().filter(|_| HAS_SYNCED.get())
            && let Err(errno) = barrier.wait()
        {
            // No error would be true of a job that has changed a name. The next mount finds out what is stable.
            self.fatal_error.get_or_init(|| errno);
        }
        let verdict = if is_suspicious {
            self.write_probe()
        } else if HAS_SYNCED.get() {
            self.evaluate_probe(self.check_journal())
        } else {
            self.require_alive()
        };
        verdict.map_err(|_| VfsError::Unavailable).and(result)
    }

    /// Like [`MountMonitor::guard`], for read-only work on a thread that must not block, and so cannot probe. `None` if the
    /// work has to be repeated as a job.
    pub(super) fn guard_attempt<T>(&self, attempt: impl FnOnce() -> Option<T>) -> Option<T> {
        if self.is_dead() {
            return None;
        }
        let (result, is_suspicious) = self.observe(attempt);
        result.filter(|_| !is_suspicious)
    }

    /// The result of `work`, and whether it has met an error that a dead mount returns.
    fn observe<T>(&self, work: impl FnOnce() -> T) -> (T, bool) {
        SUSPICION.set(Suspicion::None);
        let result = work();
        let harmless = if self.is_local { Suspicion::Denied } else { Suspicion::None };
        (result, SUSPICION.get() > harmless)
    }

    pub(super) fn is_dead(&self) -> bool {
        self.fatal_error.get().is_some()
    }

    /// True if a sync that has just succeeded counts. False if the journal has failed, or if the steps that follow a sync may
    /// block.
    pub(super) fn confirms_sync_at_once(&self) -> bool {
        self.mirror_barrier.is_none()
            && self.shutdown_check == Some(ShutdownCheck::Xfs)
            && self.check_journal().is_ok()
    }

    /// Tests whether the storage replies. Blocks.
    pub(super) fn probe(&self, node: NodeId, depth: ProbeDepth) -> VfsResult<()> {
        match depth {
            ProbeDepth::Read => self.evaluate_probe(self.read_probe()),
            ProbeDepth::Write => {
                self.evaluate_probe(self.open_probe_file(node))?;
                self.write_probe()
            }
        }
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
            Err(Errno::ROFS) if self.may_become_writable_again => {}
            // A disk reports an unreadable medium as ENODATA.
            Err(errno) if DEAD_MOUNT_ERRORS.contains(&errno) || errno == Errno::NODATA => {
                _ = self.fatal_error.get_or_init(|| errno)
            }
            Err(Errno::TIMEDOUT | Errno::HOSTDOWN | Errno::HOSTUNREACH) => {
                return Err(VfsError::Unavailable);
            }
            // Storage that is full has replied, too.
            Ok(()) | Err(_) => {}
        }
        self.require_alive()
    }

    fn read_probe(&self) -> Result<(), Errno> {
        retry(|| rustix::fs::fstatfs(&self.staging))?;
        self.shutdown_check.map_or(Ok(()), |check| check.check_state(self.staging.as_fd()))
    }

    fn check_journal(&self) -> Result<(), Errno> {
        let checked =
            self.shutdown_check.map_or(Ok(()), |check| check.check_journal(self.staging.as_fd()));
        // The check of ext4 needs the right to write, which an administrator may have taken away.
        checked.or_else(|errno| if errno == Errno::ACCESS { Ok(()) } else { Err(errno) })
    }

    /// The result of a write probe that began after this call. Concurrent callers share one.
    fn write_probe(&self) -> VfsResult<()> {
        let verdict = self.write_probes.run(|| {
            self.require_alive()?;
            self.evaluate_probe(self.write_and_sync())?;
            self.evaluate_probe(self.check_journal())
        });
        self.require_alive().and(verdict)
    }

    /// Reaches the servers of both data and metadata.
    fn write_and_sync(&self) -> Result<(), Errno> {
        let Some(file) = self.probe_file.get() else { return self.read_probe() };
        retry(|| rustix::io::pwrite(file, b"Holdfast tests the storage with this file.\n", 0))?;
        retry(|| rustix::fs::fsync(file))
    }

    fn open_probe_file(&self, node: NodeId) -> Result<(), Errno> {
        if self.probe_file.get().is_some() {
            return Ok(());
        }
        let name = format!("probe-{}", node.0);
        match open_beneath(self.staging.as_fd(), &name, OFlags::WRONLY | OFlags::CREATE, FILE_MODE)
        {
            Ok(file) => _ = self.probe_file.get_or_init(|| self.staging.adopt_sibling(file)),
            // The file may belong to a user as whom the node ran before.
            Err(Errno::ACCESS) => {}
            Err(errno) => return Err(errno),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::errno::errno_to_vfs_error;
    use super::super::tests::ScratchDirectory;
    use super::*;

    fn mount(scratch: &ScratchDirectory) -> MountMonitor {
        MountMonitor {
            is_local: false,
            ..MountMonitor::new(&scratch.volume_state(), None).unwrap()
        }
    }

    #[test]
    fn an_error_of_one_file_stays_what_it_is_on_a_mount_that_answers() {
        let scratch = ScratchDirectory::new();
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
        let scratch = ScratchDirectory::new();
        let mount = mount(&scratch);
        let dying = || {
            assert!(mount.evaluate_probe(Err(Errno::STALE)).is_err());
            Err::<(), _>(errno_to_vfs_error("open", Errno::STALE))
        };
        assert_eq!(mount.guard(dying), Err(VfsError::Unavailable), "not a missing file");
        assert_eq!(mount.guard::<()>(|| panic!("it was called")), Err(VfsError::Unavailable));
        assert_eq!(mount.guard_attempt::<()>(|| panic!("it was called")), None);
        assert!(matches!(mount.probe(NodeId(2), ProbeDepth::Read), Err(VfsError::Io { .. })));
    }

    #[test]
    fn an_attempt_that_meets_a_suspicious_error_is_repeated_as_a_job() {
        let scratch = ScratchDirectory::new();
        let mount = MountMonitor { is_local: true, ..mount(&scratch) };
        let attempt = |errors: &[Errno]| {
            mount.guard_attempt(|| {
                errors.iter().for_each(record_error);
                Some(())
            })
        };
        assert_eq!(attempt(&[Errno::NOENT, Errno::ACCESS]), Some(()));
        for errno in [Errno::IO, Errno::ROFS, Errno::BADE, Errno::NOLINK] {
            assert_eq!(attempt(&[errno, Errno::ACCESS]), None, "{errno}");
        }
    }

    #[test]
    fn a_file_system_that_turns_read_only_is_dead_unless_it_has_a_server() {
        let scratch = ScratchDirectory::new();
        for has_server in [true, false] {
            let mount = MountMonitor { may_become_writable_again: has_server, ..mount(&scratch) };
            assert_eq!(mount.evaluate_probe(Err(Errno::ROFS)).is_ok(), has_server);
        }
    }
}
