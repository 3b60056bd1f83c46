//! Tracks what a power failure would lose: every change that reached the storage and that no sync has made
//! stable. The directory beneath the layer always has the newest state. This module has the stable state, to
//! restore it.
//!
//! A sync covers no more than it promises: `fdatasync` the data and length of one file, `fsync` also its
//! attributes, `fsync` of a directory the names in it. A file's own sync does not cover its name.
//!
//! Some unsynced changes may survive: sectors of 512 bytes in any order, names and lengths without earlier
//! changes. Times, owners and modes are not tracked.
//!
//! A removed file stays in a directory beside the storage until its removal is stable. Files are identified by
//! inode number and birth time, and no new file can get the same ones.

mod contents;
mod crash;
mod names;
mod undo_log;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::anyhow;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{self, AtFlags, CWD, FileType, Mode, OFlags, RenameFlags};
use rustix::io::Errno;

use super::passthrough::{proc_fd_path, stat};
pub use contents::UnsyncedContents;
use undo_log::SyncEpoch;

use names::{DirectoryEntry, InodeNumber, UnsyncedNames};

/// Number of unsynced changes that were lost, by kind, and of those that survived.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LostChanges {
    pub sectors: u64,
    pub sizes: u64,
    pub attributes: u64,
    pub names: u64,
    pub survived: u64,
}

impl LostChanges {
    pub fn add(&mut self, other: LostChanges) {
        self.sectors += other.sectors;
        self.sizes += other.sizes;
        self.attributes += other.attributes;
        self.names += other.names;
        self.survived += other.survived;
    }

    /// Number of all changes that were lost.
    pub fn total(&self) -> u64 {
        self.sectors + self.sizes + self.attributes + self.names
    }
}

impl fmt::Display for LostChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LostChanges { sectors, sizes, attributes, names, survived } = self;
        write!(
            f,
            "{sectors} sectors, {sizes} lengths, {attributes} attributes, {names} names lost and \
             {survived} changes kept that were not synced"
        )
    }
}

/// All unsynced changes of one directory, for all mounts that show it.
pub struct UnsyncedChanges {
    /// Directory for removed files and directories.
    limbo: OwnedFd,
    tree: Mutex<NamespaceState>,
    contents: Mutex<BTreeMap<InodeNumber, Arc<Mutex<UnsyncedContents>>>>,
}

/// Unsynced names, and the inodes that may have to be restored.
#[derive(Default)]
struct NamespaceState {
    names: UnsyncedNames,
    retained_fds: BTreeMap<InodeNumber, OwnedFd>,
    limbo: BTreeSet<InodeNumber>,
}

/// What a sync makes stable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncScope {
    /// `fdatasync`: data and length.
    Data,
    /// `fsync`: also extended attributes, and the names in a directory.
    All,
}

/// What a sync covers, for `finish_sync`.
pub struct SyncInProgress {
    inode: InodeNumber,
    contents: Option<(Arc<Mutex<UnsyncedContents>>, SyncEpoch)>,
    step: u64,
}

impl UnsyncedChanges {
    /// Creates `limbo`, the directory for removed files. It must be on the same file system.
    pub fn new(limbo: &Path) -> anyhow::Result<UnsyncedChanges> {
        let at = |reason: &dyn fmt::Display| anyhow!("{}: {reason}", limbo.display());
        std::fs::create_dir_all(limbo).map_err(|error| at(&error))?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let limbo = fs::open(limbo, flags, Mode::empty()).map_err(|errno| at(&errno))?;
        Ok(UnsyncedChanges { limbo, tree: Mutex::default(), contents: Mutex::default() })
    }

    /// Changes the contents of an object, after `save_old` has recorded the old contents.
    pub fn change_contents<T>(
        &self,
        object: BorrowedFd<'_>,
        save_old: impl FnOnce(&mut UnsyncedContents) -> Result<(), Errno>,
        apply: impl FnOnce() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let found = stat(object)?;
        let contents = {
            let mut all = self.contents.lock();
            match all.get(&found.stx_ino) {
                Some(contents) => contents.clone(),
                None => {
                    let flags = match FileType::from_raw_mode(found.stx_mode.into()) {
                        FileType::RegularFile => OFlags::RDWR,
                        _ => OFlags::RDONLY,
                    };
                    let fd =
                        fs::open(proc_fd_path(object), flags | OFlags::CLOEXEC, Mode::empty())?;
                    let created = Arc::new(Mutex::new(UnsyncedContents::new(fd)));
                    all.insert(found.stx_ino, created.clone());
                    created
                }
            }
        };
        // Recorded and changed under one lock, so that a sync covers both or neither.
        let mut contents = contents.lock();
        save_old(&mut contents)?;
        apply()
    }

    /// Begins a sync of an object.
    pub fn begin_sync(&self, object: BorrowedFd<'_>) -> Result<SyncInProgress, Errno> {
        let inode = stat(object)?.stx_ino;
        let step = self.tree.lock().names.last_step();
        let contents = self.contents.lock().get(&inode).cloned().map(|contents| {
            let epoch = contents.lock().begin_sync();
            (contents, epoch)
        });
        Ok(SyncInProgress { inode, contents, step })
    }

    /// Ends a successful sync.
    pub fn finish_sync(&self, sync: SyncInProgress, scope: SyncScope) {
        let SyncInProgress { inode, contents, step } = sync;
        if let Some((contents, epoch)) = contents {
            contents.lock().finish_sync(epoch, scope);
            drop(contents);
            let mut all = self.contents.lock();
            // No other operation is about to record a change in it.
            let idle = |contents: &Arc<Mutex<UnsyncedContents>>| {
                Arc::strong_count(contents) == 1 && contents.lock().is_stable()
            };
            if all.get(&inode).is_some_and(idle) {
                all.remove(&inode);
            }
        }
        if scope == SyncScope::All {
            let mut tree = self.tree.lock();
            tree.names.finish_sync(inode, step);
            self.release_unneeded(&mut tree);
        }
    }

    /// Begins a step that changes names. Only one such step runs at a time.
    pub fn lock_namespace(&self) -> NamespaceGuard<'_> {
        NamespaceGuard { changes: self, tree: self.tree.lock() }
    }

    /// Number of an inode's links that are only in limbo.
    pub fn hidden_links(&self, inode: InodeNumber) -> u32 {
        u32::from(self.tree.lock().limbo.contains(&inode))
    }

    /// Removes inodes from limbo that no unsynced name refers to any more.
    fn release_unneeded(&self, tree: &mut NamespaceState) {
        let needed = tree.names.needed_inodes();
        tree.retained_fds.retain(|inode, _| needed.contains(inode));
        let gone: Vec<InodeNumber> = tree.limbo.difference(&needed).copied().collect();
        for inode in gone {
            tree.limbo.remove(&inode);
            if let Err(reason) = self.remove_from_limbo(inode) {
                eprintln!("what was removed stays in limbo: {reason}");
            }
            let mut all = self.contents.lock();
            let is_gone = |contents: &Arc<Mutex<UnsyncedContents>>| {
                fs::fstat(contents.lock().fd()).is_ok_and(|stat| stat.st_nlink == 0)
            };
            if all.get(&inode).is_some_and(is_gone) {
                all.remove(&inode);
            }
        }
    }

    fn remove_from_limbo(&self, inode: InodeNumber) -> Result<(), Errno> {
        let name = inode.to_string();
        match fs::unlinkat(&self.limbo, name.as_str(), AtFlags::empty()) {
            Err(Errno::ISDIR | Errno::PERM) => {
                fs::unlinkat(&self.limbo, name.as_str(), AtFlags::REMOVEDIR)
            }
            removed => removed,
        }
    }
}

/// A step that changes names. No other one runs meanwhile.
pub struct NamespaceGuard<'a> {
    changes: &'a UnsyncedChanges,
    tree: MutexGuard<'a, NamespaceState>,
}

impl NamespaceGuard<'_> {
    /// Runs `apply`, which changes the names in `entries`, and records what they referred to.
    pub fn change<T>(
        mut self,
        entries: &[(BorrowedFd<'_>, &OsStr)],
        apply: impl FnOnce() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let mut changes = Vec::new();
        let mut directories = Vec::new();
        for (directory, name) in entries {
            let entry = DirectoryEntry {
                directory: stat(directory)?.stx_ino,
                name: name.as_bytes().into(),
            };
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let before = match fs::openat(directory, *name, flags, Mode::empty()) {
                Ok(fd) => Some((stat(&fd)?.stx_ino, fd)),
                Err(Errno::NOENT) => None,
                Err(errno) => return Err(errno),
            };
            directories.push((entry.directory, directory.try_clone_to_owned()));
            changes.push((entry, before.as_ref().map(|(inode, _)| *inode)));
            if let Some((inode, fd)) = before {
                self.retain(inode, fd)?;
            }
        }
        let done = apply();
        if done.is_ok() {
            for (inode, fd) in directories {
                let fd = fd.map_err(|_| Errno::MFILE)?;
                self.tree.retained_fds.entry(inode).or_insert(fd);
            }
            self.tree.names.record_step(changes);
        }
        self.changes.release_unneeded(&mut self.tree);
        done
    }

    /// Keeps an inode beyond its last name, by a link in limbo. A directory can have only one name. It is moved
    /// to limbo when it is removed.
    fn retain(&mut self, inode: InodeNumber, fd: OwnedFd) -> Result<(), Errno> {
        let is_directory = FileType::from_raw_mode(stat(&fd)?.stx_mode.into()).is_dir();
        if !is_directory && self.tree.limbo.insert(inode) {
            let path = proc_fd_path(&fd);
            let name = inode.to_string();
            fs::linkat(CWD, path, &self.changes.limbo, name, AtFlags::SYMLINK_FOLLOW)?;
        }
        self.tree.retained_fds.entry(inode).or_insert(fd);
        Ok(())
    }

    /// Removes an empty directory from view by moving it to limbo.
    pub fn remove_directory(
        mut self,
        directory: BorrowedFd<'_>,
        name: &OsStr,
    ) -> Result<(), Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let removed = fs::openat(directory, name, flags, Mode::empty())?;
        for entry in fs::Dir::read_from(&removed)? {
            if !matches!(entry?.file_name().to_bytes(), b"." | b"..") {
                return Err(Errno::NOTEMPTY);
            }
        }
        let inode = stat(&removed)?.stx_ino;
        let parent = (stat(directory)?.stx_ino, directory.try_clone_to_owned());
        let entry = DirectoryEntry { directory: parent.0, name: name.as_bytes().into() };
        let limbo = &self.changes.limbo;
        let limbo_name = inode.to_string();
        fs::renameat_with(directory, name, limbo, limbo_name, RenameFlags::NOREPLACE)?;
        self.tree.limbo.insert(inode);
        self.tree.retained_fds.entry(inode).or_insert(removed);
        self.tree.retained_fds.entry(parent.0).or_insert(parent.1.map_err(|_| Errno::MFILE)?);
        self.tree.names.record_step([(entry, Some(inode))]);
        Ok(())
    }
}
