//! Finds a path that an administrator has typed, as a client would: in any case, and without following links.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use anyhow::bail;
use holdfast_admin::pb;
use holdfast_host::config::NodeConfig;
use holdfast_proto::types::{FoldedName, VolumeId};
use holdfast_vfs::VolumePath;
use holdfast_vfs::local::restore::{ObjectMetadata, entry_names, open_directory, stat_entry};
use holdfast_vfs::local::subvolumes::{is_on_btrfs, is_subvolume_root};
use holdfast_vfs::name_rules::{
    BTRFS_SNAPSHOT_DIRECTORY, CEPH_SNAPSHOT_DIRECTORY, is_internal_directory,
};
use holdfast_vfs::name_translation::to_storage_name;
use rustix::fs::{FileType, Stat};
use rustix::io::Errno;

use crate::tree::walk::{in_path, join, shown};
use crate::volume_job::ServedVolume;

/// The names that belong to the server.
pub struct HiddenNames {
    /// The entry of the volume's root that holds its snapshots.
    pub snapshots: Option<String>,
}

impl HiddenNames {
    pub fn of(config: &NodeConfig, volume: &ServedVolume) -> HiddenNames {
        let settings = config.snapshots.get(&VolumeId(volume.id));
        let default = is_on_btrfs(&volume.root).then_some(BTRFS_SNAPSHOT_DIRECTORY);
        let configured = settings.map(|settings| settings.pattern.hidden_directory());
        HiddenNames { snapshots: configured.or(default).map(str::to_owned) }
    }

    /// Opens the copy of the volume's root in a snapshot. The node can write any path into the log, so root accepts only one in the
    /// directory of snapshots.
    pub fn open_snapshot(
        &self,
        root: BorrowedFd<'_>,
        snapshot: &pb::Snapshot,
    ) -> anyhow::Result<OwnedFd> {
        let path = VolumePath::parse(&snapshot.path)?;
        let holds_snapshots =
            |top: &str| top == CEPH_SNAPSHOT_DIRECTORY || Some(top) == self.snapshots.as_deref();
        if !path.as_str().split_once('/').is_some_and(|(top, _)| holds_snapshots(top)) {
            bail!(
                "the snapshot is at {}, but this host's `snapshots` names another directory. Choose another snapshot",
                shown(&snapshot.path)
            );
        }
        open_directory(root, path.as_str()).map_err(|errno| in_path(path.as_str(), errno))
    }

    /// True if the entry `name` of `directory`, which is at `path` on the volume or in a copy of it, belongs to the server.
    pub fn contains(&self, directory: BorrowedFd<'_>, path: &str, name: &str) -> bool {
        let holds_snapshots =
            || self.snapshots.iter().any(|snapshots| snapshots.eq_ignore_ascii_case(name));
        path.is_empty() && holds_snapshots()
            || is_internal_directory(name) && (path.is_empty() || is_subvolume_root(directory))
    }
}

pub struct FoundPath {
    /// Spelt as on the storage, as far as it exists.
    pub path: String,
    /// The shortest beginning of the path that does not exist.
    pub first_missing: Option<String>,
    pub is_directory: bool,
}

/// # Errors
/// The path leads through something else than a directory, or into the server's own directories.
pub fn look_up(
    root: BorrowedFd<'_>,
    path: &str,
    hidden: &HiddenNames,
) -> anyhow::Result<FoundPath> {
    let mut found = FoundPath { path: String::new(), first_missing: None, is_directory: true };
    let mut directory = open_directory(root, "")?;
    let mut names = path.split('/').filter(|name| !name.is_empty()).peekable();
    while let Some(name) = names.next() {
        if matches!(name, "." | "..") {
            bail!("{} is no path on the volume: it must not contain \".\" or \"..\"", shown(path));
        }
        if found.first_missing.is_some() {
            found.path = join(&found.path, name);
            continue;
        }
        let entry =
            find_entry(directory.as_fd(), name).map_err(|errno| in_path(&found.path, errno))?;
        let name = entry.as_ref().map_or(name, |(stored_name, _)| stored_name);
        if hidden.contains(directory.as_fd(), &found.path, name) {
            bail!(
                "{} belongs to the server, and is never restored",
                shown(&join(&found.path, name))
            );
        }
        found.path = join(&found.path, name);
        found.is_directory =
            entry.as_ref().is_some_and(|(_, stat)| FileType::from_raw_mode(stat.st_mode).is_dir());
        if entry.is_none() {
            found.first_missing = Some(found.path.clone());
        } else if names.peek().is_some() {
            if found.is_directory {
                directory = open_directory(&directory, name)
                    .map_err(|errno| in_path(&found.path, errno))?;
            }
            if !found.is_directory || ObjectMetadata::read(directory.as_fd())?.is_reparse_point() {
                bail!(
                    "{} is a link or a file, and a restore follows no link. Name a path without it, or restore that entry itself",
                    shown(&found.path)
                );
            }
        }
    }
    Ok(found)
}

/// The entry that a client would find under `name`, with its stored name.
pub fn find_entry(directory: BorrowedFd<'_>, name: &str) -> Result<Option<(String, Stat)>, Errno> {
    if let Some(stat) = stat_entry(directory, name)? {
        return Ok(Some((name.to_owned(), stat)));
    }
    let spellings = [Some(name.to_owned()), to_storage_name(name)];
    let spellings: Vec<FoldedName> =
        spellings.iter().flatten().map(|name| FoldedName::new(name)).collect();
    let stored = entry_names(directory)?
        .into_iter()
        .find(|stored| spellings.contains(&FoldedName::new(stored)));
    let Some(stored) = stored else { return Ok(None) };
    Ok(stat_entry(directory, &stored)?.map(|stat| (stored, stat)))
}
