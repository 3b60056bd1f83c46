//! Carries operations out on the directory beneath the layer.

mod attributes;
mod data;
mod listing;
mod locks;
mod names;

use std::ffi::CStr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{self, AtFlags, Mode, OFlags, RenameFlags, Statx, StatxFlags};
use rustix::io::Errno;

use super::inodes::{HandleTable, InodeTable};
use super::unsynced::{UnsyncedChanges, UnsyncedContents};
use super::wire::{Answer, Body, MAJOR, Request, op};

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
        let inode = stat(&root)?.stx_ino;
        Ok(PassthroughFs {
            inodes: InodeTable::new(root, inode),
            handles: HandleTable::default(),
            unsynced,
        })
    }

    /// Answers requests that do not use the storage. None if the kernel expects no reply.
    pub fn give_up(&self, request: &Request) -> Option<Result<Answer, Errno>> {
        let mut body = request.body();
        match request.opcode {
            op::FORGET => {
                if let Ok(lookups) = body.u64() {
                    self.inodes.forget(request.node, lookups);
                }
                None
            }
            op::BATCH_FORGET => {
                let (Ok(count), Ok(_padding)) = (body.u32(), body.u32()) else { return None };
                for _ in 0..count {
                    let (Ok(node), Ok(lookups)) = (body.u64(), body.u64()) else { break };
                    self.inodes.forget(node, lookups);
                }
                None
            }
            op::INTERRUPT => None,
            op::RELEASE | op::RELEASEDIR => Some(body.u64().map(|handle| {
                self.handles.remove(handle);
                Answer::default()
            })),
            op::INIT => Some(initialise(body)),
            _ => Some(Ok(Answer::default())),
        }
    }

    /// Carries a request out on the storage.
    pub fn perform(&self, request: &Request) -> Result<Answer, Errno> {
        let node = request.node;
        let mut body = request.body();
        match request.opcode {
            op::LOOKUP => self.lookup(node, body),
            op::GETATTR => self.attributes(node),
            op::STATX => {
                let statx = self.stat(node)?;
                Ok(answer(|answer| {
                    answer.statx(&statx);
                }))
            }
            op::SETATTR => self.set_attributes(node, body),
            op::READLINK => self.read_link(node),
            op::SYMLINK => self.symlink(node, body),
            op::MKNOD => self.make_node(node, body),
            op::MKDIR => self.make_directory(node, body),
            op::UNLINK => self.unlink(node, body),
            op::RMDIR => self.remove_directory(node, body),
            op::RENAME => {
                let to = body.u64()?;
                self.rename(node, to, body, RenameFlags::empty())
            }
            op::RENAME2 => {
                let to = body.u64()?;
                let flags = RenameFlags::from_bits_retain(body.u32()?);
                body.u32()?;
                self.rename(node, to, body, flags)
            }
            op::LINK => self.link(node, body),
            op::OPEN => self.open(node, body),
            op::CREATE => self.create(node, body),
            op::READ => self.read(body),
            op::WRITE => self.write(body),
            op::FSYNC | op::FSYNCDIR => self.sync(body),
            op::FALLOCATE => self.allocate(body),
            op::SETLK | op::SETLKW => self.lock(body),
            op::STATFS => self.room(node),
            op::GETXATTR => self.attribute(node, body),
            op::SETXATTR => self.set_attribute(node, body),
            op::LISTXATTR => self.list_attributes(node, body),
            op::REMOVEXATTR => self.remove_attribute(node, body),
            op::OPENDIR => self.open_directory(node),
            op::READDIR => self.list(body),
            // The kernel then does without the operation, or uses another one.
            _ => Err(Errno::NOSYS),
        }
    }

    fn stat(&self, node: u64) -> Result<Statx, Errno> {
        let fd = self.inodes.get(node)?;
        self.shown(&fd)
    }

    /// Attributes of an inode, without links that only the layer made.
    fn shown(&self, fd: &OwnedFd) -> Result<Statx, Errno> {
        let mut found = stat(fd)?;
        if let Some(unsynced) = &self.unsynced {
            let hidden = unsynced.hidden_links(found.stx_ino);
            found.stx_nlink = found.stx_nlink.saturating_sub(hidden);
        }
        Ok(found)
    }

    /// Changes the contents of an object. If changes are tracked, `note` first records the old contents.
    fn changing<T>(
        &self,
        object: &OwnedFd,
        note: impl FnOnce(&mut UnsyncedContents) -> Result<(), Errno>,
        act: impl FnOnce() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        match &self.unsynced {
            Some(unsynced) => unsynced.change_contents(object.as_fd(), note, act),
            None => act(),
        }
    }

    /// Changes the names in `places`. If changes are tracked, their old meaning is recorded.
    fn renaming<T>(
        &self,
        places: &[(&OwnedFd, &CStr)],
        act: impl FnOnce() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let Some(unsynced) = &self.unsynced else { return act() };
        let places: Vec<(BorrowedFd<'_>, &CStr)> =
            places.iter().map(|(directory, name)| (directory.as_fd(), *name)).collect();
        unsynced.lock_namespace().change(&places, act)
    }

    /// Path of an inode. It is valid while the kernel refers to the inode.
    fn path(&self, node: u64) -> Result<String, Errno> {
        let fd = self.inodes.get(node)?;
        Ok(proc_fd_path(&fd))
    }

    fn entry(&self, fd: OwnedFd) -> Result<(u64, Statx), Errno> {
        let found = self.shown(&fd)?;
        Ok((self.inodes.register_lookup(fd, found.stx_ino), found))
    }

    fn lookup(&self, parent: u64, mut body: Body<'_>) -> Result<Answer, Errno> {
        let parent = self.inodes.get(parent)?;
        let fd = fs::openat(&*parent, body.name()?, PATH, Mode::empty())?;
        let (node, statx) = self.entry(fd)?;
        Ok(answer(|answer| {
            answer.entry(node, &statx);
        }))
    }

    fn attributes(&self, node: u64) -> Result<Answer, Errno> {
        let statx = self.stat(node)?;
        Ok(answer(|answer| {
            answer.attributes_alone(&statx);
        }))
    }

    fn read_link(&self, node: u64) -> Result<Answer, Errno> {
        let target = fs::readlinkat(&*self.inodes.get(node)?, c"", Vec::<u8>::new())?;
        Ok(Answer::of_bytes(target.into_bytes()))
    }

    fn room(&self, node: u64) -> Result<Answer, Errno> {
        let room = fs::fstatvfs(&*self.inodes.get(node)?)?;
        Ok(answer(|answer| {
            answer.u64(room.f_blocks).u64(room.f_bfree).u64(room.f_bavail);
            answer.u64(room.f_files).u64(room.f_ffree).u32(room.f_bsize as u32);
            answer.u32(room.f_namemax as u32).u32(room.f_frsize as u32).zeros(28);
        }))
    }
}

const PATH: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

fn answer(write: impl FnOnce(&mut Answer)) -> Answer {
    let mut answer = Answer::default();
    write(&mut answer);
    answer
}

fn initialise(mut body: Body<'_>) -> Result<Answer, Errno> {
    let major = body.u32()?;
    let minor = body.u32()?;
    let readahead = body.u32()?;
    match major {
        MAJOR => Ok(answer(|answer| {
            answer.initialised(minor, readahead);
        })),
        _ => Err(Errno::PROTO),
    }
}

pub(super) fn stat(fd: impl AsFd) -> Result<Statx, Errno> {
    fs::statx(fd, c"", AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS | StatxFlags::BTIME)
}

/// Path in /proc of a file descriptor of this process.
pub(super) fn proc_fd_path(fd: impl AsFd) -> String {
    format!("/proc/self/fd/{}", fd.as_fd().as_raw_fd())
}
