//! The tree of a volume: objects by id, each with its names. Files may have several names (hard links).
//!
//! Pure: every change is a method that gets the time as an argument. Names are stored and compared exactly, as in
//! POSIX. To match a name case-insensitively, the whole directory is searched.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_proto::fsctl::ReparsePoint;
use holdfast_proto::types::{FileAttributes, FileTime};

use super::pages::FilePages;
use crate::search::NameSearch;
use crate::{FileKind, IntentMarker, LinkTarget, is_stream};

/// Id of an object. Ids are never reused.
pub(super) type InodeId = u64;

/// Id of the root.
pub(super) const ROOT: InodeId = 1;
/// Id of the staging directory.
pub(super) const STAGING: InodeId = 2;

/// Metadata of an object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct InodeMetadata {
    pub(super) attributes: FileAttributes,
    pub(super) creation: FileTime,
    pub(super) access: FileTime,
    pub(super) write: FileTime,
    pub(super) change: FileTime,
    pub(super) security: Option<Bytes>,
    pub(super) reparse_point: Option<ReparsePoint>,
    /// Set for a symbolic link of the host.
    pub(super) link_target: Option<LinkTarget>,
    /// Extended attributes by name, as each was first spelt.
    pub(super) extended_attributes: BTreeMap<String, Bytes>,
    pub(super) marker: Option<IntentMarker>,
    /// Allocated space in bytes.
    pub(super) allocation: u64,
}

impl InodeMetadata {
    pub(super) fn new(now: FileTime) -> InodeMetadata {
        InodeMetadata {
            attributes: FileAttributes::NONE,
            creation: now,
            access: now,
            write: now,
            change: now,
            security: None,
            reparse_point: None,
            link_target: None,
            extended_attributes: BTreeMap::new(),
            marker: None,
            allocation: 0,
        }
    }
}

/// Data of a file, or names of a directory.
#[derive(Clone, Debug)]
pub(super) enum InodeBody {
    File(FilePages),
    Directory(BTreeMap<String, InodeId>),
}

/// An object.
#[derive(Clone, Debug)]
pub(super) struct Inode {
    pub(super) metadata: InodeMetadata,
    pub(super) body: InodeBody,
    /// Directory and name for each name of the object. Empty for the root and for objects that were
    /// removed while they were open.
    pub(super) links: BTreeSet<(InodeId, String)>,
    /// Named streams of the object.
    pub(super) streams: BTreeMap<String, InodeId>,
    /// The file to which the stream belongs.
    pub(super) stream_of: Option<InodeId>,
}

impl Inode {
    pub(super) fn new(kind: FileKind, now: FileTime) -> Inode {
        let body = match kind {
            FileKind::Directory => InodeBody::Directory(BTreeMap::new()),
            _ => InodeBody::File(FilePages::default()),
        };
        let streams = BTreeMap::new();
        Inode {
            metadata: InodeMetadata::new(now),
            body,
            links: BTreeSet::new(),
            streams,
            stream_of: None,
        }
    }

    pub(super) fn kind(&self) -> FileKind {
        match self.body {
            InodeBody::File(_) if self.metadata.link_target.is_some() => FileKind::Symlink,
            InodeBody::File(_) => FileKind::File,
            InodeBody::Directory(_) => FileKind::Directory,
        }
    }
}

/// All objects.
#[derive(Clone, Debug, Default)]
pub(super) struct InodeTree {
    pub(super) inodes: BTreeMap<InodeId, Inode>,
}

impl InodeTree {
    /// A root with a staging directory.
    pub(super) fn new(now: FileTime) -> InodeTree {
        let mut tree = InodeTree::default();
        tree.inodes.insert(ROOT, Inode::new(FileKind::Directory, now));
        tree.inodes.insert(STAGING, Inode::new(FileKind::Directory, now));
        tree.link(STAGING, ROOT, crate::name_rules::STAGING_DIRECTORY);
        tree
    }

    /// The names in a directory. Other objects have none.
    pub(super) fn entries(&self, dir: InodeId) -> impl Iterator<Item = (&String, InodeId)> {
        let entries = match self.inodes.get(&dir).map(|inode| &inode.body) {
            Some(InodeBody::Directory(entries)) => Some(entries),
            _ => None,
        };
        entries.into_iter().flatten().map(|(name, id)| (name, *id))
    }

    /// The named streams of an object.
    pub(super) fn streams(&self, id: InodeId) -> impl Iterator<Item = (&String, InodeId)> {
        let streams = self.inodes.get(&id).map(|inode| &inode.streams);
        streams.into_iter().flatten().map(|(name, id)| (name, *id))
    }

    /// The object with exactly this name.
    pub(super) fn find_exact(&self, dir: InodeId, name: &str) -> Option<InodeId> {
        if is_stream(name) {
            return self.inodes.get(&dir)?.streams.get(name).copied();
        }
        match &self.inodes.get(&dir)?.body {
            InodeBody::Directory(entries) => entries.get(name).copied(),
            InodeBody::File(_) => None,
        }
    }

    /// The object that matches a client's name, with its stored name. An exact match comes first.
    pub(super) fn find_ignoring_case(&self, dir: InodeId, name: &str) -> Option<(String, InodeId)> {
        if let Some(id) = self.find_exact(dir, name) {
            return Some((name.to_owned(), id));
        }
        let mut search = NameSearch::new(name);
        self.entries(dir).chain(self.streams(dir)).for_each(|(name, _)| search.consider(name));
        let found = search.into_match()?;
        let id = self.find_exact(dir, &found)?;
        Some((found, id))
    }

    /// Directory and name for each name of an object.
    pub(super) fn links(&self, id: InodeId) -> BTreeSet<(InodeId, String)> {
        self.inodes.get(&id).map(|inode| inode.links.clone()).unwrap_or_default()
    }

    /// The directory above a directory, or the file of a stream.
    pub(super) fn parent(&self, id: InodeId) -> Option<InodeId> {
        self.inodes.get(&id)?.links.first().map(|(dir, _)| *dir)
    }

    /// The map in `dir` that `name` belongs in: its streams or its entries.
    fn names_mut(&mut self, dir: InodeId, name: &str) -> Option<&mut BTreeMap<String, InodeId>> {
        let inode = self.inodes.get_mut(&dir)?;
        match &mut inode.body {
            _ if is_stream(name) => Some(&mut inode.streams),
            InodeBody::Directory(entries) => Some(entries),
            InodeBody::File(_) => None,
        }
    }

    /// Adds a hard link to an object. The name must be free.
    pub(super) fn link(&mut self, id: InodeId, dir: InodeId, name: &str) {
        let names = self.names_mut(dir, name).expect("names are given in directories");
        let before = names.insert(name.to_owned(), id);
        assert!(before.is_none(), "the name was taken");
        if let Some(inode) = self.inodes.get_mut(&id) {
            inode.links.insert((dir, name.to_owned()));
        }
    }

    /// Removes a name, and returns the object that had it.
    pub(super) fn unlink(&mut self, dir: InodeId, name: &str) -> Option<InodeId> {
        let id = self.names_mut(dir, name)?.remove(name)?;
        if let Some(inode) = self.inodes.get_mut(&id) {
            inode.links.remove(&(dir, name.to_owned()));
        }
        Some(id)
    }

    /// Records that the names of a directory have changed.
    pub(super) fn touch(&mut self, dir: InodeId, now: FileTime) {
        if let Some(inode) = self.inodes.get_mut(&dir) {
            inode.metadata.write = now;
            inode.metadata.change = now;
        }
    }

    /// True if `id` is `descendant` or a directory above it.
    pub(super) fn is_ancestor_or_self(&self, id: InodeId, descendant: InodeId) -> bool {
        let mut todo = vec![descendant];
        while let Some(here) = todo.pop() {
            if here == id {
                return true;
            }
            todo.extend(self.links(here).into_iter().map(|(dir, _)| dir));
        }
        false
    }
}
