//! Removes a tree of any depth, with its subvolumes and immutable files.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use anyhow::Context;
use holdfast_system::files::with_path;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::byte_names::{decode_name, encode_name};
use holdfast_vfs::local::restore::stat_entry;
use holdfast_vfs::local::subvolumes;
use rustix::fs::{AtFlags, FileType, IFlags};
use rustix::io::Errno;

use super::paths::path_by_descriptor;
use super::walk::{Entry, Visitor, in_path, walk};

/// Succeeds if there is no such entry.
pub fn remove_entry(parent: BorrowedFd<'_>, name: &str) -> CommandResult {
    if stat_entry(parent, name).map_err(|errno| in_path(name, errno))?.is_none() {
        return Ok(());
    }
    walk(&mut Remover(ProgressPoller::without_limit()), (parent, name), name, &())
}

/// Like [`remove_entry`], for an entry in a directory that no client can replace.
pub fn remove_path(path: &Path) -> CommandResult {
    let (parent, name) = path.parent().zip(path.file_name()).context("the path names no entry")?;
    let parent = File::open(parent).map_err(|error| with_path(parent, &error))?;
    remove_entry(parent.as_fd(), &decode_name(name.as_encoded_bytes()))
}

struct Remover(ProgressPoller);

impl Visitor for Remover {
    type Directory = ();

    fn visit(&mut self, entry: &Entry<'_>, (): &()) -> io::Result<Option<(OwnedFd, ())>> {
        self.0.report("removing files that are no longer needed");
        if !entry.kind().is_dir() {
            let unlink =
                || rustix::fs::unlinkat(entry.parent, &*encode_name(entry.name), AtFlags::empty());
            match unlink() {
                Err(Errno::PERM) if entry.kind() == FileType::RegularFile => {
                    make_mutable(&entry.open()?)?;
                    unlink()?;
                }
                removed => removed?,
            }
            return Ok(None);
        }
        let directory = entry.open()?;
        if subvolumes::is_subvolume_root(directory.as_fd()) {
            subvolumes::delete(&path_by_descriptor(entry.parent, entry.name))?;
            return Ok(None);
        }
        make_mutable(&directory)?;
        Ok(Some((directory, ())))
    }

    fn leave(&mut self, entry: &Entry<'_>, (): ()) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(entry.parent, &*encode_name(entry.name), AtFlags::REMOVEDIR)?)
    }
}

fn make_mutable(object: &OwnedFd) -> Result<(), Errno> {
    let protection = IFlags::IMMUTABLE | IFlags::APPEND;
    match rustix::fs::ioctl_getflags(object) {
        Ok(flags) if flags.intersects(protection) => {
            rustix::fs::ioctl_setflags(object, flags - protection)
        }
        // Most shared file systems have no such flags.
        _ => Ok(()),
    }
}
