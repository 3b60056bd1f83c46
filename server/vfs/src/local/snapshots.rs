//! Snapshots of a volume, which the storage offers as directories beside the original.
//!
//! They are accessed through a view of their own, which gives files other keys. A file in a
//! snapshot has inode and birth time of its original, and must not share leases and locks with it.
//! Nothing is ever changed through this view.

use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

use holdfast_proto::types::{FileTime, VolumeId};
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::errno::on;
use super::refusal::VolumeRefusal;
use super::volume::{View, Volume};
use super::walk::each_name;
use crate::{DirRef, SnapshotPattern, VfsError, VfsResult, VolumePath};

/// The snapshots of one volume.
#[derive(Debug)]
pub(super) struct Snapshots {
    pattern: SnapshotPattern,
    volume: Arc<Volume>,
}

impl Snapshots {
    pub(super) fn open(
        root: &Path,
        id: VolumeId,
        pattern: SnapshotPattern,
    ) -> Result<Snapshots, VolumeRefusal> {
        let mut volume = Volume::open(root, id, View::Past)?;
        volume.snapshot_depth = pattern.depth();
        Ok(Snapshots { pattern, volume: Arc::new(volume) })
    }

    /// The view through which the snapshots are accessed.
    pub(super) fn volume(&self) -> &Arc<Volume> {
        &self.volume
    }

    /// True if `path` lies in the folder of snapshots.
    pub(super) fn hold(&self, path: &VolumePath) -> bool {
        path.is_within(self.pattern.folder())
    }

    /// Times of the snapshots, the newest first. Without the folder there are none.
    pub(super) fn times(&self) -> VfsResult<Vec<FileTime>> {
        let flags = OFlags::PATH | OFlags::DIRECTORY;
        let folder = match self.volume.open_path(self.pattern.folder(), flags) {
            Ok(folder) => folder,
            Err(Errno::NOENT) => return Ok(Vec::new()),
            Err(errno) => return Err(on("open the folder of snapshots")(errno)),
        };
        let mut times = BTreeSet::new();
        each_name(folder.as_fd(), |name| times.extend(self.pattern.time_of(name)))?;
        Ok(times.into_iter().rev().collect())
    }

    /// The directory that a share exports, as it was in the snapshot of the time `at`.
    pub(super) fn share_root(&self, share: &VolumePath, at: FileTime) -> VfsResult<DirRef> {
        let root = self.pattern.root_at(at).ok_or(VfsError::PathNotFound)?;
        let path = share.components().fold(root, |path, name| path.join(name));
        self.volume.share_root(&path)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::LocalVolume;
    use super::super::tests::Scratch;
    use super::*;
    use crate::OpenAccess;
    use crate::conformance::{BY, Bench};

    const PATTERN: &str = ".snapshots/%Y-%m-%dT%H%M%SZ";

    #[tokio::test]
    async fn snapshots_are_read_beside_the_current_files() {
        let scratch = Scratch::new();
        let names = ["2024-02-28T000000Z", "2024-02-29T000000Z"];
        for name in names {
            let was = scratch.path().join(".snapshots").join(name).join("share/dir");
            fs::create_dir_all(&was).unwrap();
            fs::write(was.join("file"), name).unwrap();
        }
        fs::create_dir_all(scratch.path().join("share/dir")).unwrap();
        // The very same inode, as in a snapshot of btrfs.
        let was = scratch.path().join(".snapshots").join(names[0]).join("share/dir/file");
        fs::hard_link(was, scratch.path().join("share/dir/file")).unwrap();
        let pattern = SnapshotPattern::parse(PATTERN).unwrap();
        let volume = LocalVolume::with_snapshots(scratch.path(), VolumeId(7), Some(pattern));
        let bench = Bench::new(Arc::new(volume.unwrap())).await;
        let share = VolumePath::parse("share").unwrap();
        let now = bench.vfs.root(BY, &share).await.unwrap();
        let file = bench.vfs.resolve(BY, &now, &["dir", "FILE"]).await.unwrap().place().unwrap();
        let times = bench.vfs.snapshots(BY).await.unwrap();
        assert_eq!(times.len(), 2);
        assert!(times[0] > times[1]);
        for (at, name) in times.iter().rev().zip(names) {
            let root = bench.vfs.root_at(BY, &share, *at).await.unwrap();
            assert_ne!(root.key, now.key);
            let was = bench.vfs.resolve(BY, &root, &["DIR", "file"]).await.unwrap();
            let place = was.place().unwrap();
            assert_ne!(place.key, file.key);
            let open = bench.vfs.open(BY, &place, OpenAccess::READ).await.unwrap();
            assert_eq!(open.read_at(0, 100).await.unwrap(), name.as_bytes());
            assert_eq!(open.stat().await.unwrap().key, place.key);
            assert_eq!(bench.vfs.stat(BY, &place).await.unwrap().key, place.key);
        }
        // Snapshots are found by their time only, not by their path.
        assert_eq!(bench.names(&bench.root).await, ["share"]);
        let beneath = bench.vfs.resolve(BY, &bench.root, &[".Snapshots", names[0]]).await;
        assert_eq!(beneath, Err(VfsError::PathNotFound));
        let never = FileTime(times[0].0 + 10_000_000);
        assert_eq!(bench.vfs.root_at(BY, &share, never).await, Err(VfsError::PathNotFound));
        let other = VolumePath::parse("other").unwrap();
        assert_eq!(bench.vfs.root_at(BY, &other, times[0]).await, Err(VfsError::PathNotFound));
    }
}
