//! Finds a file of a btrfs whose data has no checksums, in any subvolume or snapshot.
//!
//! The count `no_csum` of a scrub does not tell, because it includes space that is only allocated. The trees are searched
//! instead of the directories, which also covers deleted files that are open, and paths of any length. Numbers and layouts are
//! those of `linux/btrfs_tree.h`.

use std::fs::{self, File};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use holdfast_device::DeviceError;
use rustix::io::Errno;

use crate::host::file_system::search_marker;
use crate::host::ioctl::{self, TreeItem, TreeKey};
use crate::host::{Context, LocalHost, Programs, TOOL_TIME_LIMIT};

const ROOT_TREE: u64 = 1;
const TOP_SUBVOLUME: u64 = 5;
const INODE_ITEM: u8 = 1;
const EXTENT_DATA: u8 = 108;
/// Every subvolume but the top one has such an item until it is deleted.
const ROOT_BACKREF: u8 = 144;
const INODE_FLAGS_OFFSET: usize = 64;
const INODE_NODATASUM: u8 = 1;
const EXTENT_TYPE_OFFSET: usize = 20;
/// Neither inline, which the checksum of the tree covers, nor only allocated.
const EXTENT_REGULAR: u8 = 1;
/// Zero for a hole.
const EXTENT_ADDRESS: std::ops::Range<usize> = 21..29;

/// Describes the first such file. Needs root. Fails when the helper unmounts the volume.
pub(super) fn find(mount_point: &Path) -> Result<Option<String>, DeviceError> {
    let search = Search::begin(mount_point)?;
    let mut subvolumes = vec![TOP_SUBVOLUME];
    search.visit(ROOT_TREE, |item| {
        subvolumes.extend((item.key.kind == ROOT_BACKREF).then_some(item.key.object));
        ControlFlow::Continue(())
    })?;
    for subvolume in subvolumes {
        // The extents of a file follow its inode.
        let mut lacks_checksums = false;
        let found = search.visit(subvolume, |item| {
            match item.key.kind {
                INODE_ITEM => lacks_checksums = has_nodatasum(item),
                EXTENT_DATA if lacks_checksums && is_written(item) => {
                    return ControlFlow::Break(item.key.object);
                }
                _ => {}
            }
            ControlFlow::Continue(())
        })?;
        if let Some(inode) = found {
            return Ok(Some(search.describe(subvolume, inode)));
        }
    }
    Ok(None)
}

fn has_nodatasum(inode: &TreeItem) -> bool {
    inode.data.get(INODE_FLAGS_OFFSET).is_some_and(|flags| flags & INODE_NODATASUM != 0)
}

fn is_written(extent: &TreeItem) -> bool {
    extent.data.get(EXTENT_TYPE_OFFSET) == Some(&EXTENT_REGULAR)
        && extent.data.get(EXTENT_ADDRESS).is_some_and(|address| address != [0; 8])
}

/// Keeps the mount in use, and so ends as soon as the helper removes its marker.
struct Search<'m> {
    mount_point: &'m Path,
    root: File,
    marker: PathBuf,
}

impl Search<'_> {
    fn begin(mount_point: &Path) -> Result<Search<'_>, DeviceError> {
        let marker = search_marker(mount_point);
        let directory = marker.parent().unwrap_or(&marker);
        fs::create_dir_all(directory).cannot("create", directory)?;
        File::create(&marker).cannot("create", &marker)?;
        let root = File::open(mount_point).cannot("open", mount_point)?;
        Ok(Search { mount_point, root, marker })
    }

    /// Shows `visitor` the items of a tree in the order of their keys, until it has found a number.
    fn visit(
        &self,
        tree: u64,
        mut visitor: impl FnMut(&TreeItem) -> ControlFlow<u64>,
    ) -> Result<Option<u64>, DeviceError> {
        let mut next_key = Some(TreeKey::default());
        while let Some(first_key) = next_key {
            if !self.marker.exists() {
                return Err(DeviceError("The volume is being unmounted.".to_owned()));
            }
            let items = match ioctl::search_tree(&self.root, tree, first_key) {
                // The subvolume has been deleted meanwhile.
                Err(Errno::NOENT) => break,
                items => items.cannot("search the file system at", self.mount_point)?,
            };
            if let ControlFlow::Break(found) = items.iter().try_for_each(&mut visitor) {
                return Ok(Some(found));
            }
            next_key = items.last().and_then(|item| item.key.successor());
        }
        Ok(None)
    }

    /// The path of a file. One that is deleted or nested too deeply has only numbers.
    fn describe(&self, subvolume: u64, inode: u64) -> String {
        let resolve = |command, number: u64, directory: &Path| {
            let arguments = ["inspect-internal", command, &number.to_string(), directory.to_str()?];
            let paths = LocalHost.run_tool("btrfs", "btrfs-progs", &arguments, TOOL_TIME_LIMIT);
            Some(self.mount_point.join(paths.ok()?.lines().next().unwrap_or_default()))
        };
        let path = resolve("subvolid-resolve", subvolume, self.mount_point)
            .and_then(|directory| resolve("inode-resolve", inode, &directory));
        path.map_or_else(
            || format!("inode {inode} of subvolume {subvolume}"),
            |path| path.components().collect::<PathBuf>().display().to_string(),
        )
    }
}

impl Drop for Search<'_> {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.marker) {
            tracing::debug!(%error, "the marker of the search is gone");
        }
    }
}
