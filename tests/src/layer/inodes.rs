//! Maps the kernel's node ids to inodes, and its handles to open files.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use fuser::{FileHandle, INodeNo};
use parking_lot::Mutex;
use rustix::io::Errno;

/// An inode that the kernel refers to.
struct InodeEntry {
    /// Opened with O_PATH. It refers to the inode even if its name changes, and keeps the inode's number from
    /// being reused.
    fd: Arc<OwnedFd>,
    /// The kernel's lookup count: the replies that named the inode, minus those that the kernel has forgotten.
    lookups: u64,
}

/// All inodes that the kernel refers to, by node id. Except for the root, the node id is the inode's number beneath the
/// layer.
pub struct InodeTable(Mutex<BTreeMap<u64, InodeEntry>>);

impl InodeTable {
    /// Creates the table of a file system with this root.
    pub fn new(root: OwnedFd) -> InodeTable {
        let root = InodeEntry { fd: Arc::new(root), lookups: 1 };
        InodeTable(Mutex::new([(INodeNo::ROOT.0, root)].into()))
    }

    /// The inode with a node id.
    pub fn get(&self, node: INodeNo) -> Result<Arc<OwnedFd>, Errno> {
        self.0.lock().get(&node.0).map(|entry| entry.fd.clone()).ok_or(Errno::STALE)
    }

    /// Raises the lookup count of an inode that is about to be sent to the kernel.
    pub fn register_lookup(&self, fd: OwnedFd, inode: u64) {
        let mut entries = self.0.lock();
        let entry =
            entries.entry(inode).or_insert_with(|| InodeEntry { fd: Arc::new(fd), lookups: 0 });
        entry.lookups += 1;
    }

    /// Lowers the lookup count of an inode. At 0, the inode is removed.
    pub fn forget(&self, node: INodeNo, lookups: u64) {
        let mut entries = self.0.lock();
        let Some(entry) = entries.get_mut(&node.0) else { return };
        entry.lookups = entry.lookups.saturating_sub(lookups);
        if entry.lookups == 0 && node != INodeNo::ROOT {
            entries.remove(&node.0);
        }
    }
}

/// An open file or directory.
pub struct OpenFile {
    pub fd: OwnedFd,
    /// A directory's position can be used by one READDIR at a time.
    pub readdir_lock: Mutex<()>,
}

/// All files and directories that the kernel has open.
#[derive(Default)]
pub struct HandleTable(Mutex<(u64, BTreeMap<u64, Arc<OpenFile>>)>);

impl HandleTable {
    pub fn add(&self, fd: OwnedFd) -> FileHandle {
        let (last, open) = &mut *self.0.lock();
        *last += 1;
        open.insert(*last, Arc::new(OpenFile { fd, readdir_lock: Mutex::default() }));
        FileHandle(*last)
    }

    pub fn get(&self, handle: FileHandle) -> Result<Arc<OpenFile>, Errno> {
        self.0.lock().1.get(&handle.0).cloned().ok_or(Errno::BADF)
    }

    pub fn all(&self) -> Vec<Arc<OpenFile>> {
        self.0.lock().1.values().cloned().collect()
    }

    pub fn remove(&self, handle: FileHandle) {
        self.0.lock().1.remove(&handle.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    #[test]
    fn an_inode_is_kept_until_all_lookups_are_forgotten() {
        let open = || OwnedFd::from(File::open("/").unwrap());
        let inodes = InodeTable::new(open());
        let node = INodeNo(20);
        inodes.register_lookup(open(), 20);
        inodes.register_lookup(open(), 20);
        inodes.forget(node, 1);
        assert!(inodes.get(node).is_ok());
        inodes.forget(node, 1);
        assert_eq!(inodes.get(node).unwrap_err(), Errno::STALE);
        inodes.register_lookup(open(), 20);
        assert!(inodes.get(node).is_ok(), "a forgotten inode can be looked up again");
        inodes.forget(INodeNo::ROOT, 9);
        assert!(inodes.get(INodeNo::ROOT).is_ok());
    }
}
