//! Reserves space for a file in advance, so that later writes do not fail for lack of it ([MS-FSA]
//! 2.1.5.15.1, 2.1.5.15.5).

use std::ops::Range;
use std::os::fd::BorrowedFd;

use rustix::fs::{FallocateFlags, SeekFrom};
use rustix::io::Errno;

use super::errno::os_error;
use super::holes::for_each_hole;
use super::volume::retry;
use crate::{VfsError, VfsResult};

/// Unit of `st_blocks` in bytes.
const STAT_BLOCK: u64 = 512;

/// Allocates the first `size` bytes without changing the file's size. Succeeds on file systems that
/// cannot do so, because they allocate space when data is written.
pub(super) fn reserve(fd: BorrowedFd<'_>, size: u64) -> VfsResult<()> {
    allocate(fd, 0..size, &[FallocateFlags::KEEP_SIZE])
}

/// Allocates the bytes by which a file is about to be extended. May extend the file already.
pub(super) fn reserve_extension(fd: BorrowedFd<'_>, added: Range<u64>) -> VfsResult<()> {
    // With KEEP_SIZE, a failure leaves the size as it was. NFS allocates only without that flag.
    allocate(fd, added, &[FallocateFlags::KEEP_SIZE, FallocateFlags::empty()])
}

/// Allocates a range in the first of `modes` that the file system supports, if there is one.
fn allocate(fd: BorrowedFd<'_>, range: Range<u64>, modes: &[FallocateFlags]) -> VfsResult<()> {
    if i64::try_from(range.end).is_err() {
        return Err(VfsError::TooLarge);
    }
    check_free_space(fd, &range)?;
    for mode in modes {
        match allocate_holes(fd, range.clone(), *mode) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => {}
            result => return result.map_err(os_error("allocate space")),
        }
    }
    Ok(())
}

/// XFS demands free space for the whole range of a call, even for the parts that are allocated already.
fn allocate_holes(
    fd: BorrowedFd<'_>,
    range: Range<u64>,
    mode: FallocateFlags,
) -> Result<(), Errno> {
    let fallocate = |range: Range<u64>| {
        retry(|| rustix::fs::fallocate(fd, mode, range.start, range.end - range.start))
    };
    match fallocate(range.clone()) {
        Err(full @ (Errno::NOSPC | Errno::DQUOT)) => match for_each_hole(fd, range, fallocate) {
            Err(Errno::OPNOTSUPP | Errno::NOTTY) => Err(full),
            result => result,
        },
        result => result,
    }
}

/// Refuses a range that cannot fit. A failed `fallocate` keeps what it has got, which would leave
/// the disk full for everybody. That cannot be undone safely, because another open may have written
/// there meanwhile.
fn check_free_space(fd: BorrowedFd<'_>, range: &Range<u64>) -> VfsResult<()> {
    let space = rustix::fs::fstatvfs(fd).map_err(os_error("read the free space"))?;
    let blocks = rustix::fs::fstat(fd).map_err(os_error("stat"))?.st_blocks as u64;
    let needed = range.end.saturating_sub(range.start.max(blocks.saturating_mul(STAT_BLOCK)));
    let reports_space = space.f_blocks > 0;
    if !reports_space || needed <= space.f_bavail.saturating_mul(space.f_frsize) {
        return Ok(());
    }
    // The kernel refuses an offset beyond the largest file of the file system.
    match rustix::fs::seek(fd, SeekFrom::Start(range.end)) {
        Err(Errno::INVAL) => Err(VfsError::TooLarge),
        _ => Err(VfsError::NoSpace),
    }
}
