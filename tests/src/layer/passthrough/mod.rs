//! Carries operations out on the directory beneath the layer.

mod attributes;
mod data;
mod listing;
mod locks;
mod names;

use std::ffi::OsStr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;

use fuser::{FileHandle, INodeNo};
use rustix::fs::{self, AtFlags, Mode, OFlags, StatVfs, Statx, StatxFlags};
use rustix::io::Errno;

use super::inodes::{HandleTable, InodeTable};
use super::unsynced::{UnsyncedChanges, UnsyncedContents};
pub use attributes::AttributeChanges;

/// The directory beneath the layer, as one mount shows it.
pub struct PassthroughFs {
    inodes: InodeTable,
    handles: HandleTable,
    /// Unsynced changes, if they are tracked.
    unsynced: Option<Arc<UnsyncedChanges>>,
}

impl PassthroughFs {
    pub fn new(
        directory: &Path,
        unsynced: Option<Arc<UnsyncedChanges>>,
    ) -> Result<PassthroughFs, Errno> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = fs::open(directory, flags, Mode::empty())?;
        Ok(PassthroughFs {
            inodes: InodeTable::new(root),
            handles: HandleTable::default(),
            unsynced,
        })
    }

    pub fn lookup(&self, parent: INodeNo, name: &OsStr) -> Result<Statx, Errno> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        self.register_lookup(fs::openat(&*self.inodes.get(parent)?, name, flags, Mode::empty())?)
    }

    pub fn forget(&self, node: INodeNo, lookups: u64) {
        self.inodes.forget(node, lookups);
    }

    pub fn close(&self, handle: FileHandle) {
        self.handles.remove(handle);
    }

    pub fn stat(&self, node: INodeNo) -> Result<Statx, Errno> {
        self.visible_attributes(&*self.inodes.get(node)?)
    }

    pub fn read_link(&self, node: INodeNo) -> Result<Vec<u8>, Errno> {
        Ok(fs::readlinkat(&*self.inodes.get(node)?, c"", Vec::<u8>::new())?.into_bytes())
    }

    pub fn statfs(&self, node: INodeNo) -> Result<StatVfs, Errno> {
        fs::fstatvfs(&*self.inodes.get(node)?)
    }

    /// Attributes of an inode, without links that only the layer made.
    fn visible_attributes(&self, fd: &OwnedFd) -> Result<Statx, Errno> {
        let mut statx = stat(fd)?;
        if let Some(unsynced) = &self.unsynced {
            let hidden = unsynced.hidden_links(statx.stx_ino);
            statx.stx_nlink = statx.stx_nlink.saturating_sub(hidden);
        }
        Ok(statx)
    }

    /// Changes the contents of an object. If changes are tracked, `save_old` first records the old contents.
    fn change_contents<T>(
        &self,
        object: &OwnedFd,
        save_old: impl FnOnce(&mut UnsyncedContents) -> Result<(), Errno>,
        apply: impl FnOnce() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        match &self.unsynced {
            Some(unsynced) => unsynced.change_contents(object.as_fd(), save_old, apply),
            None => apply(),
        }
    }

    /// Changes directory entries. If changes are tracked, the inodes to which they referred are recorded.
    fn change_names<T>(
        &self,
        entries: &[(&OwnedFd, &OsStr)],
        apply: impl FnOnce() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let Some(unsynced) = &self.unsynced else { return apply() };
        let entries: Vec<(BorrowedFd<'_>, &OsStr)> =
            entries.iter().map(|(directory, name)| (directory.as_fd(), *name)).collect();
        unsynced.lock_namespace().change(&entries, apply)
    }

    /// Path of an inode. It is valid while the kernel refers to the inode.
    fn path(&self, node: INodeNo) -> Result<String, Errno> {
        let fd = self.inodes.get(node)?;
        Ok(proc_fd_path(&fd))
    }

    /// Counts a lookup of an inode that was opened with O_PATH, and returns its attributes.
    fn register_lookup(&self, fd: OwnedFd) -> Result<Statx, Errno> {
        let statx = self.visible_attributes(&fd)?;
        self.inodes.register_lookup(fd, statx.stx_ino);
        Ok(statx)
    }
}

pub(super) fn stat(fd: impl AsFd) -> Result<Statx, Errno> {
    fs::statx(fd, c"", AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS | StatxFlags::BTIME)
}

/// Path in /proc of a file descriptor of this process.
pub(super) fn proc_fd_path(fd: impl AsFd) -> String {
    format!("/proc/self/fd/{}", fd.as_fd().as_raw_fd())
}
