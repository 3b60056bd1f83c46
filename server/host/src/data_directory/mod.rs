//! A node's data directory, and the paths in it.
//!
//! Invariants:
//! - Only `setup`, `join`, `cluster init` and `dev` create one. Nothing else ever starts in an empty or foreign directory.
//! - One process at a time holds the directory ([`DataDirectoryLock`]).
//! - Each incarnation of the node has a lock file of its own ([`IncarnationLock`]), which is locked until
//!   its process is gone. A fencer takes the release of the lock for the end of the incarnation.

mod incarnation_lock;
mod init;
mod lock;
mod lock_mapping;
mod owner;
mod volumes;

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use holdfast_system::files::write_atomically;

pub use incarnation_lock::{IncarnationLock, ProcessStamp, lock_is_free, read_process_stamp};
pub use init::{DataDirectoryError, DataStores, InitMode};
pub use lock::{DataDirectoryLock, DirectoryLockError};
pub use owner::{
    chown_to_directory_owner, create_private_directory, create_private_directory_owned_like,
};
pub use volumes::{VolumeRecognition, VolumeRecordError, VolumeRecords, is_id_file_missing};

/// The paths in a node's data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DataDirectory {
    path: PathBuf,
}

impl DataDirectory {
    /// The data directory at `path`, whether it exists or not.
    pub fn at(path: impl Into<PathBuf>) -> DataDirectory {
        DataDirectory { path: path.into() }
    }

    /// Path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Owner of the directory, as a message for the administrator. Only this user and root may read it.
    pub fn owner(&self) -> String {
        match fs::metadata(&self.path) {
            Ok(metadata) => format!("user id {}", metadata.uid()),
            // A directory above it cannot be read.
            Err(_) => "another user".to_owned(),
        }
    }

    /// Path of the lock file. The process that serves the directory holds the lock.
    pub fn lock_file(&self) -> PathBuf {
        self.path.join("lock")
    }

    /// Path of the lock files of the node's incarnations.
    pub fn incarnation_locks(&self) -> PathBuf {
        self.path.join("lives")
    }

    /// Path of the file with the id of the serving process.
    pub fn pid_file(&self) -> PathBuf {
        self.path.join("pid")
    }

    /// Path of the admin service's socket.
    pub fn admin_socket(&self) -> PathBuf {
        self.path.join("admin.sock")
    }

    /// Path of the parcels for new nodes, which fetch them with a token.
    pub fn parcels(&self) -> PathBuf {
        self.path.join("parcels")
    }

    /// Path of the keys of the cluster's account in its domain.
    pub fn keytab(&self) -> PathBuf {
        self.path.join("krb5.keytab")
    }

    /// Path of the last records of this host's backups and scrubs.
    pub fn maintenance_report(&self) -> PathBuf {
        self.path.join("maintenance-report")
    }

    /// Path of the write-ahead log.
    pub fn wal(&self) -> PathBuf {
        self.path.join("wal")
    }

    /// When the log was last written to, as time since 1970. Zero if there is none.
    pub fn log_modified_at(&self) -> Duration {
        let files = fs::read_dir(self.wal()).into_iter().flatten().flatten();
        let written = files.filter_map(|file| file.metadata().ok()?.modified().ok());
        let last = written.max().and_then(|last| last.duration_since(UNIX_EPOCH).ok());
        last.unwrap_or_default()
    }

    /// Path of the store for snapshots and metadata.
    pub fn store(&self) -> PathBuf {
        self.path.join("store")
    }

    /// Writes the process id to its file, atomically.
    pub fn write_pid(&self) -> io::Result<()> {
        write_atomically(&self.pid_file(), format!("{}\n", std::process::id()).as_bytes(), 0o644)
    }
}
