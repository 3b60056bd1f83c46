//! The directory with the copies at the other site.
//!
//! Names follow that site's clock and the order follows the ids of its subvolumes, so a sender decides neither.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::bail;
use holdfast_system::evictable_lock::EvictableLock;
use holdfast_system::files::{entry_names, with_path};
use holdfast_terminal::CommandResult;
use holdfast_vfs::local::subvolumes;

use super::stream::UNFINISHED;
use crate::backup::copies::{CopySummary, is_copy_name};
use crate::backup::manifest::{Manifest, PartName};

/// The entries of a copy's directory.
pub const FILES: &str = "files";
pub const MANIFEST_FILE: &str = "manifest.json";
pub const SETTINGS_FILE: &str = "settings.toml.age";
/// The received subvolumes, each at `NAME/NAME`, because a read-only one cannot be moved. They are the parents of the next streams.
pub const PARTS: &str = "parts";
const LOCK_FILE: &str = "lock";

pub struct Archive<'d> {
    pub directory: &'d Path,
}

impl Archive<'_> {
    pub fn open(directory: &Path) -> anyhow::Result<Archive<'_>> {
        // Without its mount, the directory would be made on the root file system.
        if !directory.join(PARTS).is_dir() {
            bail!(
                "{} is missing. Mount its disk, or run `holdfast backup accept` again",
                directory.display()
            );
        }
        Ok(Archive { directory })
    }

    /// Ends the holder, because a sender that has lost power leaves its receiver waiting.
    pub fn lock(&self) -> io::Result<EvictableLock> {
        let lock = EvictableLock::take_over(&self.directory.join(LOCK_FILE))?;
        self.remove_unfinished()?;
        Ok(lock)
    }

    pub fn remove_unfinished(&self) -> io::Result<()> {
        subvolumes::delete(&self.parts().join(UNFINISHED))?;
        subvolumes::delete(&self.directory.join(UNFINISHED))
    }

    pub fn parts(&self) -> PathBuf {
        self.directory.join(PARTS)
    }

    /// In the order of their arrival.
    pub fn copies(&self) -> io::Result<Vec<CopySummary>> {
        let names = entry_names(self.directory, &|name| !name.to_str().is_some_and(is_copy_name))?;
        let mut copies = Vec::new();
        for name in names {
            let path = self.directory.join(&name);
            let arrival = subvolumes::id(&path).map_err(|error| with_path(&path, &error))?;
            copies.push((arrival, summarize(&path, &name.to_string_lossy())));
        }
        copies.sort_by_key(|(arrival, _)| *arrival);
        Ok(copies.into_iter().map(|(_, copy)| copy).collect())
    }

    pub fn delete_copy(&self, copy: &CopySummary) -> io::Result<()> {
        delete(self.directory, &copy.name)
    }

    pub fn delete_parts(&self, is_obsolete: impl Fn(&PartName) -> bool) -> io::Result<()> {
        let mut obsolete = PartName::all_in(&self.parts())?.into_iter().filter(is_obsolete);
        obsolete.try_for_each(|name| delete(&self.parts(), name.as_str()))
    }

    /// The parts hold the data of the newest copy, so they go with the last one.
    pub fn delete_by_hand(&self, copies: &[CopySummary]) -> CommandResult {
        let _lock = self.lock()?;
        copies.iter().try_for_each(|copy| self.delete_copy(copy))?;
        if self.copies()?.is_empty() {
            self.delete_parts(|_| true)?;
        }
        Ok(rustix::fs::syncfs(File::open(self.directory)?)?)
    }
}

/// One copy with a damaged manifest must not hide the others.
fn summarize(path: &Path, name: &str) -> CopySummary {
    let summary = CopySummary { name: name.to_owned(), id: name.to_owned(), ..Default::default() };
    match fs::read(path.join(MANIFEST_FILE)).ok().and_then(|json| Manifest::parse(&json).ok()) {
        Some(Manifest { size_bytes, added_bytes, gap_count: missing, .. }) => {
            CopySummary { size_bytes, added_bytes, missing, ..summary }
        }
        None => CopySummary { is_damaged: true, ..summary },
    }
}

/// What has lost some of its subvolumes must not pass for complete.
fn delete(directory: &Path, name: &str) -> io::Result<()> {
    let unfinished = directory.join(UNFINISHED);
    fs::rename(directory.join(name), &unfinished)?;
    subvolumes::delete(&unfinished)
}
