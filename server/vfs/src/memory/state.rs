//! State of the storage, and the checks that operations have to pass.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::types::{FileAttributes, FileKey, FileTime, Incarnation, NodeId, VolumeId};

use super::durable::VolumeTrees;
use super::host_caches::HostCaches;
use super::metadata;
use super::tree::{Inode, InodeBody, InodeId, InodeMetadata, InodeTree, ROOT, STAGING};
use crate::name_rules::{is_internal_directory, is_listable};
use crate::{
    DirEntry, DirRef, FileKind, FileRef, FileStat, FileTimes, NameError, VfsError, VfsResult,
    VolumePath, check_name, check_stream_name, client_attributes, ea_size, is_stream,
};

/// Counts of operations and power cuts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StorageCounters {
    /// Operations that were applied.
    pub applied: u64,
    /// Operations that were refused because their incarnation was fenced.
    pub refused_zombies: u64,
    /// Operations of fenced incarnations that would have changed something.
    pub refused_zombie_changes: u64,
    /// Operations that a power cut made invalid.
    pub lost_in_flight: u64,
    /// Power cuts so far.
    pub power_cuts: u64,
}

/// The storage.
#[derive(Debug)]
pub(super) struct StorageState {
    pub(super) volume: VolumeId,
    pub(super) trees: VolumeTrees,
    pub(super) next_id: InodeId,
    /// Bytes that all pages together may occupy.
    pub(super) capacity: u64,
    /// Bytes that all pages together occupy.
    pub(super) used: u64,
    /// Number of open descriptors of each object.
    pub(super) opens: BTreeMap<InodeId, usize>,
    /// Number of power cuts. Operations and descriptors from before the last one are invalid.
    pub(super) boot: u64,
    /// The last incarnation of each node that was fenced.
    pub(super) fenced: BTreeMap<NodeId, Incarnation>,
    /// None if all hosts share one cache.
    pub(super) caches: Option<HostCaches>,
    /// Operations that were submitted and neither applied nor dropped.
    pub(super) in_flight: BTreeMap<(NodeId, Incarnation), usize>,
    /// Directories and files whose entry a directory is replacing.
    pub(super) vacated_names: BTreeSet<(InodeId, InodeId)>,
    pub(super) submitted: u64,
    pub(super) counters: StorageCounters,
}

/// The key of an object of a volume.
pub(super) fn key_in(volume: VolumeId, id: InodeId) -> FileKey {
    FileKey { volume, file: u128::from(id) << 64 | u128::from(id) }
}

impl StorageState {
    pub(super) fn new(volume: VolumeId, capacity: u64, now: FileTime) -> StorageState {
        StorageState {
            volume,
            trees: VolumeTrees::new(now),
            next_id: STAGING + 1,
            capacity,
            used: 0,
            opens: BTreeMap::new(),
            boot: 0,
            fenced: BTreeMap::new(),
            caches: None,
            in_flight: BTreeMap::new(),
            vacated_names: BTreeSet::new(),
            submitted: 0,
            counters: StorageCounters::default(),
        }
    }

    /// The current tree.
    pub(super) fn current_tree(&mut self) -> &mut InodeTree {
        &mut self.trees.current
    }

    /// The key of an object. The upper half of a stream's key is that of its file.
    pub(super) fn key(&self, id: InodeId) -> FileKey {
        let file = u128::from(self.file_of(id)) << 64 | u128::from(id);
        FileKey { volume: self.volume, file }
    }

    /// The id of the object with this key. The object need not exist.
    pub(super) fn id(key: FileKey) -> InodeId {
        key.file as InodeId
    }

    /// The file to which a stream belongs, or any other object itself. That object has the metadata.
    pub(super) fn file_of(&self, id: InodeId) -> InodeId {
        self.trees.current.inodes.get(&id).and_then(|inode| inode.stream_of).unwrap_or(id)
    }

    pub(super) fn inode(&self, id: InodeId) -> VfsResult<&Inode> {
        self.trees.current.inodes.get(&id).ok_or(VfsError::NotFound)
    }

    /// Metadata of an object. A stream has that of its file.
    pub(super) fn metadata_of(&self, id: InodeId) -> VfsResult<&InodeMetadata> {
        Ok(&self.inode(self.file_of(id))?.metadata)
    }

    pub(super) fn inode_mut(&mut self, id: InodeId) -> VfsResult<&mut Inode> {
        self.trees.current.inodes.get_mut(&id).ok_or(VfsError::NotFound)
    }

    /// Adds an object that has no name yet.
    pub(super) fn add(&mut self, inode: Inode) -> InodeId {
        let id = self.next_id;
        self.next_id += 1;
        self.trees.current.inodes.insert(id, inode);
        id
    }

    /// The object at a path. `None` if there is none.
    pub(super) fn at_path(&self, path: &VolumePath) -> Option<InodeId> {
        path.components().try_fold(ROOT, |dir, name| self.trees.current.find_exact(dir, name))
    }

    /// The object at `location`, if it still has the key of `location`.
    pub(super) fn at_location(&self, location: &FileRef) -> VfsResult<InodeId> {
        let found = self.at_path(&location.path);
        match found {
            Some(id) if self.key(id) == location.key => Ok(id),
            _ => Err(VfsError::Replaced {
                expected: location.key,
                found: found.map(|id| self.key(id)),
            }),
        }
    }

    /// The id of a directory, if it still has the key of `dir`.
    pub(super) fn dir(&self, dir: &DirRef) -> VfsResult<InodeId> {
        let id = self.at_location(&dir.file_ref())?;
        match self.inode(id)?.kind() {
            FileKind::Directory => Ok(id),
            _ => Err(VfsError::NotADirectory),
        }
    }

    /// The object to which names like this one belong: a directory, or the file of a stream. Fails
    /// if it does not have the key of `dir` any more.
    pub(super) fn container_of(&self, dir: &DirRef, name: &str) -> VfsResult<InodeId> {
        if is_stream(name) { self.at_location(&dir.file_ref()) } else { self.dir(dir) }
    }

    /// True if `name` in `dir` is hidden from clients.
    pub(super) fn is_hidden(dir: InodeId, name: &str) -> bool {
        dir == ROOT && is_internal_directory(name)
    }

    /// Fails for names that clients may not create in `dir`.
    pub(super) fn check_new_name(dir: InodeId, name: &str) -> VfsResult<()> {
        if is_stream(name) {
            return Ok(check_stream_name(name)?);
        }
        check_name(name)?;
        if StorageState::is_hidden(dir, name) {
            return Err(VfsError::InvalidName(NameError::Reserved));
        }
        Ok(())
    }

    /// All metadata of an object.
    pub(super) fn stat(&self, id: InodeId) -> VfsResult<FileStat> {
        self.record_examined(id);
        let inode = self.inode(id)?;
        let metadata = self.metadata_of(id)?;
        let (len, allocated) = match &inode.body {
            InodeBody::File(pages) => {
                (pages.len(), pages.allocated_bytes().max(inode.metadata.allocation))
            }
            InodeBody::Directory(_) => (0, 0),
        };
        let links = if id == ROOT { 1 } else { self.inode(self.file_of(id))?.links.len() };
        Ok(FileStat {
            key: self.key(id),
            file_key: self.key(self.file_of(id)),
            kind: inode.kind(),
            len,
            allocated,
            times: FileTimes {
                creation: metadata.creation,
                access: metadata.access,
                write: metadata.write,
                change: metadata.change,
            },
            attributes: client_attributes(inode.kind(), metadata.attributes),
            reparse_tag: match &metadata.reparse_point {
                Some(point) => point.tag,
                None if inode.kind() == FileKind::Symlink => ReparseTag::SYMLINK,
                None => ReparseTag::NONE,
            },
            links: u32::try_from(links).unwrap_or(u32::MAX),
        })
    }

    /// The entry for an existing name and its object.
    pub(super) fn entry(&self, name: String, id: InodeId) -> VfsResult<DirEntry> {
        let extended = self.metadata_of(id)?.extended_attributes.iter();
        let ea_size = ea_size(extended.map(|(name, value)| (name.len(), value.len())));
        Ok(DirEntry { ea_size, ..DirEntry::new(name, self.stat(id)?) })
    }

    /// The entry that a name denotes in a directory, as clients see it.
    pub(super) fn find(&self, dir: InodeId, name: &str) -> VfsResult<Option<DirEntry>> {
        self.record_examined(dir);
        match self.trees.current.find_ignoring_case(dir, name) {
            Some((name, _)) if StorageState::is_hidden(dir, &name) => Ok(None),
            Some((_, id)) if self.vacated_names.contains(&(dir, id)) => Ok(None),
            Some((name, id)) => self.entry(name, id).map(Some),
            None => Ok(None),
        }
    }

    /// The entries of a directory that clients see, unordered.
    pub(super) fn visible_entries(&self, dir: InodeId) -> impl Iterator<Item = (&String, InodeId)> {
        let is_visible = move |name: &str| is_listable(name) && !StorageState::is_hidden(dir, name);
        self.trees.current.entries(dir).filter(move |(name, _)| is_visible(name))
    }

    /// Changes the data of a file, and updates the count of used bytes.
    pub(super) fn change_data<T>(
        &mut self,
        id: InodeId,
        growth: impl FnOnce(&super::pages::FilePages) -> u64,
        change: impl FnOnce(&mut super::pages::FilePages, &mut super::tree::InodeMetadata) -> T,
    ) -> VfsResult<T> {
        let free = self.capacity.saturating_sub(self.used);
        let inode = self.inode_mut(id)?;
        let InodeBody::File(pages) = &mut inode.body else { return Err(VfsError::IsADirectory) };
        if growth(pages) > free {
            return Err(VfsError::NoSpace);
        }
        let before = pages.allocated_bytes();
        let result = change(pages, &mut inode.metadata);
        let after = pages.allocated_bytes();
        let write = inode.metadata.write;
        let change = inode.metadata.change;
        self.used = self.used + after - before;
        // A change of a stream counts as a change of its file.
        let file = self.file_of(id);
        if file != id
            && let Ok(file) = self.inode_mut(file)
        {
            file.metadata.write = write;
            file.metadata.change = change;
            if file.kind() == FileKind::File {
                metadata::set_attribute_flag(&mut file.metadata, FileAttributes::ARCHIVE, true);
            }
        }
        Ok(result)
    }

    /// Removes a name. With the last name, the streams of the object are removed, and so is the
    /// object itself unless it is open.
    pub(super) fn remove(&mut self, dir: InodeId, name: &str) {
        let Some(id) = self.trees.current.unlink(dir, name) else { return };
        if self.trees.current.links(id).is_empty() {
            self.remove_streams(id, &[]);
            self.remove_if_unreferenced(id);
        }
    }

    /// Removes the streams of a file, except those in `in_use`.
    pub(super) fn remove_streams(&mut self, file: InodeId, in_use: &[FileKey]) {
        let streams = self.trees.current.streams(file);
        let streams: Vec<(String, InodeId)> =
            streams.map(|(name, id)| (name.clone(), id)).collect();
        for (name, stream) in streams {
            if !in_use.contains(&self.key(stream)) {
                self.remove(file, &name);
            }
        }
    }

    /// Removes an object that has neither a name nor a descriptor.
    pub(super) fn remove_if_unreferenced(&mut self, id: InodeId) {
        let is_open = self.opens.get(&id).is_some_and(|count| *count > 0);
        let Some(inode) = self.trees.current.inodes.get(&id) else { return };
        if is_open || !inode.links.is_empty() || id == ROOT {
            return;
        }
        if let InodeBody::File(pages) = &inode.body {
            self.used -= pages.allocated_bytes();
        }
        self.trees.forget(id);
    }

    /// Simulates a power cut; see [`VolumeTrees::power_cut`].
    pub(super) fn power_cut(&mut self, survives: &mut dyn FnMut() -> bool) {
        self.trees.power_cut(survives);
        self.opens.clear();
        self.caches = self.caches.take().map(|_| HostCaches::default());
        self.boot += 1;
        self.counters.power_cuts += 1;
        let size = |inode: &Inode| match &inode.body {
            InodeBody::File(pages) => pages.allocated_bytes(),
            InodeBody::Directory(_) => 0,
        };
        self.used = self.trees.current.inodes.values().map(size).sum();
    }
}
