//! Lists a folder of a share, as it is now or in a snapshot.

use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use anyhow::ensure;
use holdfast_admin::pb;
use holdfast_terminal::block_on;
use holdfast_vfs::local::restore::{entry_names, open_directory, stat_entry};
use rustix::fs::FileType;

use super::shares::{find_share_on, find_snapshot, parse_path, path_on_volume};
use crate::local_node::{LocalHost, connect};
use crate::restore::{HiddenNames, look_up};
use crate::tree::walk::{in_path, shown};
use crate::volume_job::ServedVolume;

/// Entries in one reply.
const PAGE_ENTRIES: usize = 500;

/// A directory of a volume, or of a snapshot.
pub struct Folder {
    directory: OwnedFd,
    /// From the root, spelt as on the storage.
    pub path: String,
}

impl Folder {
    pub fn open(root: BorrowedFd<'_>, path: &str, hidden: &HiddenNames) -> anyhow::Result<Folder> {
        let found = look_up(root, path, hidden)?;
        ensure!(
            found.first_missing.is_none() && found.is_directory,
            "there is no folder {}",
            shown(path)
        );
        let directory =
            open_directory(root, &found.path).map_err(|errno| in_path(&found.path, errno))?;
        Ok(Folder { directory, path: found.path })
    }

    /// The names that do not belong to the server, sorted.
    pub fn names(&self, hidden: &HiddenNames) -> anyhow::Result<Vec<String>> {
        let mut names =
            entry_names(self.directory.as_fd()).map_err(|errno| in_path(&self.path, errno))?;
        names.retain(|name| !hidden.contains(self.directory.as_fd(), &self.path, name));
        names.sort();
        Ok(names)
    }

    /// None if a client has just deleted the entry. A link counts as a file.
    pub fn entry(&self, name: String) -> anyhow::Result<Option<pb::FolderEntry>> {
        let stat = stat_entry(&self.directory, &name).map_err(|errno| in_path(&name, errno))?;
        Ok(stat.map(|stat| {
            let is_directory = FileType::from_raw_mode(stat.st_mode).is_dir();
            let bytes = if is_directory { 0 } else { stat.st_size.unsigned_abs() };
            let modified_micros =
                u64::try_from(stat.st_mtime).unwrap_or(0).saturating_mul(1_000_000);
            pb::FolderEntry { name, is_directory, bytes, modified_micros }
        }))
    }
}

pub fn browse(
    host: &LocalHost,
    volume: &ServedVolume,
    job: &pb::BrowseJob,
) -> anyhow::Result<pb::FolderListing> {
    let (share, snapshot) = block_on(async {
        let mut client = connect(&host.config).await?;
        let share = find_share_on(&mut client, &job.share, volume.id).await?;
        let snapshot = match job.snapshot.as_str() {
            "" => None,
            name => Some(find_snapshot(&mut client, volume.id, name).await?),
        };
        Ok((share, snapshot))
    })?;
    let hidden = HiddenNames::of(&host.config, volume);
    let mut root = OwnedFd::from(File::open(&volume.root)?);
    if let Some(snapshot) = snapshot {
        root = hidden.open_snapshot(root.as_fd(), &snapshot)?;
    }
    let path = path_on_volume(&share, parse_path(&job.path)?.as_str());
    let folder = Folder::open(root.as_fd(), &path, &hidden)?;
    let mut names = folder.names(&hidden)?;
    names.retain(|name| *name > job.after);
    let more = names.len() > PAGE_ENTRIES;
    let page = names.into_iter().take(PAGE_ENTRIES);
    let entries =
        page.filter_map(|name| folder.entry(name).transpose()).collect::<anyhow::Result<_>>()?;
    Ok(pb::FolderListing { entries, more })
}
