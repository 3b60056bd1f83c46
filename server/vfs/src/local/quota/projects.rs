//! The project quotas of XFS. Numbers and layouts are those of `linux/fs.h`.
//!
//! Every file of a tree carries the id of its project. Only root can set a project's limit, but everybody can read it: `statfs`
//! reports it as the size of the tree's file system.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{IFlags, Mode, OFlags};
use rustix::io::Errno;
use rustix::ioctl::{Opcode, Updater, opcode};

use super::storage_error;
use crate::local::tree_walk::visit_directory;
use crate::local::volume::{XFS_MAGIC, has_file_system_type};
use crate::{DirectoryQuota, QuotaError};

/// `struct fsxattr`.
#[derive(Default)]
#[repr(C)]
struct ProjectAttributes {
    flags: u32,
    extent_fields: [u32; 2],
    project: u32,
    others: [u32; 3],
}

const GET_ATTRIBUTES: Opcode = opcode::read::<ProjectAttributes>(b'X', 31);
const SET_ATTRIBUTES: Opcode = opcode::write::<ProjectAttributes>(b'X', 32);
/// `FS_XFLAG_PROJINHERIT`: new entries of the directory get its project, and no entry of another project can be moved there.
const INHERITS_PROJECT: u32 = 0x200;

#[expect(unsafe_code, reason = "rustix has no wrappers for these calls")]
fn ioctl<const OPCODE: Opcode>(
    object: BorrowedFd<'_>,
    mut attributes: ProjectAttributes,
) -> Result<ProjectAttributes, Errno> {
    // SAFETY: both opcodes take a `struct fsxattr` on every file system.
    unsafe { rustix::ioctl::ioctl(object, Updater::<OPCODE, _>::new(&mut attributes))? };
    Ok(attributes)
}

/// The project that new entries of a directory get, if any.
pub(in crate::local) fn inherited_project(directory: BorrowedFd<'_>) -> Result<Option<u32>, Errno> {
    let attributes = ioctl::<GET_ATTRIBUTES>(directory, ProjectAttributes::default())?;
    Ok((attributes.flags & INHERITS_PROJECT != 0).then_some(attributes.project))
}

/// Needs only the rights of the object's owner.
pub(in crate::local) fn set_project(
    object: BorrowedFd<'_>,
    project: u32,
    is_directory: bool,
) -> Result<(), Errno> {
    let found = ioctl::<GET_ATTRIBUTES>(object, ProjectAttributes::default())?;
    let flags = found.flags | if is_directory { INHERITS_PROJECT } else { 0 };
    if (found.project, found.flags) == (project, flags) {
        return Ok(());
    }
    ioctl::<SET_ATTRIBUTES>(object, ProjectAttributes { flags, project, ..found }).map(drop)
}

/// Gives a new directory the project of `model`, if that has one, so that its entries can be moved there.
pub fn match_project(directory: BorrowedFd<'_>, model: BorrowedFd<'_>) -> Result<(), Errno> {
    match project_of(model)? {
        Some(project) => set_project(directory, project, true),
        None => Ok(()),
    }
}

/// Takes an object of XFS out of its project, so that it counts for no quota.
pub fn leave_project(object: BorrowedFd<'_>) -> Result<(), Errno> {
    if !has_file_system_type(object, &[XFS_MAGIC]) {
        return Ok(());
    }
    set_project(object, 0, false)
}

/// The project that a directory passes on to its entries, if any.
pub fn project_of(directory: BorrowedFd<'_>) -> Result<Option<u32>, Errno> {
    // Other file systems may not know the call for the project.
    match rustix::fs::ioctl_getflags(directory) {
        Ok(flags) if flags.contains(IFlags::PROJECT_INHERIT) => inherited_project(directory),
        _ => Ok(None),
    }
}

/// The project of which a directory is the top. None if it has none, or that of its parent.
pub fn own_project(directory: &OwnedFd) -> Result<Option<u32>, Errno> {
    let Some(project) = project_of(directory.as_fd())? else { return Ok(None) };
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let parents_project = match rustix::fs::openat(directory, "..", flags, Mode::empty()) {
        Err(Errno::ACCESS) => None,
        parent => project_of(parent?.as_fd())?,
    };
    Ok((parents_project != Some(project)).then_some(project))
}

/// Gives a project to a directory and everything below it, except symbolic links and special files, which cannot be opened.
/// Objects keep a project for which `is_kept` is true. Blocks, and calls `on_object` before each object.
pub fn assign(
    tree: &OwnedFd,
    project: u32,
    is_kept: fn(u32) -> bool,
    mut on_object: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    visit_directory(tree.as_fd(), &|_| false, &mut |object, is_directory| {
        on_object()?;
        if is_kept(ioctl::<GET_ATTRIBUTES>(object, ProjectAttributes::default())?.project) {
            return Ok(());
        }
        Ok(set_project(object, project, is_directory)?)
    })
}

/// None unless the directory is the top of a project whose limit is enforced, and below the size of the file system at `root`.
pub(super) fn quota(
    directory: &OwnedFd,
    root: BorrowedFd<'_>,
) -> Result<Option<DirectoryQuota>, QuotaError> {
    if own_project(directory).map_err(storage_error)?.is_none() {
        return Ok(None);
    }
    let own = rustix::fs::fstatvfs(directory).map_err(storage_error)?;
    let whole = rustix::fs::fstatvfs(root).map_err(storage_error)?;
    Ok((own.f_blocks < whole.f_blocks).then(|| DirectoryQuota {
        limit: Some(own.f_blocks * own.f_frsize),
        used: own.f_blocks.saturating_sub(own.f_bfree) * own.f_frsize,
        is_counted: true,
        covers_nested: false,
    }))
}
