//! Visits the files and directories of a tree, for commands that root runs while clients may change it.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

/// Gets an object that is open for reading, and whether it is a directory.
type Visitor<'v> = dyn FnMut(BorrowedFd<'_>, bool) -> io::Result<()> + 'v;

/// Visits a directory before its entries. Follows no symbolic link, and enters no other mount. `is_excluded` applies to the
/// entries of `tree` itself.
pub(super) fn for_each_object(
    tree: &Path,
    is_excluded: &dyn Fn(&OsStr) -> bool,
    visit: &mut Visitor<'_>,
) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = rustix::fs::openat2(
        rustix::fs::CWD,
        tree,
        flags,
        Mode::empty(),
        ResolveFlags::NO_SYMLINKS,
    )?;
    visit_directory(root.as_fd(), is_excluded, visit)
}

pub(super) fn visit_directory(
    directory: BorrowedFd<'_>,
    is_excluded: &dyn Fn(&OsStr) -> bool,
    visit: &mut Visitor<'_>,
) -> io::Result<()> {
    visit(directory, true)?;
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." || is_excluded(OsStr::from_bytes(name.to_bytes())) {
            continue;
        }
        let open = || {
            let stat = rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
            let flags = match FileType::from_raw_mode(stat.st_mode) {
                FileType::Directory => OFlags::DIRECTORY,
                FileType::RegularFile => OFlags::NONBLOCK,
                _ => return Ok(None),
            };
            let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
            let opened = rustix::fs::openat2(
                directory,
                name,
                flags | OFlags::CLOEXEC,
                Mode::empty(),
                resolve,
            );
            opened.map(|fd| Some((fd, flags == OFlags::DIRECTORY)))
        };
        match open() {
            Ok(Some((fd, true))) => visit_directory(fd.as_fd(), &|_| false, visit)?,
            Ok(Some((fd, false))) => visit(fd.as_fd(), false)?,
            Ok(None) | Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}
