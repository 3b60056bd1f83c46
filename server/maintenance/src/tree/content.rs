//! Creates files and directories below a descriptor, and copies the data of files.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use holdfast_vfs::byte_names::encode_name;
use holdfast_vfs::local::restore::{entry_names, open_directory};
use rustix::fs::{Gid, IFlags, Mode, OFlags, SeekFrom, Uid};
use rustix::io::Errno;

/// How btrfs stores a file's data. It shares blocks only between files that agree in the first.
const STORAGE_FLAGS: IFlags = IFlags::NOCOW.union(IFlags::COMPRESSED);
/// Data is copied in parts of this size, between which progress is shown.
const COPY_BYTES_MAX: u64 = 256 << 20;

/// The node's user and group, who must own the server's directories.
#[derive(Clone, Copy)]
pub struct Owner {
    pub user: u32,
    pub group: u32,
}

impl Owner {
    pub fn of(object: impl AsFd) -> Result<Owner, Errno> {
        rustix::fs::fstat(object).map(|stat| Owner { user: stat.st_uid, group: stat.st_gid })
    }

    pub fn take(self, object: impl AsFd) -> Result<(), Errno> {
        rustix::fs::fchown(object, Some(Uid::from_raw(self.user)), Some(Gid::from_raw(self.group)))
    }

    /// Opens a directory below `root`. Creates what is missing of its path, for this owner alone.
    pub fn ensure_directory(self, root: impl AsFd, path: &str) -> Result<OwnedFd, Errno> {
        let mut directory = open_directory(root, "")?;
        for name in path.split('/').filter(|name| !name.is_empty()) {
            let created = rustix::fs::mkdirat(&directory, &*encode_name(name), Mode::RWXU);
            if created != Err(Errno::EXIST) {
                created?;
            }
            directory = open_directory(&directory, name)?;
            if created.is_ok() || was_never_taken(&directory)? {
                self.take(&directory)?;
            }
        }
        Ok(directory)
    }
}

/// True for a directory as root creates it. A process that is killed right afterwards leaves it so, and the node cannot enter it.
fn was_never_taken(directory: &OwnedFd) -> Result<bool, Errno> {
    let status = rustix::fs::fstat(directory)?;
    Ok(status.st_uid == Uid::ROOT.as_raw()
        && status.st_mode & 0o777 == Mode::RWXU.bits()
        && entry_names(directory.as_fd())?.is_empty())
}

/// Creates the file `name` with the data and the holes of `source`. Shares their blocks where the file system can.
pub fn copy_file(
    source: OwnedFd,
    (directory, name): (BorrowedFd<'_>, &str),
    mut on_progress: impl FnMut(),
) -> io::Result<File> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mut copy = File::from(rustix::fs::openat(
        directory,
        &*encode_name(name),
        flags,
        Mode::RUSR | Mode::WUSR,
    )?);
    copy_storage_flags(source.as_fd(), copy.as_fd())?;
    let source = File::from(source);
    let length = source.metadata()?.len();
    if length == 0 || rustix::fs::ioctl_ficlone(&copy, &source).is_ok() {
        return Ok(copy);
    }
    // An error that is not about cloning comes again below.
    let mut offset = 0;
    while offset < length {
        let start = match rustix::fs::seek(&source, SeekFrom::Data(offset)) {
            Err(Errno::NXIO) => break,
            found => found?,
        };
        offset = rustix::fs::seek(&source, SeekFrom::Hole(start))?.min(start + COPY_BYTES_MAX);
        (&source).seek(io::SeekFrom::Start(start))?;
        copy.seek(io::SeekFrom::Start(start))?;
        if io::copy(&mut (&source).take(offset - start), &mut copy)? != offset - start {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        on_progress();
    }
    copy.set_len(length)?;
    Ok(copy)
}

/// `copy` must be empty.
pub fn copy_storage_flags(source: BorrowedFd<'_>, copy: BorrowedFd<'_>) -> Result<(), Errno> {
    // Most shared file systems have no flags.
    let (Ok(wanted), Ok(present)) =
        (rustix::fs::ioctl_getflags(source), rustix::fs::ioctl_getflags(copy))
    else {
        return Ok(());
    };
    let flags = (present - STORAGE_FLAGS) | (wanted & STORAGE_FLAGS);
    if flags == present {
        return Ok(());
    }
    // btrfs refuses to clear one of the two flags and set the other in one call.
    rustix::fs::ioctl_setflags(copy, present - STORAGE_FLAGS)?;
    rustix::fs::ioctl_setflags(copy, flags)
}
