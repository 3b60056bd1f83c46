//! Ownership of the files that root creates for a node. Nodes may run as another user, who must be able to use them.
//!
//! The owner of a directory can replace its content at any moment. Root therefore follows no link
//! there, and gives away no file that may have a second name elsewhere.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

use holdfast_system::files::{copy_owner, parent_of};
use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, chownat, fstat, openat};
use rustix::process::{Gid, Uid, geteuid};

/// Creates a directory that only its owner may enter, and the missing ones above it. A directory
/// that root creates gets the owner of the one above it.
///
/// # Errors
/// An error of the operating system.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    let parent = parent_of(path);
    if !parent.is_dir() && parent != path {
        create_private_directory(parent)?;
    }
    create_private_directory_owned_like(path, parent)
}

/// Creates a directory that only its owner may enter, if it is missing. If root creates it, it gets
/// the owner of `reference`.
///
/// # Errors
/// An error of the operating system.
pub fn create_private_directory_owned_like(path: &Path, reference: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let created = DirBuilder::new().mode(0o700).create(path);
    match created.and_then(|()| copy_owner(&File::open(path)?, &fs::metadata(reference)?)) {
        // Another process was faster.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        done => done,
    }
}

/// Gives everything that root has created below a directory to the directory's owner.
///
/// # Errors
/// An error of the operating system.
pub fn chown_to_directory_owner(directory: &Path) -> io::Result<()> {
    let owner = fs::metadata(directory)?;
    if !geteuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let opened = openat(CWD, directory, flags, Mode::empty())?;
    chown_recursively(&opened, (Uid::from_raw(owner.uid()), Gid::from_raw(owner.gid())))
}

fn chown_recursively(directory: &OwnedFd, owner: (Uid, Gid)) -> io::Result<()> {
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if [c".", c".."].contains(&name) {
            continue;
        }
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let opened = openat(directory, name, flags, Mode::empty())?;
        let stat = fstat(&opened)?;
        let is_directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        if stat.st_uid == 0 && (is_directory || stat.st_nlink == 1) {
            let flags = AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW;
            chownat(opened.as_fd(), c"", Some(owner.0), Some(owner.1), flags)?;
        }
        if is_directory {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            chown_recursively(&openat(directory, name, flags, Mode::empty())?, owner)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, lchown, symlink};

    use super::*;
    use tempfile::TempDir;

    const OWNER: u32 = 4_711;

    fn owner_of(path: &Path) -> u32 {
        fs::symlink_metadata(path).unwrap().uid()
    }

    #[test]
    fn files_made_by_root_belong_to_the_owner_of_the_data_directory() {
        if !geteuid().is_root() {
            // Only root can give files away.
            return;
        }
        let scratch = TempDir::new().unwrap();
        let at = |name: &str| scratch.path().join(name);
        chown(scratch.path(), Some(OWNER), Some(OWNER)).unwrap();
        create_private_directory(&at("parcels/new")).unwrap();
        assert_eq!([at("parcels"), at("parcels/new")].map(|it| owner_of(&it)), [OWNER; 2]);

        fs::create_dir(at("wal")).unwrap();
        let outside = TempDir::new().unwrap();
        let elsewhere = outside.path().join("file");
        for file in [&at("wal/segment"), &at("others"), &elsewhere] {
            fs::write(file, "").unwrap();
        }
        lchown(at("others"), Some(12), None).unwrap();
        fs::hard_link(&elsewhere, at("two-names")).unwrap();
        symlink(outside.path(), at("link")).unwrap();
        chown_to_directory_owner(scratch.path()).unwrap();
        assert_eq!([at("wal"), at("wal/segment")].map(|it| owner_of(&it)), [OWNER; 2]);
        assert_eq!(owner_of(&at("others")), 12, "root did not make it");
        assert_eq!([owner_of(&elsewhere), owner_of(outside.path())], [0; 2]);
    }
}
