//! Copies the files of a restore to where the node can move them in from, and plans those moves.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;

use anyhow::{Context, bail};
use holdfast_proto::types::FoldedName;
use holdfast_vfs::local::restore::{
    NEW_FILES, OLD_FILES, ObjectMetadata, Refill, RestorePlan, Swap, entry_names, open_directory,
    stat_entry,
};
use holdfast_vfs::local::{projects, subvolumes};
use holdfast_vfs::name_rules::INTERNAL_DIRECTORIES;
use rustix::fs::FileType;

use super::fixed_directories::FixedDirectories;
use super::job::Job;
use super::lookup::{FoundPath, HiddenNames};
use crate::tree::content::Owner;
use crate::tree::copy::TreeCopier;
use crate::tree::walk::{in_path, join, shown, split_last};

pub struct Staging<'s> {
    /// The root of the volume.
    pub root: BorrowedFd<'s>,
    /// The root of the snapshot, or of another image of the volume.
    pub image: BorrowedFd<'s>,
    pub hidden: &'s HiddenNames,
    pub job: &'s mut Job,
    pub copier: TreeCopier,
}

impl Staging<'_> {
    /// Stages the entry `source` of the image for `destination`, with the directories above it that are missing.
    pub fn stage_entry(
        &mut self,
        source: &str,
        destination: &FoundPath,
    ) -> anyhow::Result<RestorePlan> {
        let top = destination.first_missing.as_ref().unwrap_or(&destination.path);
        let (directory, name) = split_last(top);
        let (new, staging) = self.create_part(directory, 0)?;
        let mut into = Rc::clone(&new);
        let mut parents = Vec::new();
        let ends = destination.path.match_indices('/').map(|(end, _)| end).enumerate();
        for (depth, end) in ends.filter(|(_, end)| *end >= top.len()) {
            let path = &destination.path[..end];
            let original = source.split('/').take(depth + 1).collect::<Vec<_>>().join("/");
            let mut create = || {
                let original = open_directory(self.image, &original)?;
                let copy = self.copier.create_directory(original.as_fd(), into.as_fd(), path)?;
                std::io::Result::Ok((Rc::new(copy), self.copier.copy_metadata(original.as_fd())?))
            };
            let (copy, metadata) = create().map_err(|error| in_path(path, error))?;
            into = Rc::clone(&copy);
            parents.push((copy, metadata));
        }
        if source.is_empty() {
            self.copy_image_root(&into, &destination.path)?;
        } else {
            let (source_directory, source_name) = split_last(source);
            let source_directory = open_directory(self.image, source_directory)?;
            self.copier.copy((source_directory.as_fd(), source_name), &into, &destination.path)?;
        }
        for (parent, metadata) in parents {
            metadata.write(parent.as_fd()).map_err(|errno| in_path(top, errno))?;
        }
        let staged = stat_entry(&new, name)?
            .with_context(|| format!("{} cannot be restored", shown(source)))?;
        let modified = (staged.st_mtime, staged.st_mtime_nsec as i64);
        let may_replace = destination.first_missing.is_none();
        Ok(RestorePlan {
            path: top.clone(),
            swap: Swap::Entry { staging, inode: staged.st_ino, modified, may_replace },
            unchanged: Vec::new(),
        })
    }

    /// Copies a whole volume without the server's directories.
    fn copy_image_root(&mut self, into: &OwnedFd, path: &str) -> anyhow::Result<()> {
        let copy = Rc::new(self.copier.create_directory(self.image, into.as_fd(), path)?);
        for name in entry_names(self.image)? {
            if !self.hidden.contains(self.image, "", &name) {
                self.copier.copy((self.image, &name), &copy, &join(path, &name))?;
            }
        }
        Ok(self.copier.copy_metadata(self.image)?.write(copy.as_fd())?)
    }

    /// Stages the content of the directory `source` of the image for the fixed directory `top`.
    pub fn stage_contents(
        &mut self,
        source: &str,
        top: &str,
        fixed: &FixedDirectories,
    ) -> anyhow::Result<RestorePlan> {
        let mut refills = Vec::new();
        let mut pending = VecDeque::from([(top.to_owned(), Some(source.to_owned()))]);
        while let Some((directory, source)) = pending.pop_front() {
            if fixed.is_untouched(&directory) {
                eprintln!(
                    "warning: {} stays as it is: it is a mount point, or read-only",
                    shown(&directory)
                );
                continue;
            }
            let part = self.stage_refill(directory, source.as_deref(), fixed, refills.len())?;
            refills.push(part.refill);
            pending.extend(part.fixed_below);
        }
        Ok(RestorePlan {
            path: top.to_owned(),
            swap: Swap::Contents(refills),
            unchanged: Vec::new(),
        })
    }

    /// Without a `source`, the directory is newer than the image, and becomes empty.
    fn stage_refill(
        &mut self,
        directory: String,
        source: Option<&str>,
        fixed: &FixedDirectories,
        part: usize,
    ) -> anyhow::Result<StagedRefill> {
        let live =
            open_directory(self.root, &directory).map_err(|errno| in_path(&directory, errno))?;
        let (new, staging) = self.create_part(&directory, part)?;
        let mut fixed_names = BTreeSet::new();
        // The fixed directories in this one, each with its source.
        let mut fixed_below = BTreeMap::new();
        for name in entry_names(live.as_fd())? {
            let path = join(&directory, &name);
            if self.hidden.contains(live.as_fd(), &directory, &name) {
                fixed_names.insert(name);
            } else if fixed.contains(&path) {
                fixed_below.insert(path, None);
                fixed_names.insert(name);
            }
        }
        // The node creates some of its directories on demand.
        let hidden = self.hidden.snapshots.iter().map(String::as_str).chain(INTERNAL_DIRECTORIES);
        fixed_names.extend(
            hidden
                .filter(|name| self.hidden.contains(live.as_fd(), &directory, name))
                .map(str::to_owned),
        );
        let Some(source) = source else {
            let metadata =
                ObjectMetadata::read(live.as_fd()).map_err(|errno| in_path(&directory, errno))?;
            return Ok(StagedRefill {
                refill: Refill { directory, staging, fixed_names, metadata },
                fixed_below,
            });
        };
        let original =
            open_directory(self.image, source).map_err(|errno| in_path(source, errno))?;
        let names = BTreeSet::from_iter(entry_names(original.as_fd())?);
        // A fixed directory may have had another case.
        let respelt: BTreeMap<FoldedName, &String> = fixed_names
            .iter()
            .filter(|name| !names.contains(*name))
            .map(|name| (FoldedName::new(name), name))
            .collect();
        for name in &names {
            if self.hidden.contains(live.as_fd(), &directory, name)
                || self.hidden.contains(original.as_fd(), source, name)
            {
                continue;
            }
            let path =
                join(&directory, respelt.get(&FoldedName::new(name)).map_or(name, |name| name));
            let Some(fixed_source) = fixed_below.get_mut(&path) else {
                self.copier.copy((original.as_fd(), name), &new, &path)?;
                continue;
            };
            let stat = stat_entry(&original, name)?.context("the source has changed")?;
            if !FileType::from_raw_mode(stat.st_mode).is_dir() && !fixed.is_untouched(&path) {
                bail!(
                    "{} was a file, but is or contains a share, a subvolume or a mount point now. Rename it",
                    shown(&path)
                );
            }
            *fixed_source = Some(join(source, name));
            if open_directory(&original, name).is_ok_and(subvolumes::is_placeholder) {
                eprintln!(
                    "warning: {} stays as it is: the snapshot lacks that subvolume",
                    shown(&path)
                );
                fixed_below.remove(&path);
            }
        }
        let metadata =
            self.copier.copy_metadata(original.as_fd()).map_err(|error| in_path(source, error))?;
        Ok(StagedRefill {
            refill: Refill { directory, staging, fixed_names, metadata },
            fixed_below,
        })
    }

    /// Creates the directories from which entries can be moved into `directory`, and out of it. Returns that of the new files,
    /// and the path of the one above both.
    fn create_part(
        &mut self,
        directory: &str,
        part: usize,
    ) -> anyhow::Result<(Rc<OwnedFd>, String)> {
        let mut live = open_directory(self.root, "")?;
        let mut path = String::new();
        let mut subvolume = String::new();
        for name in directory.split('/').filter(|name| !name.is_empty()) {
            path = join(&path, name);
            live = open_directory(&live, name).map_err(|errno| in_path(&path, errno))?;
            if subvolumes::is_subvolume_root(live.as_fd()) {
                subvolume.clone_from(&path);
            }
        }
        let (staging, path) = self.job.create_staging(self.root, &subvolume, part)?;
        let create = |name| {
            let created = Owner::of(&staging)?.ensure_directory(&staging, name)?;
            projects::match_project(created.as_fd(), live.as_fd()).map(|()| created)
        };
        let new = create(OLD_FILES)
            .and_then(|_| create(NEW_FILES))
            .map_err(|errno| in_path(&path, errno))?;
        Ok((Rc::new(new), path))
    }
}

struct StagedRefill {
    refill: Refill,
    /// The paths of the fixed directories in it, each with the path of its source.
    fixed_below: BTreeMap<String, Option<String>>,
}
