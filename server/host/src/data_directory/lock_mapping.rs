//! Keeps a lock until the kernel has finished the process's asynchronous I/O.
//!
//! The kernel waits for Linux AIO when it frees the memory of a process. Usually that precedes the closing of its files.
//! But if another process, such as `ps`, is just reading that memory, the other process frees it later. The mapping of a
//! file ends only after the wait in both cases, and keeps the file's lock as a descriptor does.

use std::fs::File;
use std::io;

use rustix::mm::{MapFlags, ProtFlags, mmap};

/// Maps a locked file, which must be open for reading, for the rest of this process's life.
#[expect(unsafe_code, reason = "the standard library cannot map a file")]
pub(super) fn map_permanently(file: &File) -> io::Result<()> {
    // SAFETY: the kernel chooses an unused address, and the memory can be neither read nor written.
    unsafe { mmap(std::ptr::null_mut(), 1, ProtFlags::empty(), MapFlags::PRIVATE, file, 0) }?;
    Ok(())
}
