//! Copies between two files, carried out by the kernel.

use std::os::fd::BorrowedFd;

use rustix::io::Errno;

use super::errno::on;
use crate::VfsResult;

/// Lets the kernel copy `len` bytes. Returns false if it cannot copy between these files, or has copied only a part.
pub(super) fn run(
    source: BorrowedFd<'_>,
    mut from: u64,
    into: BorrowedFd<'_>,
    mut to: u64,
    len: u64,
) -> VfsResult<bool> {
    let end = to + len;
    while to < end {
        let left = (end - to) as usize;
        match rustix::fs::copy_file_range(source, Some(&mut from), into, Some(&mut to), left) {
            Ok(0) => return Ok(false),
            Ok(_) | Err(Errno::INTR) => {}
            Err(Errno::INVAL | Errno::XDEV | Errno::NOSYS | Errno::OPNOTSUPP | Errno::TXTBSY) => {
                return Ok(false);
            }
            Err(errno) => return Err(on("copy")(errno)),
        }
    }
    Ok(true)
}
