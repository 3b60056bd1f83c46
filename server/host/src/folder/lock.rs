//! The exclusive lock of the data directory. It prevents that two processes serve one directory.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use rustix::fs::{FlockOperation, flock};

use super::NodeFolder;

/// The lock of a data directory. The kernel releases it when the process ends, in whatever way.
#[derive(Debug)]
pub struct FolderLock {
    _file: File,
}

/// Reason why the lock could not be taken.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds the lock.
    #[error("{}: another process{who} uses this data directory", folder.display())]
    Held { folder: PathBuf, who: String },
    /// An error of the file system.
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
}

impl FolderLock {
    /// Takes the lock. If another process has it, the error names that process.
    pub fn take(folder: &NodeFolder) -> Result<FolderLock, LockError> {
        let path = folder.lock();
        // The standard library opens files with O_CLOEXEC, so that no child inherits the lock.
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)
            .map_err(|error| LockError::Io { path: path.clone(), error })?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(FolderLock { _file: file }),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(LockError::Held {
                folder: folder.path().to_owned(),
                who: std::fs::read_to_string(folder.pid())
                    .map(|pid| format!(" (pid {})", pid.trim()))
                    .unwrap_or_default(),
            }),
            Err(error) => Err(LockError::Io { path, error: error.into() }),
        }
    }
}
