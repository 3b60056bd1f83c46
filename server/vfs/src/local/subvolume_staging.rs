//! The staging directories of btrfs subvolumes, because nothing can be moved or linked from one subvolume to another.
//!
//! Each is at the root of its subvolume, which hides it as the volume's root does. None is kept open: that would keep btrfs from
//! freeing the space of a deleted subvolume.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::create::remove_orphans;
use super::errno::os_error;
use super::hidden_directories::open_staging;
use super::node_staging::{names_in, open_directory};
use super::subvolumes::Survey;
use super::subvolumes::calls::is_subvolume_root;
use super::volume::{VolumeState, VolumeView};
use crate::name_rules::{BTRFS_SNAPSHOT_DIRECTORY, STAGING_DIRECTORY};
use crate::{DirRef, VfsResult, VolumePath};

/// The staging directory of a subvolume below the volume's root.
pub(super) struct SubvolumeStaging {
    pub subvolume: VolumePath,
    pub fd: OwnedFd,
}

impl VolumeState {
    /// The staging directory for the entries of `dir`. None if that is the volume's own.
    pub(super) fn subvolume_staging_for(
        &self,
        dir: &DirRef,
    ) -> VfsResult<Option<SubvolumeStaging>> {
        let Some(subvolume) = self.enclosing_subvolume(dir) else { return Ok(None) };
        self.subvolume_staging(subvolume)
    }

    /// Opens or creates it. None for the root, and where the node cannot create it.
    pub(super) fn subvolume_staging(
        &self,
        subvolume: VolumePath,
    ) -> VfsResult<Option<SubvolumeStaging>> {
        if subvolume.is_root() {
            return Ok(None);
        }
        let root = self.open_path(&subvolume, OFlags::RDONLY | OFlags::DIRECTORY);
        match root.and_then(|root| open_staging(root.as_fd())) {
            Ok(fd) => Ok(Some(SubvolumeStaging { subvolume, fd })),
            // The subvolume may also have been moved. The operation itself then finds the right status.
            Err(
                Errno::ACCESS
                | Errno::PERM
                | Errno::ROFS
                | Errno::DQUOT
                | Errno::NOENT
                | Errno::NOTDIR
                | Errno::LOOP,
            ) => Ok(None),
            Err(errno) => Err(os_error("open the staging directory of a subvolume")(errno)),
        }
    }

    /// The roots of all subvolumes have one inode number, so the keys of the path show the nearest one.
    fn enclosing_subvolume(&self, dir: &DirRef) -> Option<VolumePath> {
        let VolumeView::Current { snapshots } = &self.view else { return None };
        if !self.is_btrfs || dir.path.components().next() == snapshots.as_deref() {
            return None;
        }
        let mut keys = dir.ancestors.iter().chain([&dir.key]).rev();
        let levels_up = keys.position(|key| self.has_internal_directories(*key))?;
        let depth = dir.depth().checked_sub(levels_up)?;
        Some(dir.path.components().take(depth).fold(VolumePath::root(), |path, it| path.join(it)))
    }

    pub(super) fn for_each_subvolume_staging(
        &self,
        visit: impl FnMut(BorrowedFd<'_>) -> VfsResult<()>,
    ) -> VfsResult<()> {
        match &self.view {
            VolumeView::Current { snapshots } if self.is_btrfs => {
                for_each_beneath(self.root(), snapshots.as_deref(), visit)
            }
            _ => Ok(()),
        }
    }
}

/// Removes the files that clients of an earlier cluster had open without a name, in the subvolumes below a volume's root. Blocks.
pub fn remove_orphans_of_subvolumes(root: &Path) -> VfsResult<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = rustix::fs::open(root, flags, Mode::empty()).map_err(os_error("open a volume"))?;
    for_each_beneath(root.as_fd(), Some(BTRFS_SNAPSHOT_DIRECTORY), |staging| {
        remove_orphans(staging);
        Ok(())
    })
}

/// Calls `visit` with the staging directory of each subvolume below `root` that has one.
fn for_each_beneath(
    root: BorrowedFd<'_>,
    snapshots: Option<&str>,
    mut visit: impl FnMut(BorrowedFd<'_>) -> VfsResult<()>,
) -> VfsResult<()> {
    const OPERATION: &str = "search the staging directories of subvolumes";
    if !is_subvolume_root(root) {
        return Ok(());
    }
    let listed = open_directory(root, ".").and_then(|root| Survey::of(&root, snapshots));
    for subvolume in listed.map_err(os_error(OPERATION))?.paths {
        match open_directory(root, &format!("{subvolume}/{STAGING_DIRECTORY}")) {
            Ok(staging) => visit(staging.as_fd())?,
            // The node has staged nothing where it cannot reach.
            Err(
                Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS | Errno::NAMETOOLONG,
            ) => {}
            Err(errno) => return Err(os_error(OPERATION)(errno)),
        }
    }
    Ok(())
}

/// Removes the staging directory of the subvolume `name` unless it has files, so that a client can remove the subvolume.
pub(super) fn remove_if_unused(parent: BorrowedFd<'_>, name: &str) -> VfsResult<()> {
    let Ok(subvolume) = open_directory(parent, name) else { return Ok(()) };
    let Ok(staging) = open_directory(subvolume.as_fd(), STAGING_DIRECTORY) else { return Ok(()) };
    let remove =
        |directory, name: &str| match rustix::fs::unlinkat(directory, name, AtFlags::REMOVEDIR) {
            Ok(()) | Err(Errno::NOENT | Errno::NOTEMPTY | Errno::NOTDIR) => Ok(()),
            Err(errno) => Err(os_error("remove the staging directory of a subvolume")(errno)),
        };
    for name in names_in(staging.as_fd(), |name| !matches!(name, "." | ".."))? {
        remove(&staging, &name)?;
    }
    remove(&subvolume, STAGING_DIRECTORY)
}
