//! The node's part of a restore: it moves the staged entries in, or leaves everything as it was.
//!
//! The log keeps all clients away until the end. Each phase is stable before its first move, and its moves before the next phase,
//! so that any node can continue after any crash.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{AtFlags, RenameFlags, Timespec, Timestamps, UTIME_OMIT};
use rustix::io::Errno;

use super::RestorePhase::{Abandoned, Done, Emptying, Filling, Staging};
use super::{
    Fingerprint, NEW_FILES, OLD_FILES, ObjectMetadata, Refill, RestoreDirectory, RestorePhase,
    RestorePlan, Swap, entry_names, open_directory, stat_entry,
};
use crate::byte_names::encode_name;
use crate::local::errno::errno_to_vfs_error;
use crate::local::names::move_without_replacing;
use crate::local::volume::VolumeState;
use crate::name_cache::MissPolicy;
use crate::{FileKind, RestoreId, StagedRestore, VfsError, VfsResult, VolumePath};

const OPERATION: &str = "cannot restore";
const SHOWN_PATH_CHARS_MAX: usize = 300;

/// The restore of which the log of this process last said that it cannot end.
static REPORTED_AS_STUCK: AtomicU64 = AtomicU64::new(u64::MAX);

impl VolumeState {
    pub(in crate::local) fn staged_restore(&self, id: RestoreId) -> VfsResult<StagedRestore> {
        let directory =
            RestoreDirectory::open(self.root(), id).map_err(at(&RestoreDirectory::path(id)))?;
        let plan = directory.plan().map_err(record_error)?;
        let path = VolumePath::parse(&plan.path)?;
        let Swap::Entry { staging, .. } = &plan.swap else {
            let dir = self.share_root(&path)?;
            let file = dir.key;
            return Ok(StagedRestore {
                dir,
                name: None,
                file,
                replace: Some(file),
                is_directory: true,
            });
        };
        let (parent, name) = path.split_last().ok_or(VfsError::InvalidPath)?;
        let dir = self.share_root(&parent)?;
        if self.is_hidden(dir.key, name) {
            return Err(VfsError::InvalidPath);
        }
        let site = Site::open(self.root(), parent.as_str(), staging)?;
        let present = self.key_and_kind(site.live.as_fd(), name)?;
        let names = self.name_reader.of(site.live.as_fd());
        if present.is_none()
            && self.name_cache.find(names, dir.key, name, MissPolicy::NameReserved)?.is_some()
        {
            return Err(at(&plan.path)(Errno::EXIST));
        }
        // Nothing is staged any more if the log has lost a restore that was under way.
        let (file, kind) =
            self.key_and_kind(site.new.as_fd(), name)?.or(present).ok_or(VfsError::NotFound)?;
        Ok(StagedRestore {
            dir,
            name: Some(name.to_owned()),
            file,
            replace: present.map(|(key, _)| key),
            is_directory: kind == Some(FileKind::Directory),
        })
    }

    pub(in crate::local) fn commit_restore(&self, id: RestoreId) -> VfsResult<()> {
        let opened = RestoreDirectory::open(self.root(), id)
            .and_then(|directory| Ok((directory.phase()?, directory)));
        let (phase, directory) = match opened {
            Ok((Done, _)) => return self.sync_all_names().map_err(|error| stuck(id, &error)),
            Ok((Abandoned, _)) | Err(Errno::NOENT) => return Err(abandoned()),
            Ok(opened) => opened,
            Err(errno) => return Err(stuck(id, &at(&RestoreDirectory::path(id))(errno))),
        };
        if phase == Staging {
            self.claim(&directory)?;
        }
        // From here on, the duty may end only with all of the old files in place, or all of the new ones.
        let ended = directory.plan().map_err(record_error).and_then(|plan| {
            let phase = if phase == Staging { Emptying } else { phase };
            Commit { volume: self, directory, plan, phase }.run()
        });
        self.name_cache.invalidate(None);
        ended.map_err(|error| stuck(id, &error))?
    }

    /// Records what is needed to undo the restore, and takes away root's right to abandon it.
    fn claim(&self, directory: &RestoreDirectory) -> VfsResult<()> {
        let plan = directory.plan().map_err(record_error)?;
        for expected in &plan.unchanged {
            let found = Fingerprint::take(self.root(), &expected.path, || {});
            if found.map_err(|(path, errno)| at(&path)(errno))? != *expected {
                return Err(changed_meanwhile());
            }
        }
        match plan.swap {
            Swap::Entry { .. } => {}
            Swap::Contents(refills) => {
                let read = |refill: &Refill| {
                    let site = Site::open(self.root(), &refill.directory, &refill.staging)?;
                    ObjectMetadata::read(site.live.as_fd()).map_err(at(&refill.directory))
                };
                let metadata = refills.iter().map(read).collect::<VfsResult<Vec<_>>>()?;
                directory.set_former_metadata(&metadata).map_err(record_error)?;
            }
        }
        match directory.change_phase(Staging, Emptying) {
            Err(Errno::NOENT) => Err(abandoned()),
            claimed => claimed.map_err(|errno| record_error(errno.into())),
        }
    }
}

struct Commit<'v> {
    volume: &'v VolumeState,
    directory: RestoreDirectory,
    plan: RestorePlan,
    phase: RestorePhase,
}

impl Commit<'_> {
    /// The inner error has been undone. After the outer one, the restore may be half done.
    fn run(mut self) -> VfsResult<VfsResult<()>> {
        self.volume.sync_all_names()?;
        let result = self.move_forward();
        match &result {
            Ok(()) => {}
            Err(error) if error.is_transient() => return Err(error.clone()),
            Err(_) => self.move_back()?,
        }
        self.enter(if result.is_ok() { Done } else { Abandoned })?;
        Ok(result)
    }

    fn enter(&mut self, phase: RestorePhase) -> VfsResult<()> {
        self.volume.sync_all_names()?;
        self.directory
            .change_phase(self.phase, phase)
            .map_err(|errno| record_error(errno.into()))?;
        self.phase = phase;
        self.volume.sync_all_names()
    }

    /// The directory and the name of the plan's path.
    fn entry(&self) -> (&str, &str) {
        self.plan.path.rsplit_once('/').unwrap_or(("", &self.plan.path))
    }

    fn for_each_refill(
        &self,
        mut step: impl FnMut(&Refill, Site) -> VfsResult<()>,
    ) -> VfsResult<()> {
        let Swap::Contents(refills) = &self.plan.swap else { return Ok(()) };
        refills.iter().try_for_each(|refill| {
            step(refill, Site::open(self.volume.root(), &refill.directory, &refill.staging)?)
        })
    }

    fn move_forward(&mut self) -> VfsResult<()> {
        if let Swap::Entry { staging, inode, modified, may_replace } = &self.plan.swap {
            let (parent, name) = self.entry();
            let site = Site::open(self.volume.root(), parent, staging)?;
            site.swap_entry(name, *inode, *may_replace).map_err(at(&self.plan.path))?;
            reset_write_time(&site.live, name, *modified);
            return Ok(());
        }
        if self.phase == Emptying {
            self.for_each_refill(|refill, site| {
                move_entries(
                    &refill.directory,
                    &site.live,
                    &site.old,
                    &refill.fixed_names,
                    move_to_free_name,
                )
            })?;
            self.enter(Filling)?;
        }
        self.for_each_refill(|refill, site| {
            move_entries(
                &refill.directory,
                &site.new,
                &site.live,
                &BTreeSet::new(),
                move_into_share,
            )?;
            refill.metadata.write(site.live.as_fd()).map_err(at(&refill.directory))
        })
    }

    fn move_back(&mut self) -> VfsResult<()> {
        if let Swap::Entry { staging, .. } = &self.plan.swap {
            let (parent, _) = self.entry();
            let old = open_directory(self.volume.root(), &format!("{staging}/{OLD_FILES}"))
                .map_err(at(staging))?;
            // The directory above may be missing, if that is why nothing was moved.
            if entry_names(old.as_fd()).map_err(at(staging))?.is_empty() {
                return Ok(());
            }
            let site = Site::open(self.volume.root(), parent, staging)?;
            return move_entries(parent, &site.old, &site.live, &BTreeSet::new(), move_into_share);
        }
        if self.phase == Filling {
            self.for_each_refill(|refill, site| {
                // An entry whose name is still staged is not one of the restore's.
                let mut staying = refill.fixed_names.clone();
                staying.extend(entry_names(site.new.as_fd()).map_err(at(&refill.staging))?);
                move_entries(&refill.directory, &site.live, &site.new, &staying, move_to_free_name)
            })?;
            self.enter(Emptying)?;
        }
        let mut former = self.directory.former_metadata().map_err(record_error)?.into_iter();
        self.for_each_refill(|refill, site| {
            move_entries(
                &refill.directory,
                &site.old,
                &site.live,
                &BTreeSet::new(),
                move_into_share,
            )?;
            let metadata = former.next().ok_or(VfsError::NotFound)?;
            metadata.write(site.live.as_fd()).map_err(at(&refill.directory))
        })
    }
}

/// A directory of clients, with the directories of its staged and its replaced entries.
struct Site {
    live: OwnedFd,
    new: OwnedFd,
    old: OwnedFd,
}

impl Site {
    fn open(root: BorrowedFd<'_>, directory: &str, staging: &str) -> VfsResult<Site> {
        let open = |path: &str| open_directory(root, path).map_err(at(path));
        Ok(Site {
            live: open(directory)?,
            new: open(&format!("{staging}/{NEW_FILES}"))?,
            old: open(&format!("{staging}/{OLD_FILES}"))?,
        })
    }

    fn swap_entry(&self, name: &str, inode: u64, may_replace: bool) -> Result<(), Errno> {
        let is_staged = stat_entry(&self.new, name)?.is_some_and(|staged| staged.st_ino == inode);
        let present = stat_entry(&self.live, name)?;
        if !is_staged {
            return present.filter(|present| present.st_ino == inode).map(drop).ok_or(Errno::NOENT);
        }
        if let Some(present) = present {
            if !may_replace {
                return Err(Errno::EXIST);
            }
            let stored = encode_name(name);
            match rustix::fs::renameat_with(
                &self.new,
                &*stored,
                &self.live,
                &*stored,
                RenameFlags::EXCHANGE,
            ) {
                // Shared file systems cannot exchange names.
                Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
                    move_to_free_name(&self.live, &self.old, name)?
                }
                Err(errno) => return Err(errno),
                Ok(()) => {
                    reset_write_time(
                        &self.new,
                        name,
                        (present.st_mtime, present.st_mtime_nsec as i64),
                    );
                    return Ok(());
                }
            }
        }
        move_to_free_name(&self.new, &self.live, name)
    }
}

/// XFS counts the exchange of a directory as a write to it. An error is only logged, because the entry has its new name.
fn reset_write_time(directory: &OwnedFd, name: &str, (tv_sec, tv_nsec): (i64, i64)) {
    let times = Timestamps {
        last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        last_modification: Timespec { tv_sec, tv_nsec },
    };
    let reset = stat_entry(directory, name).and_then(|stat| match stat {
        Some(stat) if (stat.st_mtime, stat.st_mtime_nsec as i64) != (tv_sec, tv_nsec) => {
            rustix::fs::utimensat(directory, &*encode_name(name), &times, AtFlags::SYMLINK_NOFOLLOW)
        }
        _ => Ok(()),
    });
    if let Err(errno) = reset {
        tracing::warn!(name, %errno, "a restored or replaced directory has the time of its restore");
    }
}

fn move_entries(
    directory: &str,
    from: &OwnedFd,
    to: &OwnedFd,
    staying: &BTreeSet<String>,
    move_entry: fn(&OwnedFd, &OwnedFd, &str) -> Result<(), Errno>,
) -> VfsResult<()> {
    let names = entry_names(from.as_fd()).map_err(at(directory))?;
    for name in names.iter().filter(|name| !staying.contains(*name)) {
        move_entry(from, to, name).map_err(|errno| at(&format!("{directory}/{name}"))(errno))?;
    }
    Ok(())
}

fn move_to_free_name(from: &OwnedFd, to: &OwnedFd, name: &str) -> Result<(), Errno> {
    // A file is moved like a directory, by a single call: a crash must not leave it with both names.
    move_without_replacing(from.as_fd(), name, to.as_fd(), name, FileKind::Directory)
}

/// Replaces an empty directory: a tree connect creates a missing home directory without the log.
fn move_into_share(from: &OwnedFd, to: &OwnedFd, name: &str) -> Result<(), Errno> {
    let name = encode_name(name);
    rustix::fs::renameat(from, &*name, to, &*name)
}

/// For `map_err`: names the path, and the remedy.
fn at(path: &str) -> impl Fn(Errno) -> VfsError {
    move |errno| {
        let remedy = match errno_to_vfs_error(OPERATION, errno) {
            error if error.is_transient() => return error,
            VfsError::AccessDenied => {
                ". The node's user must be able to move and change it, now and as it was: see `ls -ld` and `lsattr -d`"
            }
            VfsError::AlreadyExists | VfsError::NotFound => {
                ". A client has changed that name meanwhile: try again"
            }
            _ => "",
        };
        let path: String =
            path.trim_start_matches('/').chars().take(SHOWN_PATH_CHARS_MAX).collect();
        VfsError::Io {
            operation: OPERATION,
            reason: format!("{path:?} on the volume: {errno}{remedy}"),
        }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn record_error(error: io::Error) -> VfsError {
    match Errno::from_io_error(&error) {
        Some(errno) => at(crate::name_rules::RESTORES_DIRECTORY)(errno),
        None => {
            VfsError::Io { operation: OPERATION, reason: format!("its plan is damaged: {error}") }
        }
    }
}

fn changed_meanwhile() -> VfsError {
    let reason = "files were changed while they were being copied. Try again, or keep the clients out with `holdfast share deny`";
    VfsError::Io { operation: "cannot convert", reason: reason.to_owned() }
}

fn abandoned() -> VfsError {
    VfsError::Io { operation: OPERATION, reason: "the restore was abandoned".to_owned() }
}

/// Makes the caller repeat the step, during which clients stay out.
fn stuck(id: RestoreId, error: &VfsError) -> VfsError {
    if REPORTED_AS_STUCK.swap(id.0.into(), Ordering::Relaxed) != u64::from(id.0) {
        tracing::error!(restore = %id, %error, "cannot finish or undo a restore: clients wait while it is tried again");
    }
    VfsError::Unavailable
}
