//! Simulates the power failure: restores what was not synced to its stable state. No operation may be under
//! way.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use anyhow::anyhow;
use rustix::fs::{self, AtFlags, CWD, FileType, RenameFlags};
use rustix::io::Errno;

use super::names::{DirectoryEntry, InodeNumber};
use super::{LostChanges, NamespaceState, UnsyncedChanges};
use crate::layer::passthrough::{proc_fd_path, stat};
use crate::random::SeededRandom;

impl UnsyncedChanges {
    /// Simulates a power failure. `survival_percent` percent of the unsynced changes survive.
    pub fn lose(
        &self,
        random: &mut SeededRandom,
        survival_percent: u64,
    ) -> anyhow::Result<LostChanges> {
        let mut lost = LostChanges::default();
        for (inode, contents) in std::mem::take(&mut *self.contents.lock()) {
            let lost_of_inode =
                contents.lock().lose(random, |random| random.percent(survival_percent));
            lost.add(lost_of_inode.map_err(|errno| anyhow!("inode {inode}: {errno}"))?);
        }
        let tree = &mut *self.tree.lock();
        let names = std::mem::take(&mut tree.names);
        let mut survivors = 0;
        let lost_names = names.lost(|| {
            let survives = random.percent(survival_percent);
            survivors += u64::from(survives);
            survives
        });
        lost.survived += survivors;
        lost.names += lost_names.len() as u64;
        self.restore_names(tree, &lost_names).map_err(|(entry, errno)| {
            let name = String::from_utf8_lossy(&entry.name).into_owned();
            anyhow!("\"{name}\" in directory {}: {errno}", entry.directory)
        })?;
        tree.retained_fds.clear();
        tree.limbo.clear();
        let limbo = current_path(&self.limbo).map_err(|errno| anyhow!("limbo: {errno}"))?;
        for entry in std::fs::read_dir(&limbo)? {
            let path = entry?.path();
            let is_directory = path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
            let removed = match is_directory {
                true => std::fs::remove_dir_all(&path),
                false => std::fs::remove_file(&path),
            };
            removed.map_err(|error| anyhow!("{}: {error}", path.display()))?;
        }
        Ok(lost)
    }

    fn restore_names(
        &self,
        tree: &NamespaceState,
        lost_names: &BTreeMap<DirectoryEntry, Option<InodeNumber>>,
    ) -> Result<(), (DirectoryEntry, Errno)> {
        // All changed names are removed first, so that none is in the way of another.
        for (number, entry) in lost_names.keys().enumerate() {
            let at = |errno| (entry.clone(), errno);
            let directory = retained_fd(tree, entry.directory).map_err(at)?;
            let name = entry.name.as_slice();
            let temporary_name = format!("cut-{number}");
            let flags = RenameFlags::NOREPLACE;
            match fs::renameat_with(directory, name, &self.limbo, temporary_name, flags) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(errno) => return Err(at(errno)),
            }
        }
        for (entry, before) in lost_names {
            let at = |errno| (entry.clone(), errno);
            let Some(inode) = before else { continue };
            let directory = retained_fd(tree, entry.directory).map_err(at)?;
            let object = retained_fd(tree, *inode).map_err(at)?;
            restore_name(object, directory, &entry.name).map_err(at)?;
        }
        Ok(())
    }
}

fn retained_fd(tree: &NamespaceState, inode: InodeNumber) -> Result<&OwnedFd, Errno> {
    tree.retained_fds.get(&inode).ok_or(Errno::STALE)
}

fn restore_name(object: &OwnedFd, directory: &OwnedFd, name: &[u8]) -> Result<(), Errno> {
    match FileType::from_raw_mode(stat(object)?.stx_mode.into()) {
        FileType::Directory => {
            let flags = RenameFlags::NOREPLACE;
            fs::renameat_with(CWD, current_path(object)?, directory, name, flags)
        }
        _ => fs::linkat(CWD, proc_fd_path(object), directory, name, AtFlags::SYMLINK_FOLLOW),
    }
}

/// Current path of the object that a descriptor refers to.
fn current_path(fd: impl AsFd) -> Result<PathBuf, Errno> {
    let path = fs::readlinkat(CWD, proc_fd_path(fd), Vec::new())?;
    Ok(OsString::from_vec(path.into_bytes()).into())
}
