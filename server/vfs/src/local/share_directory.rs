//! The directory of a share: the way to it from the root of its volume, and its creation. All functions block.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use holdfast_proto::types::FoldedName;
use rustix::fs::{Mode, fchmod, fstat, fsync, mkdirat};
use rustix::io::Errno;

use super::restore::{entry_names, open_directory};
use super::subvolumes;
use crate::name_rules::{BTRFS_SNAPSHOT_DIRECTORY, STAGING_DIRECTORY, is_internal_directory};
use crate::{VolumePath, check_name};

/// With this mode, a directory of the node's user is open to all users of its share.
const MODE: Mode = Mode::from_raw_mode(0o755);
/// Directories at the root of a volume that file systems and their snapshots bring along.
const DIRECTORIES_OF_STORAGE: [&str; 4] =
    ["lost+found", BTRFS_SNAPSHOT_DIRECTORY, ".snapshots", ".zfs"];

/// What [`create`] makes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NewDirectory {
    /// Only the checks run.
    Nothing,
    Plain,
    /// The volume must be on btrfs. Missing parents are plain directories.
    Subvolume,
}

/// Opens the directory at a path that is not trusted. Stays beneath `root`, follows no symbolic link, and enters none of the
/// server's own directories.
pub fn open(root: impl AsFd, path: &str) -> Result<OwnedFd, Errno> {
    let path = VolumePath::parse(path).map_err(|_| Errno::INVAL)?;
    if path.components().next().is_some_and(is_internal_directory) {
        return Err(Errno::PERM);
    }
    open_directory(root, path.as_str())
}

/// Creates `path` and its missing parents in the volume at `volume`, and makes them stable. Follows no symbolic link.
pub fn create(volume: &Path, path: &VolumePath, kind: NewDirectory) -> io::Result<()> {
    for name in path.components() {
        check_name(name).map_err(|error| io::Error::other(format!("\"{name}\": {error}")))?;
        if is_internal_directory(name) {
            return Err(io::Error::other(format!("the name \"{name}\" is reserved")));
        }
    }
    let mut directory = open_root(volume)?;
    let mut names = path.components().peekable();
    while let Some(name) = names.next() {
        directory = match open_directory(&directory, name) {
            Err(Errno::NOENT) => {
                ensure_name_is_free(&directory, name)?;
                match kind {
                    NewDirectory::Nothing => return Ok(()),
                    NewDirectory::Subvolume if names.peek().is_none() => {
                        subvolumes::create_in(&directory, name)?;
                    }
                    _ => mkdirat(&directory, name, MODE)?,
                }
                finish_child(&directory, name)?
            }
            opened => opened.map_err(|errno| io::Error::other(format!("\"{name}\": {errno}")))?,
        };
    }
    Ok(())
}

/// The path of a file or directory that is in none of `shares`, and leads to none of them.
pub fn first_unshared_entry(volume: &Path, shares: &[VolumePath]) -> io::Result<Option<String>> {
    let root = open_root(volume)?;
    let mut parents = vec![VolumePath::root()];
    while let Some(parent) = parents.pop() {
        let directory = match open_directory(&root, parent.as_str()) {
            Err(Errno::NOTDIR | Errno::LOOP) => return Ok(Some(parent.as_str().to_owned())),
            opened => opened?,
        };
        for name in entry_names(directory.as_fd())? {
            let path = parent.join(&name);
            let is_reserved =
                is_internal_directory(&name) || DIRECTORIES_OF_STORAGE.contains(&name.as_str());
            if parent.is_root() && is_reserved || shares.contains(&path) {
                continue;
            }
            if !shares.iter().any(|share| share.is_within(&path)) {
                return Ok(Some(path.as_str().to_owned()));
            }
            parents.push(path);
        }
    }
    Ok(None)
}

/// Fails for a mount point that is empty for this process.
fn open_root(volume: &Path) -> io::Result<OwnedFd> {
    let root = OwnedFd::from(File::open(volume)?);
    open_directory(&root, STAGING_DIRECTORY).map_err(|errno| {
        io::Error::other(format!("the volume is not mounted at {}: {errno}", volume.display()))
    })?;
    Ok(root)
}

/// Clients could not tell two names apart that differ only in case.
fn ensure_name_is_free(parent: &OwnedFd, name: &str) -> io::Result<()> {
    let folded = FoldedName::new(name);
    match entry_names(parent.as_fd())?.iter().find(|other| FoldedName::new(other) == folded) {
        Some(existing) => Err(io::Error::other(format!(
            "\"{existing}\" exists already: write the path in that case"
        ))),
        None => Ok(()),
    }
}

/// The mode must not depend on the umask of the node's service.
fn finish_child(parent: &OwnedFd, name: &str) -> Result<OwnedFd, Errno> {
    let child = open_directory(parent, name)?;
    let inherited = Mode::from_raw_mode(fstat(&child)?.st_mode) & Mode::SGID;
    fchmod(&child, MODE | inherited)?;
    fsync(&child)?;
    fsync(parent)?;
    Ok(child)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_path_leads_out_of_the_volume_or_into_the_servers_directories() {
        let volume = tempfile::tempdir().unwrap();
        fs::create_dir_all(volume.path().join(".holdfast/backup-target")).unwrap();
        fs::create_dir_all(volume.path().join("a/b")).unwrap();
        symlink("a", volume.path().join("link")).unwrap();
        let root = File::open(volume.path()).unwrap();
        for path in ["", "/", "a", "/a/b/"] {
            assert!(open(&root, path).is_ok(), "{path}");
        }
        for path in ["..", "a/../..", "link", "link/b", ".holdfast/backup-target", "./.holdfast"] {
            assert!(open(&root, path).is_err(), "{path}");
        }
    }

    #[test]
    fn an_entry_beside_a_deep_share_is_unshared() {
        let volume = tempfile::tempdir().unwrap();
        for directory in [".holdfast", "lost+found", "a/b/c"] {
            fs::create_dir_all(volume.path().join(directory)).unwrap();
        }
        let shares = [VolumePath::parse("a/b").unwrap(), VolumePath::root()];
        assert_eq!(first_unshared_entry(volume.path(), &shares).unwrap(), None);
        fs::write(volume.path().join("a/file"), "").unwrap();
        assert_eq!(first_unshared_entry(volume.path(), &shares).unwrap().unwrap(), "a/file");
    }
}
