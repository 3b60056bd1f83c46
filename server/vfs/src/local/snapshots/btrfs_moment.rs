//! Copies several subvolumes of btrfs as they are at one moment, for a shadow copy set.
//!
//! btrfs takes one snapshot at a time. The copies are of the moment of the last one if no other source has changed since its own
//! copy. A source that has changed is copied again, and is then the last. One busy subvolume is therefore no obstacle.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::io::Errno;

use crate::local::restore::entry_names;
use crate::local::subvolumes::Survey;
use crate::local::subvolumes::calls::{self, id_of, last_change_of, open_directory, snapshot_in};
use crate::local::subvolumes::removal::delete_tree;
use crate::name_rules::STREAMS_DIRECTORY;
use crate::{SnapshotAccess, VolumePath};

/// The error after [`ROUNDS_MAX`] rounds.
pub(super) const KEEPS_CHANGING: Errno = Errno::AGAIN;
const ROUNDS_MAX: usize = 6;

/// Writable snapshots of one moment. Each is named by the id of its source, in a subvolume that the caller deletes.
pub(super) struct SimultaneousCopies {
    pub holder: OwnedFd,
    sources: BTreeSet<u64>,
}

impl SimultaneousCopies {
    /// Copies the subvolumes with files of `directories` into the new subvolume `name` of `parent`. None if that is only one.
    /// `snapshots` is the entry of `root` that contains the volume's snapshots.
    pub fn take(
        (root, snapshots): (&OwnedFd, Option<&str>),
        directories: &[VolumePath],
        (parent, name): (&OwnedFd, &str),
    ) -> Result<Option<SimultaneousCopies>, Errno> {
        if directories.is_empty() {
            return Ok(None);
        }
        let mut paths = subvolumes_of(directories, &Survey::of(root, snapshots)?.paths);
        if has_large_streams(root)? {
            paths.insert(String::new());
        }
        if paths.len() < 2 {
            return Ok(None);
        }
        let sources =
            paths.iter().map(|path| open_directory(root, path)).collect::<Result<Vec<_>, _>>()?;
        calls::create_in(parent, name)?;
        let holder = open_directory(parent, name)?;
        copy_until_simultaneous(&sources, &holder)?;
        Ok(Some(SimultaneousCopies {
            holder,
            sources: sources.iter().map(id_of).collect::<Result<_, _>>()?,
        }))
    }

    /// The name of the copy of `source` in the holder, if there is one.
    pub fn name_of(&self, source: &OwnedFd) -> Result<Option<String>, Errno> {
        let id = id_of(source)?;
        Ok(self.sources.contains(&id).then(|| id.to_string()))
    }
}

fn copy_until_simultaneous(sources: &[OwnedFd], holder: &OwnedFd) -> Result<(), Errno> {
    let name_of = |index: usize| id_of(&sources[index]).map(|id| id.to_string());
    let mut outdated = Vec::from_iter(0..sources.len());
    for _ in 0..ROUNDS_MAX {
        for &index in &outdated {
            let name = name_of(index)?;
            delete_tree(holder, &name)?;
            snapshot_in(&sources[index], holder, &name, SnapshotAccess::Writable)?;
        }
        let last = outdated.pop();
        // btrfs counts a write as a change only when it leaves the page cache.
        rustix::fs::syncfs(holder)?;
        outdated.clear();
        for index in (0..sources.len()).filter(|index| Some(*index) != last) {
            let copy = open_directory(holder, &name_of(index)?)?;
            if last_change_of(&copy)? != last_change_of(&sources[index])? {
                outdated.push(index);
            }
        }
        if outdated.is_empty() {
            return Ok(());
        }
    }
    Err(KEEPS_CHANGING)
}

/// For each directory, the subvolume that contains it, and those beneath it. `subvolumes` lacks the root, and has parents first.
fn subvolumes_of(directories: &[VolumePath], subvolumes: &[String]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for directory in directories.iter().map(|directory| Path::new(directory.as_str())) {
        let enclosing = subvolumes.iter().rfind(|path| directory.starts_with(path));
        found.insert(enclosing.cloned().unwrap_or_default());
        found.extend(
            subvolumes.iter().filter(|path| Path::new(path).starts_with(directory)).cloned(),
        );
    }
    found
}

/// The large streams of all shares are in the subvolume of the volume's root.
fn has_large_streams(root: &OwnedFd) -> Result<bool, Errno> {
    match open_directory(root, STREAMS_DIRECTORY) {
        Err(Errno::NOENT) => Ok(false),
        streams => Ok(!entry_names(streams?.as_fd())?.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_needs_its_enclosing_subvolume_and_those_beneath_it() {
        let subvolumes = ["db", "homes", "homes/jane", "homes2", "old/limited"].map(str::to_owned);
        let needed =
            |path| Vec::from_iter(subvolumes_of(&[VolumePath::parse(path).unwrap()], &subvolumes));
        assert_eq!(needed("db/logs"), ["db"]);
        assert_eq!(needed("homes"), ["homes", "homes/jane"]);
        assert_eq!(needed("homes/jane/mail"), ["homes/jane"]);
        assert_eq!(needed("old"), ["", "old/limited"]);
    }
}
