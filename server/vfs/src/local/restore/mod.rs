//! What root and the node share of a restore: its plan and its phase on the volume, and how both read and write objects.
//!
//! Root stages the files, and the node moves them (`commit`). All functions block, follow no symbolic link, and take paths of
//! any length. Names are those of [`crate::byte_names`].

mod commit;
mod fingerprint;
mod object_metadata;
mod plan;

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

pub use fingerprint::Fingerprint;
pub use object_metadata::ObjectMetadata;
pub use plan::{NEW_FILES, OLD_FILES, Refill, RestoreDirectory, RestorePhase, RestorePlan, Swap};
use rustix::fs::{AtFlags, Dir, Stat};
use rustix::io::Errno;

use super::node_staging;
pub use super::streams::restoring::ExternalStream;
use crate::byte_names::{decode_name, encode_name};

/// Opens a directory below `root` for reading. The empty path is `root` itself.
pub fn open_directory(root: impl AsFd, path: &str) -> Result<OwnedFd, Errno> {
    let mut names = path.split('/').filter(|name| !name.is_empty());
    let first = node_staging::open_directory(root.as_fd(), names.next().unwrap_or("."))?;
    names.try_fold(first, |parent, name| node_staging::open_directory(parent.as_fd(), name))
}

/// `None` if there is no such entry.
pub fn stat_entry(directory: impl AsFd, name: &str) -> Result<Option<Stat>, Errno> {
    match rustix::fs::statat(directory, &*encode_name(name), AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => Ok(None),
        found => found.map(Some),
    }
}

/// The names of all entries, including those that clients do not see.
pub fn entry_names(directory: BorrowedFd<'_>) -> Result<Vec<String>, Errno> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
            names.push(decode_name(entry.file_name().to_bytes()).into_owned());
        }
    }
    Ok(names)
}
