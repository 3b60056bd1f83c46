//! The exclusive lock of the data directory, which prevents two processes from using one directory.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use rustix::fs::{FlockOperation, flock};

use super::DataDirectory;
use super::lock_mapping::map_permanently;

/// The lock of a data directory. The kernel releases it when the process ends, in whatever way.
#[derive(Debug)]
pub struct DataDirectoryLock {
    file: File,
}

/// Reason why the lock could not be taken.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryLockError {
    /// Another process holds the lock.
    #[error("{}: another process{who} uses this data directory", directory.display())]
    Held { directory: PathBuf, who: String },
    /// An error of the file system.
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
}

impl DataDirectoryLock {
    /// Takes the lock. If another process has it, the error names that process.
    pub fn acquire(directory: &DataDirectory) -> Result<DataDirectoryLock, DirectoryLockError> {
        let path = directory.lock_file();
        // The standard library opens files with O_CLOEXEC, so that no child inherits the lock.
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)
            .map_err(|error| DirectoryLockError::Io { path: path.clone(), error })?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(DataDirectoryLock { file }),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(DirectoryLockError::Held {
                directory: directory.path().to_owned(),
                who: std::fs::read_to_string(directory.pid_file())
                    .map(|pid| format!(" (pid {})", pid.trim()))
                    .unwrap_or_default(),
            }),
            Err(error) => Err(DirectoryLockError::Io { path, error: error.into() }),
        }
    }

    /// Keeps the lock until this process and all of its I/O have ended, even if the value is dropped.
    pub fn keep_until_exit(&self) -> io::Result<()> {
        map_permanently(&self.file)
    }
}
