//! Appending to files.
//!
//! A lock on the file serializes appends across descriptors and nodes. It is released when its process exits.

use std::io::IoSlice;
use std::os::fd::BorrowedFd;

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use rustix::io::ReadWriteFlags;

use super::errno::os_error;
use super::open_fd::try_lock_file;
use super::volume::retry;
use crate::{VfsError, VfsResult};

/// Appends if the file ends at `offset`, and returns the offset of the data. `append_mutex` is the
/// mutex of the same descriptor.
pub(super) fn append_at(
    file: BorrowedFd<'_>,
    append_mutex: &Mutex<()>,
    offset: u64,
    data: &[u8],
) -> VfsResult<u64> {
    // `flock` belongs to the descriptor, so it does not exclude other users of the same descriptor. The mutex does.
    let _guard = append_mutex.lock();
    try_lock_file(file)?;
    let appended = match rustix::fs::fstat(file) {
        Ok(stat) if stat.st_size as u64 == offset => write_at_end(file, offset, data),
        Ok(_) => Err(VfsError::EndMoved),
        Err(errno) => Err(os_error("stat")(errno)),
    };
    flock(file, FlockOperation::Unlock).map_err(os_error("unlock a file"))?;
    appended
}

/// Appends to the current end. Plain writes take no lock, so the end may have moved since it was checked.
/// The kernel determines it again as it writes, so that data written a moment before is not overwritten.
fn write_at_end(file: BorrowedFd<'_>, offset: u64, data: &[u8]) -> VfsResult<u64> {
    if data.is_empty() {
        return Ok(offset);
    }
    // The descriptor's own position, which nothing else uses, shows where the data ended.
    let data = [IoSlice::new(data)];
    let current_position = u64::MAX;
    let append = || rustix::io::pwritev2(file, &data, current_position, ReadWriteFlags::APPEND);
    let written = retry(append).map_err(os_error("append"))?;
    if written < data[0].len() {
        return Err(VfsError::NoSpace);
    }
    let end = rustix::fs::tell(file).map_err(os_error("append"))?;
    Ok(end - written as u64)
}
