//! Gathers what a restore has replaced in an image of the volume, where it counts for no quota, and from where it can be restored.
//!
//! On btrfs the image is a subvolume, which snapshots and backups leave out. Nothing can be moved there, so the files are cloned.
//! Elsewhere they are moved.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;

use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::byte_names::encode_name;
use holdfast_vfs::local::restore::{
    NEW_FILES, OLD_FILES, ObjectMetadata, Swap, entry_names, open_directory, stat_entry,
};
use holdfast_vfs::local::{projects, subvolumes};
use rustix::io::Errno;

use super::job::Job;
use crate::tree::content::Owner;
use crate::tree::copy::TreeCopier;
use crate::tree::paths::path_by_descriptor;
use crate::tree::removal::remove_entry;
use crate::tree::streams::{StreamCopier, remove_copied_streams};
use crate::tree::walk::{for_each_object, in_path, join, split_last};

/// In the directory of a restore.
pub const IMAGE_DIRECTORY: &str = "replaced";

/// Can be repeated after an interruption. Returns the space that the image takes, or None if nothing was replaced.
pub fn keep_replaced_files(root: BorrowedFd<'_>, job: &Job) -> anyhow::Result<Option<u64>> {
    let plan = job.directory.plan()?;
    if matches!(plan.swap, Swap::Entry { may_replace: false, .. }) {
        return Ok(None);
    }
    let mut image = Image::create(root, job)?;
    let (parent, name) = split_last(&plan.path);
    let mut directories = image.parents(&plan.path)?;
    match &plan.swap {
        Swap::Entry { staging, .. } => {
            for holder in [OLD_FILES, NEW_FILES] {
                image.take_entries(&join(staging, holder), parent)?;
            }
            if stat_entry(open_directory(&image.top, parent)?, name)?.is_none() {
                return Ok(None);
            }
        }
        Swap::Contents(refills) => {
            for (refill, metadata) in refills.iter().zip(job.directory.former_metadata()?) {
                image.take_entries(&join(&refill.staging, OLD_FILES), &refill.directory)?;
                directories.push((refill.directory.clone(), metadata));
            }
        }
    }
    for (path, metadata) in directories {
        let metadata = image.copier.adopt(metadata).map_err(|error| in_path(&path, error))?;
        metadata
            .write(open_directory(&image.top, &path)?.as_fd())
            .map_err(|errno| in_path(&path, errno))?;
    }
    let bytes = leave_quotas(job)?;
    rustix::fs::syncfs(&image.top)?;
    Ok(Some(bytes))
}

struct Image<'i> {
    root: BorrowedFd<'i>,
    top: OwnedFd,
    owner: Owner,
    is_subvolume: bool,
    copier: TreeCopier,
}

impl<'i> Image<'i> {
    fn create(root: BorrowedFd<'i>, job: &Job) -> anyhow::Result<Image<'i>> {
        let owner = Owner::of(&job.directory)?;
        let is_subvolume = subvolumes::is_on_btrfs(&path_by_descriptor(root, "."));
        if is_subvolume {
            remove_entry(job.directory.as_fd(), IMAGE_DIRECTORY)?;
            subvolumes::create(&path_by_descriptor(job.directory.as_fd(), IMAGE_DIRECTORY))?;
        }
        let top = owner.ensure_directory(&job.directory, IMAGE_DIRECTORY)?;
        owner.take(&top)?;
        // The moved files point to streams of the volume, which these ids must not hide.
        let prefix = job.record.stream_prefix ^ 1;
        remove_copied_streams(top.as_fd(), prefix)?;
        let streams =
            StreamCopier::new(vec![root.try_clone_to_owned()?], top.try_clone()?, owner, prefix);
        let copier = TreeCopier::new("keeping the replaced files", Some(streams));
        Ok(Image { root, top, owner, is_subvolume, copier })
    }

    /// Creates the directories between the root and `path`. Returns the present metadata of those that clients have not moved since.
    fn parents(&self, path: &str) -> anyhow::Result<Vec<(String, ObjectMetadata)>> {
        self.owner.ensure_directory(&self.top, split_last(path).0)?;
        let mut parents = Vec::new();
        for parent in path.match_indices('/').map(|(end, _)| &path[..end]) {
            match open_directory(self.root, parent) {
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => break,
                live => parents.push((parent.to_owned(), ObjectMetadata::read(live?.as_fd())?)),
            }
        }
        Ok(parents)
    }

    /// Puts the entries of the volume's directory `holder` into the image's `directory`.
    fn take_entries(&mut self, holder: &str, directory: &str) -> CommandResult {
        let from = open_directory(self.root, holder).map_err(|errno| in_path(holder, errno))?;
        let into = Rc::new(
            self.owner
                .ensure_directory(&self.top, directory)
                .map_err(|errno| in_path(directory, errno))?,
        );
        for name in entry_names(from.as_fd())? {
            let path = join(directory, &name);
            if self.is_subvolume {
                self.copier.copy((from.as_fd(), &name), &into, &path)?;
            } else {
                let name = &*encode_name(&name);
                rustix::fs::renameat(&from, name, &into, name)
                    .map_err(|errno| in_path(&path, errno))?;
            }
        }
        Ok(())
    }
}

/// Takes the image out of the projects of XFS, and returns its size. A file that has a name in a share, too, stays.
fn leave_quotas(job: &Job) -> anyhow::Result<u64> {
    let mut names_seen = BTreeMap::new();
    let mut bytes = 0;
    let mut progress = ProgressPoller::without_limit();
    for_each_object((job.directory.as_fd(), IMAGE_DIRECTORY), "", |object, entry| {
        progress.report("measuring the replaced files");
        if entry.kind().is_file() && entry.stat.st_nlink > 1 {
            let seen = names_seen.entry(entry.stat.st_ino).or_insert(0);
            *seen += 1;
            if *seen < entry.stat.st_nlink {
                return Ok(());
            }
        }
        bytes += entry.stat.st_blocks.unsigned_abs() * 512;
        Ok(projects::leave_project(object)?)
    })?;
    Ok(bytes)
}
