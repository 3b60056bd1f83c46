//! The tree of a volume: objects by id, each with its names. Files may have several names (hard links).
//!
//! Pure: every change is a method that gets the time as an argument. Names are stored and compared
//! exactly, as in POSIX. To match a name without case, the whole directory is searched.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_proto::fsctl::ReparsePoint;
use holdfast_proto::types::{FileAttributes, FileTime};

use super::pages::Pages;
use crate::search::Search;
use crate::{FileKind, IntentMark, is_stream};

/// Id of an object. Ids are never used again.
pub(super) type Id = u64;

/// Id of the root.
pub(super) const ROOT: Id = 1;
/// Id of the staging folder.
pub(super) const STAGING: Id = 2;

/// Metadata of an object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Metadata {
    pub(super) attributes: FileAttributes,
    pub(super) creation: FileTime,
    pub(super) access: FileTime,
    pub(super) write: FileTime,
    pub(super) change: FileTime,
    pub(super) security: Option<Bytes>,
    pub(super) reparse_point: Option<ReparsePoint>,
    /// Extended attributes by name, as each was first spelt.
    pub(super) extended: BTreeMap<String, Bytes>,
    pub(super) mark: Option<IntentMark>,
    /// Allocated space in bytes.
    pub(super) allocation: u64,
}

impl Metadata {
    pub(super) fn new(at: FileTime) -> Metadata {
        Metadata {
            attributes: FileAttributes::NONE,
            creation: at,
            access: at,
            write: at,
            change: at,
            security: None,
            reparse_point: None,
            extended: BTreeMap::new(),
            mark: None,
            allocation: 0,
        }
    }
}

/// Data of a file, or names of a directory.
#[derive(Clone, Debug)]
pub(super) enum Body {
    File(Pages),
    Directory(BTreeMap<String, Id>),
}

/// An object.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) metadata: Metadata,
    pub(super) body: Body,
    /// Directory and name for each name of the object. Empty for the root and for objects that were
    /// removed while they were open.
    pub(super) places: BTreeSet<(Id, String)>,
    /// Named streams of the object.
    pub(super) streams: BTreeMap<String, Id>,
    /// The file to which the stream belongs.
    pub(super) stream_of: Option<Id>,
}

impl Node {
    pub(super) fn new(kind: FileKind, at: FileTime) -> Node {
        let body = match kind {
            FileKind::Directory => Body::Directory(BTreeMap::new()),
            _ => Body::File(Pages::default()),
        };
        let streams = BTreeMap::new();
        Node {
            metadata: Metadata::new(at),
            body,
            places: BTreeSet::new(),
            streams,
            stream_of: None,
        }
    }

    pub(super) fn kind(&self) -> FileKind {
        match self.body {
            Body::File(_) => FileKind::File,
            Body::Directory(_) => FileKind::Directory,
        }
    }
}

/// All objects.
#[derive(Clone, Debug, Default)]
pub(super) struct Tree {
    pub(super) nodes: BTreeMap<Id, Node>,
}

impl Tree {
    /// A root with a staging folder.
    pub(super) fn new(at: FileTime) -> Tree {
        let mut tree = Tree::default();
        tree.nodes.insert(ROOT, Node::new(FileKind::Directory, at));
        tree.nodes.insert(STAGING, Node::new(FileKind::Directory, at));
        tree.link(STAGING, ROOT, crate::name_rules::STAGING_FOLDER);
        tree
    }

    /// The names in a directory. Other objects have none.
    pub(super) fn entries(&self, dir: Id) -> impl Iterator<Item = (&String, Id)> {
        let entries = match self.nodes.get(&dir).map(|node| &node.body) {
            Some(Body::Directory(entries)) => Some(entries),
            _ => None,
        };
        entries.into_iter().flatten().map(|(name, id)| (name, *id))
    }

    /// The named streams of an object.
    pub(super) fn streams(&self, id: Id) -> impl Iterator<Item = (&String, Id)> {
        let streams = self.nodes.get(&id).map(|node| &node.streams);
        streams.into_iter().flatten().map(|(name, id)| (name, *id))
    }

    /// The object with exactly this name.
    pub(super) fn exact(&self, dir: Id, name: &str) -> Option<Id> {
        if is_stream(name) {
            return self.nodes.get(&dir)?.streams.get(name).copied();
        }
        match &self.nodes.get(&dir)?.body {
            Body::Directory(entries) => entries.get(name).copied(),
            Body::File(_) => None,
        }
    }

    /// The object that a client means by this name, with its real name. An exact match comes first.
    pub(super) fn folded(&self, dir: Id, name: &str) -> Option<(String, Id)> {
        if let Some(id) = self.exact(dir, name) {
            return Some((name.to_owned(), id));
        }
        let mut search = Search::new(name);
        self.entries(dir).chain(self.streams(dir)).for_each(|(name, _)| search.see(name));
        let found = search.found()?;
        let id = self.exact(dir, &found)?;
        Some((found, id))
    }

    /// Directory and name for each name of an object.
    pub(super) fn places(&self, id: Id) -> BTreeSet<(Id, String)> {
        self.nodes.get(&id).map(|node| node.places.clone()).unwrap_or_default()
    }

    /// The directory above a directory, or the file of a stream.
    pub(super) fn parent(&self, id: Id) -> Option<Id> {
        self.nodes.get(&id)?.places.first().map(|(dir, _)| *dir)
    }

    /// The map for names like this one.
    fn names_mut(&mut self, dir: Id, name: &str) -> Option<&mut BTreeMap<String, Id>> {
        let node = self.nodes.get_mut(&dir)?;
        match &mut node.body {
            _ if is_stream(name) => Some(&mut node.streams),
            Body::Directory(entries) => Some(entries),
            Body::File(_) => None,
        }
    }

    /// Gives an object a further name. The name must be free.
    pub(super) fn link(&mut self, id: Id, dir: Id, name: &str) {
        let names = self.names_mut(dir, name).expect("names are given in directories");
        let before = names.insert(name.to_owned(), id);
        assert!(before.is_none(), "the name was taken");
        if let Some(node) = self.nodes.get_mut(&id) {
            node.places.insert((dir, name.to_owned()));
        }
    }

    /// Removes a name, and returns the object that had it.
    pub(super) fn unlink(&mut self, dir: Id, name: &str) -> Option<Id> {
        let id = self.names_mut(dir, name)?.remove(name)?;
        if let Some(node) = self.nodes.get_mut(&id) {
            node.places.remove(&(dir, name.to_owned()));
        }
        Some(id)
    }

    /// Records that the names of a directory have changed.
    pub(super) fn touch(&mut self, dir: Id, at: FileTime) {
        if let Some(node) = self.nodes.get_mut(&dir) {
            node.metadata.write = at;
            node.metadata.change = at;
        }
    }

    /// True if `id` is `below` or a directory above it.
    pub(super) fn is_above(&self, id: Id, below: Id) -> bool {
        let mut todo = vec![below];
        while let Some(here) = todo.pop() {
            if here == id {
                return true;
            }
            todo.extend(self.places(here).into_iter().map(|(dir, _)| dir));
        }
        false
    }
}
