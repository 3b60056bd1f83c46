//! Snapshots of a volume, which the storage offers as directories beside the original.
//!
//! They are accessed through a view of their own, which gives files other keys. A file in a
//! snapshot has inode and birth time of its original, and must not share leases and locks with it.
//! Only writable shadow copies are changed through this view.

mod btrfs;
mod btrfs_directory;
mod btrfs_moment;
mod ceph_fuse;
mod provider;
mod snapper;

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::Arc;

use holdfast_proto::types::{DateTime, FileTime, VolumeId};
use parking_lot::Mutex;
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::errno::os_error;
use super::open_error::VolumeOpenError;
use super::subvolumes::is_placeholder;
use super::volume::{VolumeState, VolumeView};
use super::walk::for_each_name;
use crate::{DirRef, SnapshotPattern, VfsError, VfsResult, VolumePath};
pub(super) use provider::{SnapshotMethod, provider_for};

impl VolumeState {
    /// True for the placeholder of a subvolume that a snapshot lacks. A client must not take it for an empty directory.
    pub(super) fn is_missing_from_snapshot(&self, directory: BorrowedFd<'_>) -> bool {
        self.view == VolumeView::Snapshots && is_placeholder(directory)
    }
}

/// The snapshots of one volume.
#[derive(Debug)]
pub(super) struct VolumeSnapshots {
    pattern: SnapshotPattern,
    volume: Arc<VolumeState>,
    /// The names of the snapshots at the last listing. A request for the versions of a file opens every snapshot, and
    /// must not list them all again for each.
    known_names: Mutex<BTreeMap<FileTime, String>>,
}

impl VolumeSnapshots {
    pub(super) fn open(
        root: &Path,
        id: VolumeId,
        pattern: SnapshotPattern,
    ) -> Result<VolumeSnapshots, VolumeOpenError> {
        let mut volume = VolumeState::open(root, id, VolumeView::Snapshots)?;
        volume.snapshot_depth = pattern.depth();
        Ok(VolumeSnapshots { pattern, volume: Arc::new(volume), known_names: Mutex::default() })
    }

    /// The view through which the snapshots are accessed.
    pub(super) fn volume(&self) -> &Arc<VolumeState> {
        &self.volume
    }

    /// True if `path` lies in the directory of snapshots.
    pub(super) fn contains(&self, path: &VolumePath) -> bool {
        path.is_within(self.pattern.directory())
    }

    /// Times of the snapshots, the newest first. Without the directory there are none.
    pub(super) fn times(&self) -> VfsResult<Vec<FileTime>> {
        let names = self.list()?;
        let times = names.keys().rev().copied().collect();
        *self.known_names.lock() = names;
        Ok(times)
    }

    /// The name of the snapshot for each time. Of several snapshots of one second, all nodes choose the same.
    fn list(&self) -> VfsResult<BTreeMap<FileTime, String>> {
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        let directory = match self.volume.open_path(self.pattern.directory(), flags) {
            Ok(directory) => directory,
            Err(Errno::NOENT) => return Ok(BTreeMap::new()),
            Err(errno) => return Err(os_error("open the directory of snapshots")(errno)),
        };
        let mut names = Vec::new();
        for_each_name(directory.as_fd(), |name| names.push(name.to_owned()))?;
        names.retain(|name| !matches!(name.as_str(), "." | ".."));
        names.sort();
        Ok(names.into_iter().filter_map(|name| Some((self.time_of(&name)?, name))).collect())
    }

    /// The time of the snapshot with this name. One whose time is unknown must not hide the others.
    fn time_of(&self, name: &str) -> Option<FileTime> {
        if !self.pattern.is_snappers() {
            return self.pattern.time_of(name);
        }
        let path = self.pattern.directory().join(name);
        snapper::time_of(&self.volume, &path).unwrap_or_else(|error| {
            tracing::warn!(%path, %error, "a snapshot is not listed: its time cannot be read");
            None
        })
    }

    /// Path of the volume's root in the snapshot of this second.
    fn root_at(&self, time: FileTime) -> VfsResult<Option<VolumePath>> {
        if !self.pattern.has_wildcard() {
            return Ok(self.pattern.root_at(time));
        }
        let Some(second) = DateTime::of(time).to_file_time() else { return Ok(None) };
        let known_name = || self.known_names.lock().get(&second).cloned();
        // The snapshot may have been deleted, and snapper may have given its number to a new one.
        let is_current = |name: &String| {
            let root = self.pattern.root_in(name);
            self.time_of(name) == Some(second) && self.volume.open_path(&root, OFlags::PATH).is_ok()
        };
        let name = match known_name().filter(is_current) {
            Some(name) => Some(name),
            None => self.times().map(|_| known_name())?,
        };
        Ok(name.map(|name| self.pattern.root_in(&name)))
    }

    /// The directory that a share exports, in the snapshot taken at `time`.
    pub(super) fn share_root(&self, share: &VolumePath, time: FileTime) -> VfsResult<DirRef> {
        let root = self.root_at(time)?.ok_or(VfsError::PathNotFound)?;
        let path = share.components().fold(root, |path, name| path.join(name));
        self.volume.share_root(&path)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bytes::Bytes;

    use super::super::LocalVolume;
    use super::super::tests::ScratchDirectory;
    use super::*;
    use crate::conformance::{ISSUER, TestVolume};
    use crate::{OpenAccess, Vfs};

    const PATTERN: &str = ".snapshots/%Y-%m-%dT%H%M%SZ";

    #[tokio::test]
    async fn snapshots_are_read_beside_the_current_files() {
        let scratch = ScratchDirectory::new();
        let names = ["2024-02-28T000000Z", "2024-02-29T000000Z"];
        for name in names {
            let previous = scratch.path().join(".snapshots").join(name).join("share/dir");
            fs::create_dir_all(&previous).unwrap();
            fs::write(previous.join("file"), name).unwrap();
        }
        fs::create_dir_all(scratch.path().join("share/dir")).unwrap();
        // The very same inode, as in a snapshot of btrfs.
        let previous = scratch.path().join(".snapshots").join(names[0]).join("share/dir/file");
        fs::hard_link(previous, scratch.path().join("share/dir/file")).unwrap();
        let pattern = SnapshotPattern::parse(PATTERN).unwrap();
        let volume = LocalVolume::with_snapshots(scratch.path(), VolumeId(7), Some(pattern));
        let fixture = TestVolume::new(Arc::new(volume.unwrap())).await;
        let share = VolumePath::parse("share").unwrap();
        let now = fixture.vfs.share_root(ISSUER, &share).await.unwrap();
        let file =
            fixture.vfs.resolve(ISSUER, &now, &["dir", "FILE"]).await.unwrap().file_ref().unwrap();
        let times = fixture.vfs.snapshots(ISSUER).await.unwrap();
        assert_eq!(times.len(), 2);
        assert!(times[0] > times[1]);
        for (at, name) in times.iter().rev().zip(names) {
            let root = fixture.vfs.snapshot_share_root(ISSUER, &share, *at).await.unwrap();
            assert_ne!(root.key, now.key);
            let previous = fixture.vfs.resolve(ISSUER, &root, &["DIR", "file"]).await.unwrap();
            let location = previous.file_ref().unwrap();
            assert_ne!(location.key, file.key);
            let open = fixture.vfs.open(ISSUER, &location, OpenAccess::READ).await.unwrap();
            assert_eq!(open.read_at(0, 100).await.unwrap(), name.as_bytes());
            assert_eq!(open.stat().await.unwrap().key, location.key);
            assert_eq!(fixture.vfs.stat(ISSUER, &location).await.unwrap().key, location.key);
        }
        // Snapshots are found by their time only, not by their path.
        assert_eq!(fixture.names(&fixture.root).await, ["share"]);
        let beneath = fixture.vfs.resolve(ISSUER, &fixture.root, &[".Snapshots", names[0]]).await;
        assert_eq!(beneath, Err(VfsError::PathNotFound));
        let never = FileTime(times[0].0 + 10_000_000);
        assert_eq!(
            fixture.vfs.snapshot_share_root(ISSUER, &share, never).await,
            Err(VfsError::PathNotFound)
        );
        let other = VolumePath::parse("other").unwrap();
        assert_eq!(
            fixture.vfs.snapshot_share_root(ISSUER, &other, times[0]).await,
            Err(VfsError::PathNotFound)
        );
    }

    /// The content of `f` in each snapshot, the newest first.
    async fn versions(volume: &LocalVolume) -> Vec<Bytes> {
        let mut versions = Vec::new();
        for time in volume.snapshots(ISSUER).await.unwrap() {
            versions.push(version_at(volume, time).await.unwrap());
        }
        versions
    }

    async fn version_at(volume: &LocalVolume, time: FileTime) -> VfsResult<Bytes> {
        let root = volume.snapshot_share_root(ISSUER, &VolumePath::root(), time).await?;
        let file = volume.resolve(ISSUER, &root, &["f"]).await?.file_ref().unwrap();
        volume.open(ISSUER, &file, OpenAccess::READ).await?.read_at(0, 100).await
    }

    fn store(scratch: &ScratchDirectory, path: &str, content: &str) {
        let path = scratch.path().join(".snapshots").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn open(scratch: &ScratchDirectory, pattern: &str) -> LocalVolume {
        let pattern = SnapshotPattern::parse(pattern).unwrap();
        LocalVolume::with_snapshots(scratch.path(), VolumeId(7), Some(pattern)).unwrap()
    }

    #[tokio::test]
    async fn snapshots_with_any_label_are_previous_versions() {
        let scratch = ScratchDirectory::new();
        store(&scratch, "autosnap_2024-02-28_00:00:01_daily/f", "midnight");
        store(&scratch, "autosnap_2024-02-28_00:00:01_hourly/f", "midnight");
        store(&scratch, "autosnap_2024-02-28_01:00:00_hourly/f", "one");
        store(&scratch, "syncoid_2024-02-28/f", "other");
        let volume = open(&scratch, ".snapshots/autosnap_%Y-%m-%d_%H:%M:%S_*");
        assert_eq!(versions(&volume).await, ["one", "midnight"]);

        let midnight = volume.snapshots(ISSUER).await.unwrap()[1];
        let hourly = scratch.path().join(".snapshots/autosnap_2024-02-28_00:00:01_hourly");
        fs::remove_dir_all(hourly).unwrap();
        assert_eq!(version_at(&volume, midnight).await.unwrap(), "midnight");
    }

    #[tokio::test]
    async fn snapshots_of_snapper_have_the_times_that_it_has_recorded() {
        let scratch = ScratchDirectory::new();
        let snapshot = |number: u32, date: &str| {
            let info = format!(
                "<?xml version=\"1.0\"?>\n<snapshot>\n  <type>single</type>\n  <num>{number}</num>\n  \
                 <date>{date}</date>\n</snapshot>\n"
            );
            store(&scratch, &format!("{number}/info.xml"), &info);
            store(&scratch, &format!("{number}/snapshot/f"), date);
        };
        snapshot(9, "2024-02-28 23:00:00");
        snapshot(10, "2024-02-29 00:00:00");
        snapshot(11, "damaged");
        store(&scratch, "12/snapshot/f", "unfinished");
        store(&scratch, "grub-snapshot.cfg", "");
        let volume = open(&scratch, ".snapshots/*/snapshot");
        assert_eq!(versions(&volume).await, ["2024-02-29 00:00:00", "2024-02-28 23:00:00"]);

        let newest = volume.snapshots(ISSUER).await.unwrap()[0];
        assert_eq!(newest, FileTime::from_unix(1_709_164_800, 0));
        snapshot(10, "2024-03-01 00:00:00");
        assert_eq!(version_at(&volume, newest).await, Err(VfsError::PathNotFound));
    }
}
