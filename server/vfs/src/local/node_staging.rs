//! The directories in which new objects are completed: one for each node, below the staging directory.
//!
//! On a cluster file system, a directory in which several hosts create names is locked at the metadata server for each
//! of them, and no host may cache it.
//!
//! Older releases have staged in the staging directory itself, so objects are searched in both places.

mod journal_flush;
mod renewal;

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, Mode, OFlags, Statx};
use rustix::io::Errno;

use super::closing::StorageFd;
use super::create::{TEMPORARY_PREFIX, create_empty};
use super::errno::os_error;
use super::fs_object::FsObject;
use super::hidden_directories::chown_to_volume_owner;
use super::inheritance::has_chattr_flags;
use super::metadata::now;
use super::names::{NoReplaceResult, move_by_links, rename_no_replace};
use super::subvolume_staging::SubvolumeStaging;
use super::subvolumes::calls;
use super::sync_calls;
use super::volume::{DIRECTORY_MODE, VolumeState, kind_of, last_write, open_beneath};
use super::walk::for_each_name;
use crate::byte_names::encode_name;
use crate::{DirRef, FileKind, VfsError, VfsResult, VolumePath};
use journal_flush::JournalFlushers;
pub(super) use renewal::StagingRenewal;

/// Prefix of a node's directory. The id of the node follows.
const NODE_STAGING_PREFIX: &str = "staging-";

/// Age after which an unfinished object is removed: one day, in units of 100 ns.
const STALE_AGE: u64 = 24 * 60 * 60 * 10_000_000;

/// The directories that this process has opened. Outside tests, there is at most one.
pub(super) type OpenStagings = Mutex<BTreeMap<NodeId, Arc<NodeStaging>>>;

/// When the journal of CephFS is flushed after a create.
#[derive(Clone, Copy)]
pub(super) enum FlushTiming {
    Immediate,
    /// Together with later creates, because other hosts are not expected to look into the directory soon.
    Batched,
}

/// The staging directory of one node.
#[derive(Debug)]
pub(super) struct NodeStaging {
    fd: StorageFd,
    /// The btrfs subvolume that it is in, or the root of the volume.
    pub(super) subvolume: VolumePath,
    /// The file system has the flags of `chattr`.
    pub(super) has_chattr_flags: bool,
    /// The file system has refused `RENAME_NOREPLACE`, and hard links have worked instead.
    moves_by_links: AtomicBool,
    /// Files get their names by a link, because programs on the host take inotify's MOVED_TO for a complete file.
    links_files: bool,
    /// Only on CephFS.
    journal_flushers: Option<JournalFlushers>,
}

impl NodeStaging {
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// On CephFS, flushes the journal in the background, so that other hosts need not wait for an object that was moved
    /// out.
    pub(super) fn flush_journal_later(self: &Arc<Self>, timing: FlushTiming) {
        let Some(flushers) = &self.journal_flushers else { return };
        let flusher = match timing {
            FlushTiming::Immediate => &flushers.immediate,
            FlushTiming::Batched => &flushers.delayed,
        };
        let staging = Arc::clone(self);
        flusher.request(move || {
            // No client depends on this sync. Syncs that clients wait for have their own descriptors.
            if let Err(errno) = rustix::fs::fsync(staging.fd()) {
                tracing::debug!(%errno, "cannot sync the node's staging directory");
            }
        });
    }

    /// Moves the object `staged` to `name` in `parent`, without replacing another one.
    pub(super) fn move_out(
        &self,
        staged: &str,
        kind: FileKind,
        parent: BorrowedFd<'_>,
        name: &str,
    ) -> VfsResult<()> {
        const OPERATION: &str = "put a new file in place";
        let needs_link = self.links_files && kind == FileKind::File;
        if !needs_link && !self.moves_by_links.load(Ordering::Relaxed) {
            match rename_no_replace(self.fd(), staged, parent, name).map_err(os_error(OPERATION))? {
                NoReplaceResult::Renamed => return Ok(()),
                NoReplaceResult::Unsupported => {}
            }
        }
        move_by_links(self.fd(), staged, parent, name, kind).map_err(os_error(OPERATION))?;
        if kind != FileKind::Directory {
            self.moves_by_links.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl VolumeState {
    /// The staging directory of a node, within that of a subvolume or else of the volume. It is created if it is missing.
    pub(super) fn staging_of(
        &self,
        node: NodeId,
        within: Option<SubvolumeStaging>,
    ) -> VfsResult<Arc<NodeStaging>> {
        if let Some(SubvolumeStaging { subvolume, fd }) = within {
            return self.open_node_staging(node, fd.as_fd(), subvolume);
        }
        if let Some(staging) = self.node_stagings.lock().get(&node) {
            return Ok(Arc::clone(staging));
        }
        let staging = self.open_node_staging(node, self.staging(), VolumePath::root())?;
        self.node_stagings.lock().insert(node, Arc::clone(&staging));
        Ok(staging)
    }

    fn open_node_staging(
        &self,
        node: NodeId,
        parent: BorrowedFd<'_>,
        subvolume: VolumePath,
    ) -> VfsResult<Arc<NodeStaging>> {
        const OPERATION: &str = "open the node's staging directory";
        let name = staging_name(node);
        let is_new = match rustix::fs::mkdirat(parent, &name, DIRECTORY_MODE) {
            Err(Errno::EXIST) => false,
            created => {
                let owned = created.and_then(|()| chown_to_volume_owner(parent, &name));
                owned.map_err(os_error(OPERATION))?;
                true
            }
        };
        // A file that is synced in the directory must not depend on a name that is not stable. A subvolume's directory is opened
        // for each create, and btrfs logs the new ancestors of a file with it.
        if is_new || subvolume.is_root() {
            sync_calls::fsync(parent)?;
        }
        let fd = open_directory(parent, &name).map_err(os_error(OPERATION))?;
        let statx = FsObject::Open(fd.as_fd()).statx().map_err(os_error(OPERATION))?;
        Ok(Arc::new(NodeStaging {
            has_chattr_flags: has_chattr_flags(fd.as_fd()),
            fd: self.close_queues.adopt(fd, &statx),
            subvolume,
            moves_by_links: AtomicBool::new(false),
            links_files: self.has_metadata_in_memory,
            journal_flushers: self.profile.is_cephfs().then(JournalFlushers::default),
        }))
    }

    /// Creates and opens an empty object in a staging directory of a node, from which it can be moved to `dir`.
    pub(super) fn create_in_staging(
        &self,
        node: NodeId,
        dir: &DirRef,
        name: &str,
        kind: FileKind,
    ) -> VfsResult<(Arc<NodeStaging>, OwnedFd)> {
        self.with_staging(node, dir, |staging| create_empty(staging, name, kind))
    }

    /// Like [`VolumeState::create_in_staging`], for a subvolume of btrfs.
    pub(super) fn create_subvolume_in_staging(
        &self,
        node: NodeId,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<(Arc<NodeStaging>, OwnedFd)> {
        self.with_staging(node, dir, |staging| {
            let created =
                open_directory(staging, ".").and_then(|parent| calls::create_in(&parent, name));
            created
                .and_then(|()| open_directory(staging, name))
                .map_err(os_error("create a subvolume"))
        })
    }

    fn with_staging(
        &self,
        node: NodeId,
        dir: &DirRef,
        create: impl Fn(BorrowedFd<'_>) -> VfsResult<OwnedFd>,
    ) -> VfsResult<(Arc<NodeStaging>, OwnedFd)> {
        let _no_renewal = self.renew_staging_if_due(node);
        let attempt = || {
            let staging = self.staging_of(node, self.subvolume_staging_for(dir)?)?;
            create(staging.fd()).map(|fd| (staging, fd))
        };
        match attempt() {
            // The directory is empty most of the time, and a program of a host may have removed it.
            Err(VfsError::NotFound) => {
                self.forget_staging(node);
                attempt()
            }
            result => result,
        }
    }

    fn forget_staging(&self, node: NodeId) {
        // The descriptor is dropped after the lock is released.
        let removed = self.node_stagings.lock().remove(&node);
        drop(removed);
    }

    /// Calls `visit` with the staging directory of the volume and of each subvolume, and with the directory of each node in them.
    pub(super) fn for_each_staging(
        &self,
        mut visit: impl FnMut(BorrowedFd<'_>) -> VfsResult<()>,
    ) -> VfsResult<()> {
        self.for_each_top_staging(|staging| {
            visit(staging)?;
            for_each_node_staging(staging, &mut visit)
        })
    }

    fn for_each_top_staging(
        &self,
        mut visit: impl FnMut(BorrowedFd<'_>) -> VfsResult<()>,
    ) -> VfsResult<()> {
        visit(self.staging())?;
        self.for_each_subvolume_staging(visit)
    }

    /// Removes the leftovers of interrupted creates. Other nodes may be creating objects meanwhile, so an object has to
    /// be old, or have its final name already.
    pub(super) fn remove_leftovers(&self) {
        let is_stale = |statx: &Statx| last_write(statx).0.saturating_add(STALE_AGE) < now().0;
        let is_in_place =
            |statx: &Statx| kind_of(statx) == Some(FileKind::File) && statx.stx_nlink > 1;
        let searched = self.for_each_top_staging(|staging| {
            let shared = remove_from(staging, |name| name.starts_with(TEMPORARY_PREFIX), is_stale);
            shared.and(for_each_node_staging(staging, |directory| {
                let is_object = |name: &str| !matches!(name, "." | "..");
                remove_from(directory, is_object, |statx| is_stale(statx) || is_in_place(statx))
            }))
        });
        if let Err(error) = searched {
            tracing::warn!(%error, "cannot search for the remains of interrupted creates");
        }
    }
}

fn for_each_node_staging(
    staging: BorrowedFd<'_>,
    mut visit: impl FnMut(BorrowedFd<'_>) -> VfsResult<()>,
) -> VfsResult<()> {
    for name in names_in(staging, |name| name.starts_with(NODE_STAGING_PREFIX))? {
        match open_directory(staging, &name) {
            Ok(directory) => visit(directory.as_fd())?,
            Err(Errno::NOENT | Errno::NOTDIR) => {}
            Err(errno) => return Err(os_error("open a staging directory")(errno)),
        }
    }
    Ok(())
}

fn staging_name(node: NodeId) -> String {
    format!("{NODE_STAGING_PREFIX}{}", node.0)
}

/// Removes a staged file or directory. Returns false if there is none.
pub(super) fn remove_staged(directory: BorrowedFd<'_>, name: &str) -> VfsResult<bool> {
    let name = &*encode_name(name);
    let removed = match rustix::fs::unlinkat(directory, name, AtFlags::empty()) {
        Err(Errno::ISDIR | Errno::PERM) => {
            rustix::fs::unlinkat(directory, name, AtFlags::REMOVEDIR)
        }
        other => other,
    };
    match removed {
        Ok(()) => Ok(true),
        Err(Errno::NOENT) => Ok(false),
        Err(errno) => Err(os_error("discard a staged file")(errno)),
    }
}

fn remove_from(
    directory: BorrowedFd<'_>,
    is_candidate: impl Fn(&str) -> bool,
    is_leftover: impl Fn(&Statx) -> bool,
) -> VfsResult<()> {
    for name in names_in(directory, is_candidate)? {
        // Another node may have removed the object, or moved it to its directory.
        let Ok(statx) = FsObject::Child(directory, &name).statx() else { continue };
        if is_leftover(&statx)
            && let Err(error) = remove_staged(directory, &name)
        {
            tracing::warn!(name, %error, "cannot remove the remains of an interrupted create");
        }
    }
    Ok(())
}

pub(super) fn names_in(
    directory: BorrowedFd<'_>,
    is_selected: impl Fn(&str) -> bool,
) -> VfsResult<Vec<String>> {
    let mut names = Vec::new();
    for_each_name(directory, |name| {
        if is_selected(name) {
            names.push(name.to_owned());
        }
    })?;
    Ok(names)
}

pub(super) fn open_directory(parent: BorrowedFd<'_>, name: &str) -> Result<OwnedFd, Errno> {
    open_beneath(parent, name, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())
}

#[cfg(test)]
mod tests;
