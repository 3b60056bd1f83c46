//! Maps the kernel's node ids to inodes, and its handles to open files.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::io::Errno;

/// The kernel's node id of the root.
const ROOT: u64 = 1;

/// An inode that the kernel refers to.
struct InodeEntry {
    /// Opened with O_PATH. It refers to the inode even if its name changes, and keeps the inode's number from
    /// being reused.
    fd: Arc<OwnedFd>,
    inode: u64,
    /// The kernel's lookup count: how often it was told of the inode and has not forgotten it.
    lookups: u64,
}

struct InodeTableState {
    entries: BTreeMap<u64, InodeEntry>,
    by_inode: BTreeMap<u64, u64>,
    last_node: u64,
}

/// All inodes that the kernel refers to.
pub struct InodeTable(Mutex<InodeTableState>);

impl InodeTable {
    /// Creates the table of a file system with this root.
    pub fn new(root: OwnedFd, inode: u64) -> InodeTable {
        let entries = InodeEntry { fd: Arc::new(root), inode, lookups: 1 };
        let entries = [(ROOT, entries)].into();
        let by_inode = [(inode, ROOT)].into();
        InodeTable(Mutex::new(InodeTableState { entries, by_inode, last_node: ROOT }))
    }

    /// The inode with a node id.
    pub fn get(&self, node: u64) -> Result<Arc<OwnedFd>, Errno> {
        self.0.lock().entries.get(&node).map(|known| known.fd.clone()).ok_or(Errno::STALE)
    }

    /// Node id of an inode that the kernel is told of now. Raises the lookup count.
    pub fn register_lookup(&self, fd: OwnedFd, inode: u64) -> u64 {
        let mut table = self.0.lock();
        if let Some(node) = table.by_inode.get(&inode).copied()
            && let Some(known) = table.entries.get_mut(&node)
        {
            known.lookups += 1;
            return node;
        }
        table.last_node += 1;
        let node = table.last_node;
        table.entries.insert(node, InodeEntry { fd: Arc::new(fd), inode, lookups: 1 });
        table.by_inode.insert(inode, node);
        node
    }

    /// Lowers the lookup count of an inode. At 0, the inode is removed.
    pub fn forget(&self, node: u64, lookups: u64) {
        let mut table = self.0.lock();
        let Some(known) = table.entries.get_mut(&node) else { return };
        known.lookups = known.lookups.saturating_sub(lookups);
        if known.lookups == 0 && node != ROOT {
            let inode = known.inode;
            table.entries.remove(&node);
            table.by_inode.remove(&inode);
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
    pub fn add(&self, fd: OwnedFd) -> u64 {
        let (last, open) = &mut *self.0.lock();
        *last += 1;
        open.insert(*last, Arc::new(OpenFile { fd, readdir_lock: Mutex::default() }));
        *last
    }

    pub fn get(&self, handle: u64) -> Result<Arc<OpenFile>, Errno> {
        self.0.lock().1.get(&handle).cloned().ok_or(Errno::BADF)
    }

    pub fn all(&self) -> Vec<Arc<OpenFile>> {
        self.0.lock().1.values().cloned().collect()
    }

    pub fn remove(&self, handle: u64) {
        self.0.lock().1.remove(&handle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    #[test]
    fn an_inode_is_kept_until_all_lookups_are_forgotten() {
        let open = || OwnedFd::from(File::open("/").unwrap());
        let inodes = InodeTable::new(open(), 10);
        let node = inodes.register_lookup(open(), 20);
        assert_eq!(inodes.register_lookup(open(), 20), node);
        inodes.forget(node, 1);
        assert!(inodes.get(node).is_ok());
        inodes.forget(node, 1);
        assert_eq!(inodes.get(node).unwrap_err(), Errno::STALE);
        assert_ne!(inodes.register_lookup(open(), 20), node, "numbers are not given out twice");
        inodes.forget(ROOT, 9);
        assert!(inodes.get(ROOT).is_ok());
    }
}
