//! Sparse files and block cloning.
//!
//! Only a file with the SPARSE_FILE attribute may release space that contains zeros ([MS-FSA] 2.1.5.10.39). The file
//! system reports where the holes are.

use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};

use holdfast_proto::types::FileAttributes;
use rustix::fs::{FallocateFlags, Mode, OFlags, SeekFrom};
use rustix::io::Errno;

use super::errno::os_error;
use super::file_system::profile_of;
use super::fs_object::FsObject;
use super::open_fd::{FdAccess, reopen};
use super::reservation::{reserve, reserve_extension};
use super::volume::{VolumeState, dos_attributes, retry};
use crate::{FileKind, VfsError, VfsResult, zeros};

fn is_sparse(fd: BorrowedFd<'_>) -> VfsResult<bool> {
    let stored = dos_attributes(&FsObject::Open(fd))?.attributes.unwrap_or_default();
    Ok(stored.contains(FileAttributes::SPARSE_FILE))
}

fn len(fd: BorrowedFd<'_>) -> VfsResult<u64> {
    Ok(rustix::fs::fstat(fd).map_err(os_error("stat"))?.st_size as u64)
}

/// Sets the SPARSE_FILE attribute, or fills the file's holes and clears it. A descriptor for reading is enough, because
/// clients need only the right to set attributes.
pub(super) fn set_sparse(volume: &VolumeState, fd: BorrowedFd<'_>, sparse: bool) -> VfsResult<()> {
    if !sparse && is_sparse(fd)? {
        let writable = reopen(fd, FileKind::File, FdAccess::ReadWrite).map_err(os_error("open"))?;
        reserve(writable.as_fd(), len(fd)?.max(1))?;
    }
    volume.set_attribute_flag(&FsObject::Open(fd), FileAttributes::SPARSE_FILE, sparse)
}

/// Sets the size of the data in `fd`. Space for added bytes is reserved, unless `owner` is marked as
/// sparse. That is the same file, or the one of which `fd` holds a stream.
pub(super) fn resize(fd: BorrowedFd<'_>, owner: BorrowedFd<'_>, new_len: u64) -> VfsResult<()> {
    let added = len(fd)?..new_len;
    if !added.is_empty() && !is_sparse(owner)? {
        reserve_extension(fd, added)?;
    }
    retry(|| rustix::fs::ftruncate(fd, new_len)).map_err(os_error("truncate"))
}

/// Fills a range within the file with zeros. A file that is not sparse keeps its space.
///
/// A hole is better than written zeros even then, because a write would extend a file that is truncated meanwhile.
pub(super) fn zero_range(fd: BorrowedFd<'_>, range: Range<u64>) -> VfsResult<()> {
    let range = zeros::clamp_to_len(&range, len(fd)?);
    if range.is_empty() {
        return Ok(());
    }
    let fallocate = |mode: FallocateFlags| {
        let mode = mode | FallocateFlags::KEEP_SIZE;
        match retry(|| rustix::fs::fallocate(fd, mode, range.start, range.end - range.start)) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Err(VfsError::NotSupported),
            result => result.map_err(os_error("zero")),
        }
    };
    if is_sparse(fd)? {
        return fallocate(FallocateFlags::PUNCH_HOLE);
    }
    if can_zero_range(fd)? {
        match fallocate(FallocateFlags::ZERO_RANGE) {
            Err(VfsError::NotSupported) => {}
            result => return result,
        }
    }
    fallocate(FallocateFlags::PUNCH_HOLE)?;
    match fallocate(FallocateFlags::empty()) {
        Err(VfsError::NotSupported) => Ok(()),
        reserved => reserved,
    }
}

fn can_zero_range(fd: BorrowedFd<'_>) -> VfsResult<bool> {
    let statx = FsObject::Open(fd).statx().map_err(os_error("statx"))?;
    Ok(!profile_of(fd, &statx).map_err(os_error("statfs"))?.ignores_zero_range())
}

/// The parts of a sparse file that have space allocated, up to its end. Other files have space allocated everywhere.
pub(super) fn allocated_ranges(
    fd: BorrowedFd<'_>,
    range: Range<u64>,
    limit: usize,
) -> VfsResult<Vec<Range<u64>>> {
    let mut remaining = zeros::clamp_to_len(&range, len(fd)?);
    if remaining.is_empty() || !is_sparse(fd)? {
        return Ok(if remaining.is_empty() { Vec::new() } else { vec![remaining] });
    }
    let mut found = Vec::new();
    while !remaining.is_empty() && found.len() < limit {
        let start = match rustix::fs::seek(fd, SeekFrom::Data(remaining.start)) {
            Ok(start) if start < remaining.end => start,
            // Nothing but a hole up to the end.
            Ok(_) | Err(Errno::NXIO) => break,
            Err(errno) => return Err(os_error("find data")(errno)),
        };
        let hole = rustix::fs::seek(fd, SeekFrom::Hole(start)).map_err(os_error("find a hole"))?;
        let end = hole.min(remaining.end);
        found.push(start..end);
        remaining.start = end;
    }
    Ok(found)
}

/// Tests whether the file system of `dir` supports reflinks (`FICLONE`).
pub(super) fn supports_block_cloning(dir: BorrowedFd<'_>) -> bool {
    let create_tmpfile = || {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        rustix::fs::openat(dir, ".", flags, Mode::RUSR | Mode::WUSR)
    };
    let probe = || -> Result<(), Errno> {
        let one = create_tmpfile()?;
        let other = create_tmpfile()?;
        rustix::io::write(&one, &[1; 4096])?;
        rustix::fs::ioctl_ficlone(&other, &one)
    };
    probe().is_ok()
}
