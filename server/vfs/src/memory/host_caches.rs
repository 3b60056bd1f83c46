//! The cache of each host, as coherent cluster file systems such as CephFS have it.
//!
//! A host caches the names, attributes and data that it has used. Before another host may change an object, or use one
//! that was changed, the storage recalls it from those caches. Writes that are not stable stay in the cache of their host
//! until a sync or a recall, and are lost with that cache.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::types::NodeId;

use super::environment::{StorageOperation, SubmittedOperation};
use super::pages::FilePages;
use super::state::StorageState;
use super::tree::{InodeBody, InodeId};

#[derive(Debug, Default)]
pub(super) struct HostCaches {
    holders: BTreeMap<InodeId, CacheHolders>,
    dirty: BTreeMap<InodeId, DirtyFile>,
    /// Objects whose attributes or names the present operation has read.
    examined: RefCell<BTreeSet<InodeId>>,
}

/// The hosts that cache an object.
#[derive(Debug)]
enum CacheHolders {
    Readers(BTreeSet<NodeId>),
    Writer(NodeId),
}

/// A file with writes that only one host has.
#[derive(Debug)]
struct DirtyFile {
    host: NodeId,
    /// The content that the storage has.
    written_back: FilePages,
}

impl HostCaches {
    /// Lets `host` cache an object for reading. Returns the host that had to write it back.
    fn read(&mut self, host: NodeId, id: InodeId) -> Option<NodeId> {
        let holders = self.holders.entry(id).or_insert(CacheHolders::Readers(BTreeSet::new()));
        match holders {
            CacheHolders::Writer(writer) if *writer == host => None,
            CacheHolders::Writer(writer) => {
                let writer = *writer;
                *holders = CacheHolders::Readers([writer, host].into());
                self.dirty.remove(&id);
                Some(writer)
            }
            CacheHolders::Readers(readers) => {
                readers.insert(host);
                None
            }
        }
    }

    /// Lets `host` alone cache an object. Returns the hosts that had to drop it.
    fn change(&mut self, host: NodeId, id: InodeId) -> BTreeSet<NodeId> {
        let mut others = match self.holders.insert(id, CacheHolders::Writer(host)) {
            Some(CacheHolders::Readers(readers)) => readers,
            Some(CacheHolders::Writer(writer)) => [writer].into(),
            None => BTreeSet::new(),
        };
        others.remove(&host);
        if !others.is_empty() {
            self.dirty.remove(&id);
        }
        others
    }
}

impl StorageState {
    /// Records that the present operation reads attributes or names of an object.
    pub(super) fn record_examined(&self, id: InodeId) {
        if let Some(caches) = &self.caches {
            caches.examined.borrow_mut().insert(id);
        }
    }

    /// Runs the step of an operation through the cache of its host. Returns the other hosts from which it has recalled
    /// something, too.
    pub(super) fn through_cache<T>(
        &mut self,
        submitted: &SubmittedOperation,
        step: impl FnOnce(&mut StorageState) -> T,
    ) -> (T, BTreeSet<NodeId>) {
        let host = submitted.issuer.node;
        let mut recalled = self.prepare_cache(host, &submitted.operation);
        let result = step(self);
        if let Some(caches) = &mut self.caches {
            let examined = caches.examined.take();
            recalled.extend(examined.into_iter().filter_map(|id| caches.read(host, id)));
        }
        (result, recalled)
    }

    /// Recalls what an operation is about to use, and decides whether its data stays in the cache.
    fn prepare_cache(&mut self, host: NodeId, operation: &StorageOperation) -> BTreeSet<NodeId> {
        let Some(caches) = &mut self.caches else { return BTreeSet::new() };
        caches.examined.get_mut().clear();
        let objects = operation.objects().into_iter().map(StorageState::id);
        let recalled = match operation.is_change() {
            true => objects.flat_map(|id| caches.change(host, id)).collect(),
            false => objects.filter_map(|id| caches.read(host, id)).collect(),
        };
        match operation {
            StorageOperation::Write { key, stable: false, .. } => {
                let id = StorageState::id(*key);
                let body = self.trees.current.inodes.get(&id).map(|inode| &inode.body);
                if let Some(InodeBody::File(pages)) = body {
                    let clean = || DirtyFile { host, written_back: pages.clone() };
                    caches.dirty.entry(id).or_insert_with(clean);
                }
            }
            StorageOperation::Write { key, .. }
            | StorageOperation::Sync { key }
            | StorageOperation::Resize { key, .. }
            | StorageOperation::Overwrite { key, .. } => {
                caches.dirty.remove(&StorageState::id(*key));
            }
            _ => {}
        }
        recalled
    }

    /// Loses the writes that only `host` has, except in files for which `survives` returns true. Returns the number of files
    /// that have lost writes.
    pub(super) fn lose_dirty_data(
        &mut self,
        host: NodeId,
        survives: &mut dyn FnMut() -> bool,
    ) -> usize {
        let Some(caches) = &mut self.caches else { return 0 };
        let dirty = caches.dirty.extract_if(.., |_, file| file.host == host);
        let mut lost = 0;
        for (id, file) in dirty.filter(|_| !survives()) {
            let body = self.trees.current.inodes.get_mut(&id).map(|inode| &mut inode.body);
            if let Some(InodeBody::File(pages)) = body {
                self.used =
                    self.used - pages.allocated_bytes() + file.written_back.allocated_bytes();
                *pages = file.written_back;
                lost += 1;
            }
        }
        lost
    }

    /// Recalls nothing from `host` any more.
    pub(super) fn forget_cache(&mut self, host: NodeId) {
        let Some(caches) = &mut self.caches else { return };
        caches.holders.retain(|_, holders| match holders {
            CacheHolders::Readers(readers) => {
                readers.remove(&host);
                true
            }
            CacheHolders::Writer(writer) => *writer != host,
        });
    }
}
