//! Holds back space for metadata, so that snapshots can be taken and deleted on a full volume.
//!
//! The reserve consists of empty files with extended attributes, which btrfs stores as metadata, and which it can unlink without
//! free space. The files are in a subvolume of their own, because otherwise each snapshot would keep them.

use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{AtFlags, Mode, OFlags, XattrFlags};
use rustix::io::Errno;

use super::calls::{self, is_subvolume_root, open_directory};
use crate::local::hidden_directories::{chown_to_volume_owner, open_staging};
use crate::local::volume::{BTRFS_MAGIC, has_file_system_type, open_beneath};
use crate::name_rules::STAGING_DIRECTORY;

/// The subvolume in the volume's staging directory.
const NAME: &str = "reserve";
/// btrfs demands about 7 MiB of free metadata for a rename, the largest step of a snapshot.
const BYTES_MAX: u64 = 30 << 20;
/// A small volume holds back one part in this many.
const VOLUME_DIVISOR: u64 = 25;
/// Creations leave one file in this many to deletions.
const DELETION_DIVISOR: u64 = 5;
/// Fits into the smallest tree node of btrfs.
const ATTRIBUTE_BYTES: usize = 3_800;
const ATTRIBUTES_PER_FILE: u64 = 64;

#[derive(Clone, Copy)]
pub enum Purpose {
    Creation,
    Deletion,
}

pub struct Reserve {
    subvolume: OwnedFd,
}

impl Reserve {
    /// Creates or refills the reserve of the volume at `root`, as far as there is room.
    pub fn keep(root: &OwnedFd) -> Result<(), Errno> {
        let staging = open_staging(root.as_fd())?;
        let created = match open_directory(&staging, NAME) {
            Err(Errno::NOENT) => calls::create_in(&staging, NAME)
                .and_then(|()| chown_to_volume_owner(staging.as_fd(), NAME)),
            opened => opened.map(drop),
        };
        match created {
            Ok(()) | Err(Errno::EXIST) => Reserve::of(root).map_or(Ok(()), |kept| kept.fill()),
            Err(Errno::NOSPC | Errno::DQUOT) => Ok(()),
            Err(errno) => Err(errno),
        }
    }

    /// Runs `work`, and if the volume that contains `directory` is full, runs it again with space from the reserve.
    pub fn draw_for<T>(
        purpose: Purpose,
        directory: &OwnedFd,
        mut work: impl FnMut() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        match work() {
            Err(Errno::NOSPC) => {}
            result => return result,
        }
        let reserve = Reserve::above(directory).ok_or(Errno::NOSPC)?;
        let result = reserve.release(purpose).and_then(|()| work());
        if let Err(errno) = reserve.fill() {
            tracing::warn!(%errno, "cannot refill the volume's reserve for snapshots");
        }
        result
    }

    fn of(root: &OwnedFd) -> Option<Reserve> {
        let subvolume = open_directory(root, &format!("{STAGING_DIRECTORY}/{NAME}")).ok()?;
        is_subvolume_root(subvolume.as_fd()).then_some(Reserve { subvolume })
    }

    /// The reserve of the nearest volume that contains `directory`.
    fn above(directory: &OwnedFd) -> Option<Reserve> {
        let identity =
            |fd: &OwnedFd| rustix::fs::fstat(fd).ok().map(|stat| (stat.st_dev, stat.st_ino));
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mut directory = directory.try_clone().ok()?;
        loop {
            if let Some(reserve) = Reserve::of(&directory) {
                return Some(reserve);
            }
            let parent = rustix::fs::openat(&directory, "..", flags, Mode::empty()).ok()?;
            if identity(&parent)? == identity(&directory)?
                || !has_file_system_type(parent.as_fd(), &[BTRFS_MAGIC])
            {
                return None;
            }
            directory = parent;
        }
    }

    fn file_count(&self) -> Result<u64, Errno> {
        let space = rustix::fs::fstatvfs(&self.subvolume)?;
        let bytes = BYTES_MAX.min(space.f_blocks.saturating_mul(space.f_frsize) / VOLUME_DIVISOR);
        Ok(bytes / (ATTRIBUTES_PER_FILE * ATTRIBUTE_BYTES as u64))
    }

    fn release(&self, purpose: Purpose) -> Result<(), Errno> {
        let count = self.file_count()?;
        let first = match purpose {
            Purpose::Creation => count / DELETION_DIVISOR,
            Purpose::Deletion => 0,
        };
        (first..count).try_for_each(|number| self.remove_file(number))?;
        calls::commit(&self.subvolume)
    }

    /// Begins with the files that only deletions may use.
    fn fill(&self) -> Result<(), Errno> {
        for number in 0..self.file_count()? {
            match self.add_file(number) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(Errno::NOSPC) => return self.remove_file(number),
                Err(errno) => return Err(errno),
            }
        }
        Ok(())
    }

    fn add_file(&self, number: u64) -> Result<(), Errno> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let mode = Mode::RUSR | Mode::WUSR;
        let file = open_beneath(self.subvolume.as_fd(), &number.to_string(), flags, mode)?;
        (0..ATTRIBUTES_PER_FILE).try_for_each(|index| {
            let name = format!("user.{index}");
            rustix::fs::fsetxattr(&file, name, &[0; ATTRIBUTE_BYTES], XattrFlags::empty())
        })
    }

    fn remove_file(&self, number: u64) -> Result<(), Errno> {
        match rustix::fs::unlinkat(&self.subvolume, number.to_string(), AtFlags::empty()) {
            Err(Errno::NOENT) => Ok(()),
            result => result,
        }
    }
}
