//! The keys of files in snapshots that ceph-fuse shows.
//!
//! ceph-fuse puts a tag for the snapshot into the upper 16 bits of an inode number. Each mount assigns its own tags, and
//! not every reply has one. The key therefore consists of the number without the tag, and a hash of the snapshot's path.

use holdfast_proto::types::FileKey;
use rustix::fs::Statx;

use crate::VfsResult;
use crate::byte_names::decode_name;
use crate::hash::fnv1a;
use crate::local::errno::os_error;
use crate::local::fs_object::FsObject;
use crate::local::identity::SNAPSHOT_BIT;
use crate::local::profile::FileSystemProfile;
use crate::local::volume::{VolumeState, VolumeView};

const INODE_MASK: u64 = (1 << 48) - 1;

impl VolumeState {
    /// The inode number of the original. `None` unless the object is in a snapshot on ceph-fuse.
    pub(in crate::local) fn untagged_inode(&self, statx: &Statx) -> Option<u64> {
        let may_have_tag = self.profile == FileSystemProfile::CephFuse
            && self.view == VolumeView::Snapshots
            && self.subvolume.contains(statx);
        may_have_tag.then_some(statx.stx_ino & INODE_MASK)
    }

    pub(in crate::local) fn key_by_snapshot_path(
        &self,
        target: &FsObject<'_>,
        inode: u64,
    ) -> VfsResult<FileKey> {
        let (fd, child) = match *target {
            FsObject::Open(fd) | FsObject::Handle(fd) => (fd, None),
            FsObject::Child(directory, name) => (directory, Some(name)),
        };
        let path = self.path_below_root(fd).map_err(os_error("read a file's id"))?;
        // The kernel appends this once ceph-fuse has invalidated the directory entry.
        let path = decode_name(path.strip_suffix(b" (deleted)").unwrap_or(&path));
        let snapshot: Vec<&str> =
            path.split_terminator('/').chain(child).take(self.snapshot_depth).collect();
        if snapshot.is_empty() {
            return Ok(self.root_key);
        }
        let hash = fnv1a(snapshot.join("/").bytes());
        Ok(FileKey {
            volume: self.id,
            file: u128::from(inode) << 64 | u128::from(hash) | SNAPSHOT_BIT,
        })
    }
}
