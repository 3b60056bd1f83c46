//! Copies between two files, carried out by the kernel.

use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{IFlags, Mode, OFlags};
use rustix::io::Errno;

use super::errno::os_error;
use super::volume::{BTRFS_MAGIC, has_file_system_type};
use crate::VfsResult;

/// Lets the kernel copy `len` bytes. Returns false if it cannot copy between these files, or has copied only a part.
pub(super) fn copy_range(
    source: BorrowedFd<'_>,
    mut source_offset: u64,
    destination: BorrowedFd<'_>,
    mut destination_offset: u64,
    len: u64,
) -> VfsResult<bool> {
    let end = destination_offset + len;
    while destination_offset < end {
        let remaining = (end - destination_offset) as usize;
        match rustix::fs::copy_file_range(
            source,
            Some(&mut source_offset),
            destination,
            Some(&mut destination_offset),
            remaining,
        ) {
            Ok(0) => return Ok(false),
            Ok(_) | Err(Errno::INTR) => {}
            Err(Errno::INVAL | Errno::XDEV | Errno::NOSYS | Errno::OPNOTSUPP | Errno::TXTBSY) => {
                return Ok(false);
            }
            Err(errno) => return Err(os_error("copy")(errno)),
        }
    }
    Ok(true)
}

/// Lets the `empty` file share blocks with `source`. On btrfs, both or neither must have `chattr +C`.
pub(super) fn match_copy_on_write(source: BorrowedFd<'_>, empty: BorrowedFd<'_>) -> VfsResult<()> {
    if ![source, empty].into_iter().all(|fd| has_file_system_type(fd, &[BTRFS_MAGIC])) {
        return Ok(());
    }
    rustix::fs::ioctl_getflags(source)
        .and_then(|flags| rustix::fs::ioctl_setflags(empty, flags & IFlags::NOCOW))
        .map_err(os_error("prepare a clone"))
}

/// Like [`copy_range`], but restores the destination after a failure, from a nameless clone in `staging`.
pub(super) fn copy_range_or_undo(
    staging: BorrowedFd<'_>,
    source: BorrowedFd<'_>,
    source_offset: u64,
    destination: BorrowedFd<'_>,
    destination_offset: u64,
    len: u64,
) -> VfsResult<bool> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let previous = rustix::fs::openat(staging, ".", flags, Mode::RUSR | Mode::WUSR)
        .map_err(os_error("create a temporary file"))?;
    match_copy_on_write(destination, previous.as_fd())?;
    if !copy_range(destination, destination_offset, previous.as_fd(), 0, len)? {
        return Ok(false);
    }
    let copied = copy_range(source, source_offset, destination, destination_offset, len);
    if copied != Ok(true) {
        let undone = copy_range(previous.as_fd(), 0, destination, destination_offset, len);
        if undone != Ok(true) {
            tracing::warn!(
                ?copied,
                ?undone,
                "cannot undo a failed clone: check the storage and its free space"
            );
        }
    }
    copied
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    #[test]
    fn a_copy_that_ends_halfway_is_undone() {
        let scratch = tempfile::tempdir().unwrap();
        let create = |name: &str, content: &str| {
            let path = scratch.path().join(name);
            fs::write(&path, content).unwrap();
            File::options().read(true).write(true).open(path).unwrap()
        };
        let staging = File::open(scratch.path()).unwrap();
        let source = create("source", "new");
        let target = create("target", "0123456");
        for (len, is_copied, content) in [(5, false, "0123456"), (3, true, "0new456")] {
            let copied =
                copy_range_or_undo(staging.as_fd(), source.as_fd(), 0, target.as_fd(), 1, len);
            assert_eq!(copied, Ok(is_copied));
            assert_eq!(fs::read_to_string(scratch.path().join("target")).unwrap(), content);
        }
    }
}
