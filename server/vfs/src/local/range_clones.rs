//! Range clones, as files in one directory below the staging directory.

use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::copying::{copy_range, match_copy_on_write};
use super::create::remove_leftover;
use super::errno::os_error;
use super::file::LocalFile;
use super::hidden_directories::chown_to_volume_owner;
use super::node_staging::{names_in, open_directory, remove_staged};
use super::open_fd::FdAccess;
use super::sync_calls;
use super::volume::{VolumeState, open_beneath};
use crate::{FileKind, RangeCloneId, VfsError, VfsResult};

const DIRECTORY: &str = "offload";

fn directory(volume: &VolumeState) -> VfsResult<OwnedFd> {
    open_directory(volume.staging(), DIRECTORY)
        .map_err(os_error("open the directory of range clones"))
}

pub(super) fn create(
    volume: &VolumeState,
    id: RangeCloneId,
    source: BorrowedFd<'_>,
    range: Range<u64>,
) -> VfsResult<()> {
    const OPERATION: &str = "create a range clone";
    match rustix::fs::mkdirat(volume.staging(), DIRECTORY, Mode::RWXU) {
        Ok(()) => {
            chown_to_volume_owner(volume.staging(), DIRECTORY).map_err(os_error(OPERATION))?
        }
        Err(Errno::EXIST) => {}
        Err(errno) => return Err(os_error(OPERATION)(errno)),
    }
    let directory = directory(volume)?;
    let name = id.file_name();
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
    let clone = open_beneath(directory.as_fd(), &name, flags, Mode::RUSR | Mode::WUSR)
        .map_err(os_error(OPERATION))?;
    fill(clone.as_fd(), source, range)
        .inspect_err(|_| remove_leftover(directory.as_fd(), &name, FileKind::File))
}

fn fill(clone: BorrowedFd<'_>, source: BorrowedFd<'_>, range: Range<u64>) -> VfsResult<()> {
    match_copy_on_write(source, clone)?;
    // The kernel shares only whole blocks, and the last one of a file.
    let stat = rustix::fs::fstat(source).map_err(os_error("stat"))?;
    let block_size = (stat.st_blksize as u64).max(1);
    let start = range.start - range.start % block_size;
    let end = range.end.next_multiple_of(block_size).min(stat.st_size as u64).max(range.end);
    if !copy_range(source, start, clone, start, end - start)? {
        return Err(VfsError::NotSupported);
    }
    // After a power cut the clone may be missing, but must not have other data.
    sync_calls::fsync(clone)
}

pub(super) fn open(volume: &Arc<VolumeState>, id: RangeCloneId) -> VfsResult<LocalFile> {
    let fd =
        open_beneath(directory(volume)?.as_fd(), &id.file_name(), OFlags::RDONLY, Mode::empty())
            .map_err(os_error("open a range clone"))?;
    let key = volume.key_of_open(fd.as_fd())?;
    LocalFile::adopt(volume, fd, key, FileKind::File, FdAccess::ReadOnly)
}

pub(super) fn remove_expired(
    volume: &VolumeState,
    now_millis: u64,
    limit: usize,
) -> VfsResult<usize> {
    let directory = match directory(volume) {
        Err(VfsError::NotFound) => return Ok(0),
        directory => directory?,
    };
    let mut expired =
        names_in(directory.as_fd(), |name| RangeCloneId::is_expired(name, now_millis))?;
    expired.truncate(limit);
    for name in &expired {
        remove_staged(directory.as_fd(), name)?;
    }
    Ok(expired.len())
}
