//! Contents of files: open, read, write, sync, allocate.

use std::io::IoSlice;
use std::os::fd::{AsFd, OwnedFd};

use fuser::{FileHandle, INodeNo};
use rustix::fs::{self, FallocateFlags, Mode, OFlags};
use rustix::io::{Errno, ReadWriteFlags};

use super::PassthroughFs;
use crate::layer::unsynced::SyncScope;

impl PassthroughFs {
    pub fn open(&self, node: INodeNo, flags: OFlags) -> Result<FileHandle, Errno> {
        let flags = (flags & OFlags::ACCMODE) | OFlags::CLOEXEC;
        Ok(self.handles.add(fs::open(self.path(node)?, flags, Mode::empty())?))
    }

    pub fn read(&self, handle: FileHandle, offset: u64, size: u32) -> Result<Vec<u8>, Errno> {
        let mut data = vec![0; size as usize];
        let length = rustix::io::pread(&self.handles.get(handle)?.fd, &mut data[..], offset)?;
        data.truncate(length);
        Ok(data)
    }

    /// Returns the number of bytes written. `flags` are those with which the node has opened the file.
    pub fn write(
        &self,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        flags: OFlags,
    ) -> Result<usize, Errno> {
        let write_flags = match flags.intersects(OFlags::DSYNC | OFlags::SYNC) {
            true => ReadWriteFlags::DSYNC,
            false => ReadWriteFlags::empty(),
        };
        let file = self.handles.get(handle)?;
        let range = offset..offset.saturating_add(data.len() as u64);
        self.change_contents(
            &file.fd,
            |contents| contents.before_write(range),
            || rustix::io::pwritev2(&file.fd, &[IoSlice::new(data)], offset, write_flags),
        )
    }

    pub fn sync(&self, handle: FileHandle, scope: SyncScope) -> Result<(), Errno> {
        let file = self.handles.get(handle)?;
        let in_progress = match &self.unsynced {
            Some(unsynced) => Some((unsynced, unsynced.begin_sync(file.fd.as_fd())?)),
            None => None,
        };
        match scope {
            SyncScope::Data => fs::fdatasync(&file.fd)?,
            SyncScope::All => fs::fsync(&file.fd)?,
        }
        if let Some((unsynced, sync)) = in_progress {
            unsynced.finish_sync(sync, scope);
        }
        Ok(())
    }

    pub fn allocate(
        &self,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
    ) -> Result<(), Errno> {
        let file = self.handles.get(handle)?;
        let end = offset.checked_add(length).ok_or(Errno::FBIG)?;
        if !(FallocateFlags::KEEP_SIZE | FallocateFlags::PUNCH_HOLE).contains(mode) {
            return Err(Errno::OPNOTSUPP);
        }
        self.change_contents(
            &file.fd,
            |contents| match mode.contains(FallocateFlags::KEEP_SIZE) {
                false => contents.before_grow(end),
                // A hole does not change the length of the file.
                true if mode.contains(FallocateFlags::PUNCH_HOLE) => {
                    contents.before_clear(offset..end)
                }
                true => Ok(()),
            },
            || fs::fallocate(&file.fd, mode, offset, length),
        )
    }

    /// Truncates a file, or extends it with zeros.
    pub(super) fn resize(&self, fd: &OwnedFd, size: u64) -> Result<(), Errno> {
        self.change_contents(
            fd,
            |contents| contents.before_resize(size),
            || fs::ftruncate(fd, size),
        )
    }
}
