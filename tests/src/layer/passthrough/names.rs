//! Names of files: create, link, rename, remove.

use std::ffi::CStr;
use std::os::fd::AsFd;

use rustix::fs::{self, AtFlags, CWD, FileType, Mode, OFlags, RenameFlags};
use rustix::io::Errno;

use super::{PATH, PassthroughFs, answer, proc_fd_path};
use crate::layer::wire::{Answer, Body};

impl PassthroughFs {
    pub(super) fn symlink(&self, parent: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let name = body.name()?;
        let target = body.name()?;
        let directory = self.inodes.get(parent)?;
        self.renaming(&[(&*directory, name)], || fs::symlinkat(target, &*directory, name))?;
        self.made(parent, name)
    }

    pub(super) fn make_directory(&self, parent: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let mode = body.u32()?;
        let _umask = body.u32()?;
        let name = body.name()?;
        let directory = self.inodes.get(parent)?;
        let mode = Mode::from_raw_mode(mode);
        self.renaming(&[(&*directory, name)], || fs::mkdirat(&*directory, name, mode))?;
        self.made(parent, name)
    }

    /// Creates a special file, such as the socket of a node.
    pub(super) fn make_node(&self, parent: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let mode = body.u32()?;
        let device = body.u32()?;
        let _umask = body.u32()?;
        let _padding = body.u32()?;
        let name = body.name()?;
        let directory = self.inodes.get(parent)?;
        let kind = FileType::from_raw_mode(mode);
        let mode = Mode::from_raw_mode(mode);
        self.renaming(&[(&*directory, name)], || {
            fs::mknodat(&*directory, name, kind, mode, device.into())
        })?;
        self.made(parent, name)
    }

    pub(super) fn made(&self, parent: u64, name: &CStr) -> Result<Answer, Errno> {
        let fd = fs::openat(&*self.inodes.get(parent)?, name, PATH, Mode::empty())?;
        let (node, statx) = self.entry(fd)?;
        Ok(answer(|answer| {
            answer.entry(node, &statx);
        }))
    }

    pub(super) fn unlink(&self, parent: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let name = body.name()?;
        let directory = self.inodes.get(parent)?;
        self.renaming(&[(&*directory, name)], || {
            fs::unlinkat(&*directory, name, AtFlags::empty())
        })?;
        Ok(Answer::default())
    }

    pub(super) fn remove_directory(
        &self,
        parent: u64,
        mut body: Body<'_>,
    ) -> Result<Answer, Errno> {
        let name = body.name()?;
        let directory = self.inodes.get(parent)?;
        match &self.unsynced {
            Some(unsynced) => {
                unsynced.lock_namespace().remove_directory(directory.as_fd(), name)?
            }
            None => fs::unlinkat(&*directory, name, AtFlags::REMOVEDIR)?,
        }
        Ok(Answer::default())
    }

    pub(super) fn rename(
        &self,
        from: u64,
        to: u64,
        mut body: Body<'_>,
        flags: RenameFlags,
    ) -> Result<Answer, Errno> {
        let old = body.name()?;
        let new = body.name()?;
        let from = self.inodes.get(from)?;
        let to = self.inodes.get(to)?;
        self.renaming(&[(&*from, old), (&*to, new)], || {
            fs::renameat_with(&*from, old, &*to, new, flags)
        })?;
        Ok(Answer::default())
    }

    pub(super) fn link(&self, parent: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let old = self.inodes.get(body.u64()?)?;
        let name = body.name()?;
        let parent_fd = self.inodes.get(parent)?;
        self.renaming(&[(&*parent_fd, name)], || {
            fs::linkat(CWD, proc_fd_path(&old), &*parent_fd, name, AtFlags::SYMLINK_FOLLOW)
        })?;
        self.made(parent, name)
    }

    pub(super) fn create(&self, parent: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let flags = OFlags::from_bits_retain(body.u32()?);
        let mode = body.u32()?;
        let _umask = body.u32()?;
        let _open_flags = body.u32()?;
        let truncate = flags.contains(OFlags::TRUNC);
        let kept = OFlags::ACCMODE | OFlags::EXCL;
        let flags = (flags & kept) | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let directory = self.inodes.get(parent)?;
        let name = body.name()?;
        let mode = Mode::from_raw_mode(mode);
        let fd =
            self.renaming(&[(&*directory, name)], || fs::openat(&*directory, name, flags, mode))?;
        let path = fs::open(proc_fd_path(&fd), OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        if truncate {
            self.resize(&fd, 0)?;
        }
        let (node, statx) = self.entry(path)?;
        Ok(answer(|answer| {
            answer.entry(node, &statx).opened(self.handles.add(fd));
        }))
    }
}
