//! How much space a share or a snapshot takes: at once where the file system counts it, and otherwise by a walk.
//!
//! These functions are for commands. They block, and follow no symbolic link.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

use super::holes::unshared_bytes;
use super::quota::btrfs::QuotaGroup;
use super::quota::counted_bytes;
use super::restore::entry_names;
use super::subvolumes::Survey;
use super::subvolumes::calls::{is_subvolume_root, open_directory};
use super::tree_walk::for_each_object;
use super::volume::{XFS_MAGIC, has_file_system_type};
use crate::name_rules::is_internal_directory;

/// Unit of `st_blocks` in bytes.
const STAT_BLOCK: u64 = 512;

/// The bytes in a directory of the volume at `root`, if a quota knows them. With a limit, those that count for it. `snapshots` is
/// the entry of the directory that contains the volume's snapshots.
pub fn used_by_quota(
    root: &Path,
    directory: &Path,
    snapshots: Option<&str>,
) -> io::Result<Option<u64>> {
    let directory = open(directory)?;
    if !is_subvolume_root(directory.as_fd()) {
        return Ok(counted_bytes(&directory, &open(root)?));
    }
    let group = QuotaGroup::of(&directory)?;
    if group.quota().is_some_and(|quota| quota.limit.is_some()) {
        return Ok(group.referenced());
    }
    Ok(sum_of_subvolumes(&directory, snapshots, QuotaGroup::referenced)?)
}

/// Like [`used_by_quota`] for a share of home directories, whose limit also covers the homes with quotas of their own.
pub fn used_with_homes(
    root: &Path,
    directory: &Path,
    snapshots: Option<&str>,
) -> io::Result<Option<u64>> {
    let share = open(directory)?;
    if is_subvolume_root(share.as_fd()) {
        return Ok(sum_of_subvolumes(&share, snapshots, QuotaGroup::referenced)?);
    }
    let root = open(root)?;
    let Some(mut sum) = counted_bytes(&share, &root) else { return Ok(None) };
    if has_file_system_type(share.as_fd(), &[XFS_MAGIC]) {
        for name in entry_names(share.as_fd())? {
            match open_directory(&share, &name) {
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
                home => sum += counted_bytes(&home?, &root).unwrap_or(0),
            }
        }
    }
    Ok(Some(sum))
}

/// The bytes that the deletion of a btrfs snapshot frees, if quotas know them.
pub fn exclusive_by_quota(snapshot: &Path) -> io::Result<Option<u64>> {
    Ok(sum_of_subvolumes(&open(snapshot)?, None, QuotaGroup::exclusive)?)
}

/// The allocated bytes of the files in a directory, without the server's own directories. Adds each object to `visited`.
pub fn used_by_walk(
    directory: &Path,
    snapshots: Option<&str>,
    visited: &AtomicU64,
) -> io::Result<u64> {
    let is_excluded = |name: &OsStr| {
        name.to_str().is_some_and(|name| is_internal_directory(name) || Some(name) == snapshots)
    };
    sum_of_files(directory, &is_excluded, visited, |_, stat| Ok(stat.st_blocks as u64 * STAT_BLOCK))
}

/// The bytes of the files in a btrfs snapshot that nothing else shares. Adds each object to `visited`.
pub fn exclusive_by_walk(snapshot: &Path, visited: &AtomicU64) -> io::Result<u64> {
    sum_of_files(snapshot, &|_| false, visited, |file, _| unshared_bytes(file))
}

fn sum_of_subvolumes(
    top: &OwnedFd,
    snapshots: Option<&str>,
    figure: fn(&QuotaGroup) -> Option<u64>,
) -> Result<Option<u64>, Errno> {
    let survey = Survey::of(top, snapshots)?;
    let mut sum = figure(&QuotaGroup::of(top)?).filter(|_| survey.omitted.is_empty());
    for path in &survey.paths {
        let nested = figure(&QuotaGroup::of(&open_directory(top, path)?)?);
        sum = sum.zip(nested).map(|(sum, nested)| sum + nested);
    }
    Ok(sum)
}

/// A file with several names counts once.
fn sum_of_files(
    tree: &Path,
    is_excluded: &dyn Fn(&OsStr) -> bool,
    visited: &AtomicU64,
    size_of: impl Fn(BorrowedFd<'_>, &Stat) -> Result<u64, Errno>,
) -> io::Result<u64> {
    let mut linked_files = BTreeSet::new();
    let mut sum = 0;
    for_each_object(tree, is_excluded, &mut |object, is_directory| {
        visited.fetch_add(1, Ordering::Relaxed);
        let stat = rustix::fs::fstat(object)?;
        if !is_directory && (stat.st_nlink == 1 || linked_files.insert((stat.st_dev, stat.st_ino)))
        {
            sum += size_of(object, &stat)?;
        }
        Ok(())
    })?;
    Ok(sum)
}

fn open(directory: &Path) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::openat2(CWD, directory, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS)
}
