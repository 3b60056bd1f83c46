//! A lock whose holder is ended by whoever needs it more: a backup yields to the move of its volume, and a transfer whose sender
//! has vanished to the next one.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::FlockOperation;
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, Signal};

const VOLUME_LOCK_DIRECTORY: &str = "/run/holdfast-volume-jobs";
const EVICTION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A POSIX lock, because the kernel names the holder of those. The process must not open the file a second time: closing that
/// would release the lock.
pub struct EvictableLock {
    _file: File,
}

impl EvictableLock {
    /// The file that a command locks while it works for long on the volume at `mount_point`.
    pub fn path_for_volume(mount_point: &Path) -> PathBuf {
        EvictableLock::path_for(mount_point, "lock")
    }

    /// Like [`EvictableLock::path_for_volume`], for the restores into a running cluster, which run beside a backup.
    pub fn path_for_restores(mount_point: &Path) -> PathBuf {
        EvictableLock::path_for(mount_point, "restores")
    }

    fn path_for(mount_point: &Path, suffix: &str) -> PathBuf {
        let name =
            mount_point.components().skip(1).map(|it| it.as_os_str().to_string_lossy() + "-");
        Path::new(VOLUME_LOCK_DIRECTORY).join(name.collect::<String>() + suffix)
    }

    /// None if another process has the lock.
    pub fn try_acquire(path: &Path) -> io::Result<Option<EvictableLock>> {
        if let Some(directory) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }
        let file = File::options().create(true).append(true).open(path)?;
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(EvictableLock { _file: file })),
            Err(Errno::AGAIN | Errno::ACCESS) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Blocks until the holder has ended.
    pub fn take_over(path: &Path) -> io::Result<EvictableLock> {
        loop {
            if let Some(lock) = EvictableLock::try_acquire(path)? {
                return Ok(lock);
            }
            EvictableLock::evict(path)?;
            #[expect(clippy::disallowed_methods, reason = "only commands wait for this lock")]
            std::thread::sleep(EVICTION_POLL_INTERVAL);
        }
    }

    /// Sends SIGTERM to the holder. False if there is none.
    pub fn evict(path: &Path) -> io::Result<bool> {
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            opened => opened?,
        };
        let conflict = rustix::process::fcntl_getlk(&file, &Flock::from(FlockType::WriteLock))?;
        let Some(holder) = conflict.and_then(|lock| lock.pid) else { return Ok(false) };
        match rustix::process::kill_process(holder, Signal::TERM) {
            Ok(()) | Err(Errno::SRCH) => Ok(true),
            Err(errno) => Err(errno.into()),
        }
    }
}
