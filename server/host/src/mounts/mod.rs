//! The mounts of this host, and how an unprivileged node gets a new one.

mod remount;
mod request;

use std::io;
use std::path::{Path, PathBuf};

use holdfast_system::mounts::{MountTable, UnreadableTable};
use holdfast_system::program::ProgramError;

pub use remount::{UnmountMode, mount, unmount};
pub use request::RemountRequest;

/// Why a mount table cannot be read, or a volume cannot be unmounted or mounted.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    #[error(transparent)]
    Table(#[from] UnreadableTable),
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    #[error(
        "/etc/fstab has no line for {}, so that it cannot be remounted after a fence. Add one whose \
         mount point is the volume's path",
        .0.display()
    )]
    MissingInFstab(PathBuf),
    #[error(transparent)]
    Program(#[from] ProgramError),
    /// `mount` has exited with 0, but the mount table has no entry.
    #[error("mount has not mounted {}", .0.display())]
    NotMounted(PathBuf),
    #[error("cannot end the FUSE daemon {pid}: {error}")]
    DaemonNotKilled { pid: u32, error: io::Error },
    /// The task that waits for a program has panicked or was cancelled.
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl MountError {
    fn io(path: impl AsRef<Path>, error: io::Error) -> MountError {
        MountError::Io { path: path.as_ref().to_owned(), error }
    }
}

/// Fails if the mount helper could not mount `path`.
pub fn check_fstab(path: &Path) -> Result<(), MountError> {
    match MountTable::fstab()?.entry_at(path) {
        Some(_) => Ok(()),
        None => Err(MountError::MissingInFstab(path.to_owned())),
    }
}
