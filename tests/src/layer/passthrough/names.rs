//! Names of files: create, link, rename, remove.

use std::ffi::OsStr;
use std::os::fd::AsFd;
use std::path::Path;

use fuser::{FileHandle, INodeNo};
use rustix::fs::{self, AtFlags, CWD, FileType, Mode, OFlags, RenameFlags, Statx};
use rustix::io::Errno;

use super::{PassthroughFs, proc_fd_path};

impl PassthroughFs {
    pub fn symlink(&self, parent: INodeNo, name: &OsStr, target: &Path) -> Result<Statx, Errno> {
        let directory = self.inodes.get(parent)?;
        self.change_names(&[(&*directory, name)], || fs::symlinkat(target, &*directory, name))?;
        self.lookup(parent, name)
    }

    pub fn make_directory(&self, parent: INodeNo, name: &OsStr, mode: u32) -> Result<Statx, Errno> {
        let directory = self.inodes.get(parent)?;
        let mode = Mode::from_raw_mode(mode);
        self.change_names(&[(&*directory, name)], || fs::mkdirat(&*directory, name, mode))?;
        self.lookup(parent, name)
    }

    /// Creates a special file, such as the socket of a node.
    pub fn make_node(
        &self,
        parent: INodeNo,
        name: &OsStr,
        file_type: FileType,
        mode: u32,
        device: u32,
    ) -> Result<Statx, Errno> {
        let directory = self.inodes.get(parent)?;
        let mode = Mode::from_raw_mode(mode);
        self.change_names(&[(&*directory, name)], || {
            fs::mknodat(&*directory, name, file_type, mode, device.into())
        })?;
        self.lookup(parent, name)
    }

    pub fn unlink(&self, parent: INodeNo, name: &OsStr) -> Result<(), Errno> {
        let directory = self.inodes.get(parent)?;
        self.change_names(&[(&*directory, name)], || {
            fs::unlinkat(&*directory, name, AtFlags::empty())
        })
    }

    pub fn remove_directory(&self, parent: INodeNo, name: &OsStr) -> Result<(), Errno> {
        let directory = self.inodes.get(parent)?;
        match &self.unsynced {
            Some(unsynced) => unsynced.lock_namespace().remove_directory(directory.as_fd(), name),
            None => fs::unlinkat(&*directory, name, AtFlags::REMOVEDIR),
        }
    }

    pub fn rename(
        &self,
        (old_parent, old_name): (INodeNo, &OsStr),
        (new_parent, new_name): (INodeNo, &OsStr),
        flags: RenameFlags,
    ) -> Result<(), Errno> {
        let from = self.inodes.get(old_parent)?;
        let to = self.inodes.get(new_parent)?;
        self.change_names(&[(&*from, old_name), (&*to, new_name)], || {
            fs::renameat_with(&*from, old_name, &*to, new_name, flags)
        })
    }

    pub fn link(&self, node: INodeNo, parent: INodeNo, name: &OsStr) -> Result<Statx, Errno> {
        let object = self.inodes.get(node)?;
        let directory = self.inodes.get(parent)?;
        self.change_names(&[(&*directory, name)], || {
            fs::linkat(CWD, proc_fd_path(&object), &*directory, name, AtFlags::SYMLINK_FOLLOW)
        })?;
        self.lookup(parent, name)
    }

    pub fn create(
        &self,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        flags: OFlags,
    ) -> Result<(Statx, FileHandle), Errno> {
        let truncates = flags.contains(OFlags::TRUNC);
        let passed_on = OFlags::ACCMODE | OFlags::EXCL;
        let flags = (flags & passed_on) | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let directory = self.inodes.get(parent)?;
        let mode = Mode::from_raw_mode(mode);
        let fd = self
            .change_names(&[(&*directory, name)], || fs::openat(&*directory, name, flags, mode))?;
        let path_fd = fs::open(proc_fd_path(&fd), OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        if truncates {
            self.resize(&fd, 0)?;
        }
        Ok((self.register_lookup(path_fd)?, self.handles.add(fd)))
    }
}
