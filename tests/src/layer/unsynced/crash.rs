//! Simulates the power failure: restores what was not synced to its stable state. No operation may be under
//! way.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use rustix::fs::{self, AtFlags, CWD, FileType, RenameFlags};
use rustix::io::Errno;

use super::names::{Entry, Inode};
use super::{Lost, Tree, Unsynced};
use crate::layer::passing::{own_path, stat};
use crate::random::Random;

impl Unsynced {
    /// Simulates a power failure. Of a hundred unsynced changes, `survive` survive.
    pub fn lose(&self, random: &mut Random, survive: u64) -> Result<Lost, String> {
        let mut lost = Lost::default();
        for (inode, contents) in std::mem::take(&mut *self.contents.lock()) {
            let of_one = contents.lock().lose(random, |random| random.percent(survive));
            lost.add(of_one.map_err(|errno| format!("inode {inode}: {errno}"))?);
        }
        let tree = &mut *self.tree.lock();
        let names = std::mem::take(&mut tree.names);
        let mut survivors = 0;
        let gone = names.lost(|| {
            let survives = random.percent(survive);
            survivors += u64::from(survives);
            survives
        });
        lost.survived += survivors;
        lost.names += gone.len() as u64;
        self.put_back(tree, &gone).map_err(|(entry, errno)| {
            let name = String::from_utf8_lossy(&entry.name).into_owned();
            format!("«{name}» in directory {}: {errno}", entry.directory)
        })?;
        tree.kept.clear();
        tree.limbo.clear();
        let limbo = place_of(&self.limbo).map_err(|errno| format!("limbo: {errno}"))?;
        for entry in std::fs::read_dir(&limbo).map_err(|error| error.to_string())? {
            let path = entry.map_err(|error| error.to_string())?.path();
            let is_directory = path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
            let removed = match is_directory {
                true => std::fs::remove_dir_all(&path),
                false => std::fs::remove_file(&path),
            };
            removed.map_err(|error| format!("{}: {error}", path.display()))?;
        }
        Ok(lost)
    }

    fn put_back(
        &self,
        tree: &Tree,
        gone: &BTreeMap<Entry, Option<Inode>>,
    ) -> Result<(), (Entry, Errno)> {
        // All changed names are removed first, so that none is in the way of another.
        for (number, entry) in gone.keys().enumerate() {
            let at = |errno| (entry.clone(), errno);
            let directory = kept(tree, entry.directory).map_err(at)?;
            let name = entry.name.as_slice();
            let waiting = format!("cut-{number}");
            let flags = RenameFlags::NOREPLACE;
            match fs::renameat_with(directory, name, &self.limbo, waiting, flags) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(errno) => return Err(at(errno)),
            }
        }
        for (entry, before) in gone {
            let at = |errno| (entry.clone(), errno);
            let Some(inode) = before else { continue };
            let directory = kept(tree, entry.directory).map_err(at)?;
            let object = kept(tree, *inode).map_err(at)?;
            give_name(object, directory, &entry.name).map_err(at)?;
        }
        Ok(())
    }
}

fn kept(tree: &Tree, inode: Inode) -> Result<&OwnedFd, Errno> {
    tree.kept.get(&inode).ok_or(Errno::STALE)
}

fn give_name(object: &OwnedFd, directory: &OwnedFd, name: &[u8]) -> Result<(), Errno> {
    match FileType::from_raw_mode(stat(object)?.stx_mode.into()) {
        FileType::Directory => {
            let flags = RenameFlags::NOREPLACE;
            fs::renameat_with(CWD, place_of(object)?, directory, name, flags)
        }
        _ => fs::linkat(CWD, own_path(object), directory, name, AtFlags::SYMLINK_FOLLOW),
    }
}

/// Present path of the object that a descriptor refers to.
fn place_of(fd: impl AsFd) -> Result<PathBuf, Errno> {
    let path = fs::readlinkat(CWD, own_path(fd), Vec::new())?;
    Ok(OsString::from_vec(path.into_bytes()).into())
}
