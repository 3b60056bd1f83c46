//! Snapshots of a btrfs subvolume, with the subvolumes in it.
//!
//! btrfs copies a nested subvolume as an empty placeholder, and most shares are one. So each gets a snapshot
//! of its own, which replaces the placeholder, and the tree gets its name when it is complete. The placeholder of a subvolume that
//! cannot be copied stays.

use std::os::fd::OwnedFd;

use rustix::fs::RenameFlags;
use rustix::io::Errno;

use super::btrfs_directory;
use super::btrfs_moment::SimultaneousCopies;
use crate::byte_names::encode_name;
use crate::local::quota::btrfs::may_reach_limit;
use crate::local::subvolumes::calls::{self, Location, open_directory, snapshot_in};
use crate::local::subvolumes::nested::{self, NestedSubvolume};
use crate::local::subvolumes::removal::delete_tree;
use crate::local::subvolumes::reserve::{Purpose, Reserve};
use crate::local::subvolumes::{is_placeholder, restore_write_time};
use crate::{OmittedSubvolume, SnapshotAccess, VolumePath};

pub(super) fn create(
    root: &OwnedFd,
    directory: &VolumePath,
    name: &str,
    access: SnapshotAccess,
    simultaneous: &[VolumePath],
) -> Result<Vec<OmittedSubvolume>, Errno> {
    if let Err(errno) = Reserve::keep(root) {
        tracing::warn!(%errno, "cannot keep a reserve for snapshots on the volume");
    }
    Reserve::draw_for(Purpose::Creation, root, || {
        let parent = btrfs_directory::open_or_create(root, directory)?;
        delete_unfinished(&parent, name)?;
        let partial = partial_name(name);
        let snapshots = directory.components().next();
        let holder = holder_name(name);
        let simultaneous =
            SimultaneousCopies::take((root, snapshots), simultaneous, (&parent, &holder))?;
        let mut copier = TreeCopier {
            parent: &parent,
            name,
            access,
            snapshots,
            simultaneous,
            omitted: Vec::new(),
        };
        let nested = nested::directly_within(root, "", snapshots, &mut copier.omitted)?;
        let copy = copier.copy(root, &partial)?;
        copier.complete(root, &copy, "", nested)?;
        delete_tree(&parent, &holder)?;
        let renamed =
            rustix::fs::renameat_with(&parent, &partial, &parent, name, RenameFlags::NOREPLACE);
        if renamed.is_err() {
            delete_tree(&parent, &partial)?;
        }
        renamed.and_then(|()| rustix::fs::fsync(&parent)).map(|()| copier.omitted)
    })
}

pub(super) fn delete(root: &OwnedFd, directory: &VolumePath, name: &str) -> Result<(), Errno> {
    let parent = btrfs_directory::open(root, directory)?;
    Reserve::draw_for(Purpose::Deletion, root, || {
        delete_unfinished(&parent, name)?;
        // Clients should not see a snapshot that has lost some of its subvolumes. But a rename needs more space than a deletion.
        let partial = partial_name(name);
        match rustix::fs::renameat(&parent, name, &parent, &partial) {
            Ok(()) | Err(Errno::NOENT) => delete_tree(&parent, &partial),
            Err(Errno::NOSPC) => delete_tree(&parent, name),
            Err(errno) => Err(errno),
        }
    })?;
    calls::commit(&parent)
}

fn partial_name(name: &str) -> String {
    format!("{name}.partial")
}

/// The name of the copy of a nested subvolume, until it is in its place.
fn staged_name(name: &str) -> String {
    format!("{name}.nested")
}

/// The name of the subvolume with the [`SimultaneousCopies`].
fn holder_name(name: &str) -> String {
    format!("{name}.simultaneous")
}

fn delete_unfinished(parent: &OwnedFd, name: &str) -> Result<(), Errno> {
    delete_tree(parent, &holder_name(name))?;
    delete_tree(parent, &staged_name(name))?;
    delete_tree(parent, &partial_name(name))
}

struct TreeCopier<'a> {
    /// The directory of snapshots.
    parent: &'a OwnedFd,
    name: &'a str,
    access: SnapshotAccess,
    /// The entry of the volume's root that contains the snapshots.
    snapshots: Option<&'a str>,
    simultaneous: Option<SimultaneousCopies>,
    omitted: Vec<OmittedSubvolume>,
}

impl TreeCopier<'_> {
    /// Puts a writable copy of `source` into the directory of snapshots, and opens it.
    fn copy(&self, source: &OwnedFd, name: &str) -> Result<OwnedFd, Errno> {
        if let Some(copies) = &self.simultaneous
            && let Some(taken) = copies.name_of(source)?
        {
            rustix::fs::renameat(&copies.holder, taken, self.parent, name)?;
        } else {
            snapshot_in(source, self.parent, name, SnapshotAccess::Writable)?;
        }
        open_directory(self.parent, name)
    }

    /// Adds the subvolumes that have come between the listing `nested` and the copy, such as a new user's home directory.
    fn add_arrivals(
        &self,
        (source, copy): (&OwnedFd, &OwnedFd),
        path: &str,
        nested: &mut Vec<NestedSubvolume>,
    ) -> Result<(), Errno> {
        let snapshots = self.snapshots.filter(|_| path.is_empty());
        // The first listing has reported the subvolumes that cannot be reached.
        let mut arrivals = nested::directly_within(source, path, snapshots, &mut Vec::new())?;
        arrivals.retain(|arrival| {
            nested.iter().all(|listed| listed.id != arrival.id)
                && open_directory(copy, &arrival.location.path()).is_ok_and(is_placeholder)
        });
        nested.append(&mut arrivals);
        Ok(())
    }

    /// Replaces the placeholders in `copy`, the new snapshot of the subvolume `source` at `path`, and seals it.
    fn complete(
        &mut self,
        source: &OwnedFd,
        copy: &OwnedFd,
        path: &str,
        mut nested: Vec<NestedSubvolume>,
    ) -> Result<(), Errno> {
        self.add_arrivals((source, copy), path, &mut nested)?;
        for subvolume in nested {
            let path = nested::join(path, &subvolume.location);
            let grafted = subvolume.open(source).and_then(|source| {
                let deeper = nested::directly_within(&source, &path, None, &mut self.omitted)?;
                Ok((self.graft(&source, copy, &subvolume.location)?, source, deeper))
            });
            match grafted {
                Ok((copy, source, deeper)) => self.complete(&source, &copy, &path, deeper)?,
                Err(full @ (Errno::NOSPC | Errno::DQUOT)) => return Err(full),
                Err(errno) => {
                    delete_tree(self.parent, &staged_name(self.name))?;
                    self.omitted.push(nested::omission(path, errno));
                }
            }
        }
        // Unless it is root, the node must unseal a copy to delete it, which btrfs refuses at the limit that the copy has inherited.
        if self.access == SnapshotAccess::Writable || may_reach_limit(copy) {
            return Ok(());
        }
        match calls::set_access(copy, SnapshotAccess::ReadOnly) {
            Err(Errno::DQUOT) => Ok(()),
            result => result,
        }
    }

    /// Returns the new copy of `source`. A rename puts it into `enclosing`, which works beyond that subvolume's size limit, and
    /// leaves the placeholder if it fails.
    fn graft(
        &self,
        source: &OwnedFd,
        enclosing: &OwnedFd,
        location: &Location,
    ) -> Result<OwnedFd, Errno> {
        if !is_placeholder(open_directory(enclosing, &location.path())?) {
            return Err(Errno::NOENT);
        }
        let directory = open_directory(enclosing, &location.directory)?;
        let before = rustix::fs::fstat(&directory)?;
        let staged = staged_name(self.name);
        let copy = self.copy(source, &staged)?;
        rustix::fs::renameat(self.parent, &staged, &directory, &*encode_name(&location.name))?;
        if let Err(errno) = restore_write_time(&directory, &before) {
            tracing::debug!(%errno, "a directory in a snapshot has the time of the snapshot");
        }
        Ok(copy)
    }
}
