//! Contents of files: open, read, write, sync, allocate.

use std::io::IoSlice;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{self, FallocateFlags, Mode, OFlags};
use rustix::io::{Errno, ReadWriteFlags};

use super::{PassthroughFs, answer};
use crate::layer::wire::{Answer, Body, DATA_MAX};

impl PassthroughFs {
    pub(super) fn open(&self, node: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let flags = OFlags::from_bits_retain(body.u32()?) & OFlags::ACCMODE;
        let path = self.path(node)?;
        let fd = fs::open(path, flags | OFlags::CLOEXEC, Mode::empty())?;
        Ok(answer(|answer| {
            answer.opened(self.handles.add(fd));
        }))
    }

    pub(super) fn read(&self, mut body: Body<'_>) -> Result<Answer, Errno> {
        let handle = body.u64()?;
        let offset = body.u64()?;
        let size = body.u32()?;
        let mut data = vec![0; size.min(DATA_MAX) as usize];
        let length = rustix::io::pread(&self.handles.get(handle)?.fd, &mut data[..], offset)?;
        data.truncate(length);
        Ok(Answer::of_bytes(data))
    }

    pub(super) fn write(&self, mut body: Body<'_>) -> Result<Answer, Errno> {
        let handle = body.u64()?;
        let offset = body.u64()?;
        let size = body.u32()?;
        let _write_flags = body.u32()?;
        let _lock_owner = body.u64()?;
        let flags = OFlags::from_bits_retain(body.u32()?);
        let _padding = body.u32()?;
        let data = body.bytes(size as usize)?;
        let stable = match flags.intersects(OFlags::DSYNC | OFlags::SYNC) {
            true => ReadWriteFlags::DSYNC,
            false => ReadWriteFlags::empty(),
        };
        let handle = self.handles.get(handle)?;
        let range = offset..offset.saturating_add(size.into());
        let written = self.changing(
            &handle.fd,
            |contents| contents.before_write(range),
            || rustix::io::pwritev2(&handle.fd, &[IoSlice::new(data)], offset, stable),
        )?;
        Ok(answer(|answer| {
            answer.u32(written as u32).u32(0);
        }))
    }

    pub(super) fn sync(&self, mut body: Body<'_>) -> Result<Answer, Errno> {
        const DATA_ONLY: u32 = 1;
        let handle = self.handles.get(body.u64()?)?;
        let flags = body.u32()?;
        let data_only = flags & DATA_ONLY != 0;
        let unsynced = self.unsynced.as_ref();
        let begun =
            unsynced.map(|all| Ok((all, all.begin_sync(handle.fd.as_fd())?))).transpose()?;
        match data_only {
            true => fs::fdatasync(&handle.fd)?,
            false => fs::fsync(&handle.fd)?,
        }
        if let Some((unsynced, sync)) = begun {
            unsynced.finish_sync(sync, data_only);
        }
        Ok(Answer::default())
    }

    pub(super) fn allocate(&self, mut body: Body<'_>) -> Result<Answer, Errno> {
        let handle = self.handles.get(body.u64()?)?;
        let offset = body.u64()?;
        let length = body.u64()?;
        let mode = body.u32()?;
        let mode = FallocateFlags::from_bits_retain(mode);
        let end = offset.checked_add(length).ok_or(Errno::FBIG)?;
        if !(FallocateFlags::KEEP_SIZE | FallocateFlags::PUNCH_HOLE).contains(mode) {
            return Err(Errno::OPNOTSUPP);
        }
        self.changing(
            &handle.fd,
            |contents| match mode.contains(FallocateFlags::KEEP_SIZE) {
                false => contents.before_grow(end),
                // A hole does not change the length of the file.
                true if mode.contains(FallocateFlags::PUNCH_HOLE) => {
                    contents.before_clear(offset..end)
                }
                true => Ok(()),
            },
            || fs::fallocate(&handle.fd, mode, offset, length),
        )?;
        Ok(Answer::default())
    }

    /// Truncates a file, or extends it with zeros.
    pub(super) fn resize(&self, fd: &OwnedFd, size: u64) -> Result<(), Errno> {
        self.changing(fd, |contents| contents.before_resize(size), || fs::ftruncate(fd, size))
    }
}
