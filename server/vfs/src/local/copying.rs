//! Copies between two files, carried out by the kernel.

use std::os::fd::BorrowedFd;

use rustix::io::Errno;

use super::errno::os_error;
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
