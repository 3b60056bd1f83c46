//! Snapshots of a volume, which the storage offers as directories beside the original.
//!
//! They are accessed through a view of their own, which gives files other keys. A file in a
//! snapshot has inode and birth time of its original, and must not share leases and locks with it.
//! Only writable shadow copies are changed through this view.

mod btrfs;
mod ceph_fuse;
mod provider;

use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

use holdfast_proto::types::{FileTime, VolumeId};
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::errno::os_error;
use super::open_error::VolumeOpenError;
use super::volume::{VolumeState, VolumeView};
use super::walk::for_each_name;
use crate::{DirRef, SnapshotPattern, VfsError, VfsResult, VolumePath};
pub(super) use provider::{SnapshotMethod, provider_for};

/// The snapshots of one volume.
#[derive(Debug)]
pub(super) struct VolumeSnapshots {
    pattern: SnapshotPattern,
    volume: Arc<VolumeState>,
}

impl VolumeSnapshots {
    pub(super) fn open(
        root: &Path,
        id: VolumeId,
        pattern: SnapshotPattern,
    ) -> Result<VolumeSnapshots, VolumeOpenError> {
        let mut volume = VolumeState::open(root, id, VolumeView::Snapshots)?;
        volume.snapshot_depth = pattern.depth();
        Ok(VolumeSnapshots { pattern, volume: Arc::new(volume) })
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
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        let directory = match self.volume.open_path(self.pattern.directory(), flags) {
            Ok(directory) => directory,
            Err(Errno::NOENT) => return Ok(Vec::new()),
            Err(errno) => return Err(os_error("open the directory of snapshots")(errno)),
        };
        let mut times = BTreeSet::new();
        for_each_name(directory.as_fd(), |name| times.extend(self.pattern.time_of(name)))?;
        Ok(times.into_iter().rev().collect())
    }

    /// The directory that a share exports, in the snapshot taken at `time`.
    pub(super) fn share_root(&self, share: &VolumePath, time: FileTime) -> VfsResult<DirRef> {
        let root = self.pattern.root_at(time).ok_or(VfsError::PathNotFound)?;
        let path = share.components().fold(root, |path, name| path.join(name));
        self.volume.share_root(&path)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::LocalVolume;
    use super::super::tests::ScratchDirectory;
    use super::*;
    use crate::OpenAccess;
    use crate::conformance::{ISSUER, TestVolume};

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
}
