//! State of the storage, and the checks that operations have to pass.

use std::collections::BTreeMap;

use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::types::{FileAttributes, FileKey, FileTime, Incarnation, NodeId, VolumeId};

use super::durable::Trees;
use super::host_caches::HostCaches;
use super::metadata;
use super::tree::{Body, Id, Metadata, Node, ROOT, STAGING, Tree};
use crate::name_rules::{is_own_folder, is_sayable};
use crate::{
    DirRef, Entry, FileKind, FileRef, FileStat, FileTimes, NameRefusal, VfsError, VfsResult,
    VolumePath, check_name, check_stream_name, ea_size, is_stream, shown_attributes,
};

/// Counts of operations and power cuts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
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
pub(super) struct State {
    pub(super) volume: VolumeId,
    pub(super) trees: Trees,
    pub(super) next_id: Id,
    /// Bytes that all pages together may occupy.
    pub(super) capacity: u64,
    /// Bytes that all pages together occupy.
    pub(super) used: u64,
    /// Number of open descriptors of each object.
    pub(super) opens: BTreeMap<Id, usize>,
    /// Number of power cuts. Operations and descriptors from before the last one are invalid.
    pub(super) boot: u64,
    /// The last incarnation of each node that was fenced.
    pub(super) fenced: BTreeMap<NodeId, Incarnation>,
    /// None if all hosts share one cache.
    pub(super) caches: Option<HostCaches>,
    /// Operations that were submitted and neither applied nor dropped.
    pub(super) in_flight: BTreeMap<(NodeId, Incarnation), usize>,
    pub(super) submitted: u64,
    pub(super) counters: Counters,
}

/// The key of an object of a volume.
pub(super) fn key_in(volume: VolumeId, id: Id) -> FileKey {
    FileKey { volume, file: u128::from(id) << 64 | u128::from(id) }
}

impl State {
    pub(super) fn new(volume: VolumeId, capacity: u64, at: FileTime) -> State {
        State {
            volume,
            trees: Trees::new(at),
            next_id: STAGING + 1,
            capacity,
            used: 0,
            opens: BTreeMap::new(),
            boot: 0,
            fenced: BTreeMap::new(),
            caches: None,
            in_flight: BTreeMap::new(),
            submitted: 0,
            counters: Counters::default(),
        }
    }

    /// The current tree.
    pub(super) fn seen(&mut self) -> &mut Tree {
        &mut self.trees.seen
    }

    /// The key of an object. The upper half of a stream's key is that of its file.
    pub(super) fn key(&self, id: Id) -> FileKey {
        let file = u128::from(self.file_of(id)) << 64 | u128::from(id);
        FileKey { volume: self.volume, file }
    }

    /// The id of the object with this key. The object need not exist.
    pub(super) fn id(key: FileKey) -> Id {
        key.file as Id
    }

    /// The file to which a stream belongs, or any other object itself. That object has the metadata.
    pub(super) fn file_of(&self, id: Id) -> Id {
        self.trees.seen.nodes.get(&id).and_then(|node| node.stream_of).unwrap_or(id)
    }

    pub(super) fn node(&self, id: Id) -> VfsResult<&Node> {
        self.trees.seen.nodes.get(&id).ok_or(VfsError::NotFound)
    }

    /// Metadata of an object. A stream has that of its file.
    pub(super) fn about(&self, id: Id) -> VfsResult<&Metadata> {
        Ok(&self.node(self.file_of(id))?.metadata)
    }

    pub(super) fn node_mut(&mut self, id: Id) -> VfsResult<&mut Node> {
        self.trees.seen.nodes.get_mut(&id).ok_or(VfsError::NotFound)
    }

    /// Adds an object that has no name yet.
    pub(super) fn add(&mut self, node: Node) -> Id {
        let id = self.next_id;
        self.next_id += 1;
        self.trees.seen.nodes.insert(id, node);
        id
    }

    /// The object at a path. `None` if there is none.
    pub(super) fn at_path(&self, path: &VolumePath) -> Option<Id> {
        path.components().try_fold(ROOT, |dir, name| self.trees.seen.exact(dir, name))
    }

    /// The object at a place, if it still has the key of the place.
    pub(super) fn at_place(&self, place: &FileRef) -> VfsResult<Id> {
        let found = self.at_path(&place.path);
        match found {
            Some(id) if self.key(id) == place.key => Ok(id),
            _ => {
                Err(VfsError::Replaced { expected: place.key, found: found.map(|id| self.key(id)) })
            }
        }
    }

    /// The id of a directory, if it still has the key of `dir`.
    pub(super) fn dir(&self, dir: &DirRef) -> VfsResult<Id> {
        let id = self.at_place(&dir.place())?;
        match self.node(id)?.kind() {
            FileKind::Directory => Ok(id),
            _ => Err(VfsError::NotADirectory),
        }
    }

    /// The object to which names like this one belong: a directory, or the file of a stream. Fails
    /// if it does not have the key of `dir` any more.
    pub(super) fn holder(&self, dir: &DirRef, name: &str) -> VfsResult<Id> {
        if is_stream(name) { self.at_place(&dir.place()) } else { self.dir(dir) }
    }

    /// True if `name` in `dir` is hidden from clients.
    pub(super) fn is_hidden(dir: Id, name: &str) -> bool {
        dir == ROOT && is_own_folder(name)
    }

    /// Fails for names that clients may not create in `dir`.
    pub(super) fn check_new_name(dir: Id, name: &str) -> VfsResult<()> {
        if is_stream(name) {
            return Ok(check_stream_name(name)?);
        }
        check_name(name)?;
        if State::is_hidden(dir, name) {
            return Err(VfsError::InvalidName(NameRefusal::Reserved));
        }
        Ok(())
    }

    /// All metadata of an object.
    pub(super) fn stat(&self, id: Id) -> VfsResult<FileStat> {
        self.note_examined(id);
        let node = self.node(id)?;
        let metadata = self.about(id)?;
        let (len, allocated) = match &node.body {
            Body::File(pages) => (pages.len(), pages.size().max(node.metadata.allocation)),
            Body::Directory(_) => (0, 0),
        };
        let links = if id == ROOT { 1 } else { self.node(self.file_of(id))?.places.len() };
        Ok(FileStat {
            key: self.key(id),
            file: self.key(self.file_of(id)),
            kind: node.kind(),
            len,
            allocated,
            times: FileTimes {
                creation: metadata.creation,
                access: metadata.access,
                write: metadata.write,
                change: metadata.change,
            },
            attributes: shown_attributes(node.kind(), metadata.attributes),
            reparse_tag: metadata
                .reparse_point
                .as_ref()
                .map_or(ReparseTag::NONE, |point| point.tag),
            links: u32::try_from(links).unwrap_or(u32::MAX),
        })
    }

    /// The entry for an existing name and its object.
    pub(super) fn entry(&self, name: String, id: Id) -> VfsResult<Entry> {
        let extended = self.about(id)?.extended.iter();
        let ea_size = ea_size(extended.map(|(name, value)| (name.len(), value.len())));
        Ok(Entry { name, stat: self.stat(id)?, ea_size })
    }

    /// The entry that a name denotes in a directory, as clients see it.
    pub(super) fn find(&self, dir: Id, name: &str) -> VfsResult<Option<Entry>> {
        self.note_examined(dir);
        match self.trees.seen.folded(dir, name) {
            Some((name, _)) if State::is_hidden(dir, &name) => Ok(None),
            Some((name, id)) => self.entry(name, id).map(Some),
            None => Ok(None),
        }
    }

    /// The entries of a directory that clients see, unordered.
    pub(super) fn visible(&self, dir: Id) -> impl Iterator<Item = (&String, Id)> {
        let shown = move |name: &str| is_sayable(name) && !State::is_hidden(dir, name);
        self.trees.seen.entries(dir).filter(move |(name, _)| shown(name))
    }

    /// Changes the data of a file, and updates the count of used bytes.
    pub(super) fn change_data<T>(
        &mut self,
        id: Id,
        growth: impl FnOnce(&super::pages::Pages) -> u64,
        change: impl FnOnce(&mut super::pages::Pages, &mut super::tree::Metadata) -> T,
    ) -> VfsResult<T> {
        let room = self.capacity.saturating_sub(self.used);
        let node = self.node_mut(id)?;
        let Body::File(pages) = &mut node.body else { return Err(VfsError::IsADirectory) };
        if growth(pages) > room {
            return Err(VfsError::NoSpace);
        }
        let before = pages.size();
        let result = change(pages, &mut node.metadata);
        let after = pages.size();
        let write = node.metadata.write;
        let change = node.metadata.change;
        self.used = self.used + after - before;
        // A change of a stream counts as a change of its file.
        let file = self.file_of(id);
        if file != id
            && let Ok(file) = self.node_mut(file)
        {
            file.metadata.write = write;
            file.metadata.change = change;
            if file.kind() == FileKind::File {
                metadata::mark(&mut file.metadata, FileAttributes::ARCHIVE, true);
            }
        }
        Ok(result)
    }

    /// Removes a name. With the last name, the streams of the object are removed, and so is the
    /// object itself unless it is open.
    pub(super) fn remove(&mut self, dir: Id, name: &str) {
        let Some(id) = self.trees.seen.unlink(dir, name) else { return };
        if self.trees.seen.places(id).is_empty() {
            self.remove_streams(id, &[]);
            self.collect(id);
        }
    }

    /// Removes the streams of a file, except those in `in_use`.
    pub(super) fn remove_streams(&mut self, file: Id, in_use: &[FileKey]) {
        let streams = self.trees.seen.streams(file);
        let streams: Vec<(String, Id)> = streams.map(|(name, id)| (name.clone(), id)).collect();
        for (name, stream) in streams {
            if !in_use.contains(&self.key(stream)) {
                self.remove(file, &name);
            }
        }
    }

    /// Removes an object that has neither a name nor a descriptor.
    pub(super) fn collect(&mut self, id: Id) {
        let is_open = self.opens.get(&id).is_some_and(|count| *count > 0);
        let Some(node) = self.trees.seen.nodes.get(&id) else { return };
        if is_open || !node.places.is_empty() || id == ROOT {
            return;
        }
        if let Body::File(pages) = &node.body {
            self.used -= pages.size();
        }
        self.trees.forget(id);
    }

    /// Simulates a power cut; see [`Trees::power_cut`].
    pub(super) fn power_cut(&mut self, keep: &mut dyn FnMut() -> bool) {
        self.trees.power_cut(keep);
        self.opens.clear();
        self.caches = self.caches.take().map(|_| HostCaches::default());
        self.boot += 1;
        self.counters.power_cuts += 1;
        let size = |node: &Node| match &node.body {
            Body::File(pages) => pages.size(),
            Body::Directory(_) => 0,
        };
        self.used = self.trees.seen.nodes.values().map(size).sum();
    }
}
