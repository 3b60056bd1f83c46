//! Files, their names and their streams ([MS-FSA] 2.1.1.3 to 2.1.1.5).

use std::collections::BTreeMap;

use holdfast_proto::NtStatus;

use super::Model;
use super::locks::Lock;
use super::step::{Attempt, Step, refuse};
use super::unflushed::UnflushedWrite;
use crate::event::{RequestId, Value};
use crate::operation::{FileKind, HandleId, LeaseId};
use crate::path::{Name, Path, fold};

/// A file is named after the request that created it. The order of concurrent requests then leaves no trace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct FileId(pub Option<RequestId>);

/// A link is named after the request that created it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct LinkId(pub Option<RequestId>);

pub(super) const ROOT: FileId = FileId(None);
const ROOT_LINK: LinkId = LinkId(None);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct StreamId {
    pub file: FileId,
    /// Folded. None for the content of a file, and for a directory itself.
    pub name: Option<Name>,
}

impl StreamId {
    pub fn main(file: FileId) -> StreamId {
        StreamId { file, name: None }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct File {
    pub kind: FileKind,
    pub creation_time: Value<u8>,
}

/// One name of a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Link {
    pub file: FileId,
    /// None for the root, and for a name that was replaced while it was open.
    pub parent: Option<FileId>,
    pub name: Name,
    pub delete_pending: bool,
    /// Set from the last close of a name that is to be deleted until its removal.
    pub last_close: Option<LastClose>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct LastClose {
    pub handle: HandleId,
    pub parent_lease: Option<LeaseId>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Stream {
    /// The name in its original case.
    pub name: Option<Name>,
    pub blocks: Vec<u8>,
    /// Writes that a failure may still undo, the oldest first.
    pub unflushed: Vec<UnflushedWrite>,
    pub locks: Vec<Lock>,
    pub delete_pending: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Tree {
    pub files: BTreeMap<FileId, File>,
    pub links: BTreeMap<LinkId, Link>,
    pub streams: BTreeMap<StreamId, Stream>,
}

impl Default for Tree {
    fn default() -> Tree {
        let mut tree =
            Tree { files: BTreeMap::new(), links: BTreeMap::new(), streams: BTreeMap::new() };
        tree.add_file(ROOT, FileKind::Directory);
        tree.add_link(ROOT_LINK, ROOT, None, '.');
        tree
    }
}

impl Tree {
    pub fn add_file(&mut self, file: FileId, kind: FileKind) {
        self.files.insert(file, File { kind, creation_time: Value::Any });
        self.streams.insert(StreamId::main(file), Stream::default());
    }

    pub fn add_link(&mut self, id: LinkId, file: FileId, parent: Option<FileId>, name: Name) {
        self.links.insert(id, Link { file, parent, name, delete_pending: false, last_close: None });
    }

    /// Removes a name, and with the last one its file.
    pub fn remove_link(&mut self, id: LinkId) {
        let file = self.links[&id].file;
        self.links.remove(&id);
        if self.links.values().all(|link| link.file != file) {
            self.files.remove(&file);
            self.streams.retain(|stream, _| stream.file != file);
        }
    }

    pub fn file_mut(&mut self, file: FileId) -> &mut File {
        self.files.get_mut(&file).expect("a file exists while it has a link")
    }

    pub fn link_mut(&mut self, link: LinkId) -> &mut Link {
        self.links.get_mut(&link).expect("a link exists while it is open")
    }

    pub fn stream_mut(&mut self, stream: StreamId) -> &mut Stream {
        self.streams.get_mut(&stream).expect("a stream exists while it is open")
    }

    /// A named stream is of the kind `File`, also if it belongs to a directory.
    pub fn kind(&self, stream: StreamId) -> FileKind {
        if stream.name.is_some() { FileKind::File } else { self.files[&stream.file].kind }
    }

    pub fn entries(&self, directory: FileId) -> impl Iterator<Item = (LinkId, Link)> {
        let links = self.links.iter().map(|(id, link)| (*id, *link));
        links.filter(move |(_, link)| link.parent == Some(directory))
    }

    pub fn find(&self, directory: FileId, name: Name) -> Option<LinkId> {
        self.entries(directory).find(|(_, link)| fold(link.name) == fold(name)).map(|(id, _)| id)
    }

    /// The link that the names of a path lead to.
    pub fn resolve(&self, names: &[Name]) -> Option<LinkId> {
        names.iter().try_fold(ROOT_LINK, |link, name| self.find(self.links[&link].file, *name))
    }

    /// The stream at `path`, if it exists.
    pub fn stream_at(&self, path: &Path) -> Option<StreamId> {
        let file = self.links[&self.resolve(&path.names)?].file;
        let stream = StreamId { file, name: path.stream.map(fold) };
        self.streams.contains_key(&stream).then_some(stream)
    }

    /// The path of a link from `ancestor`. None if the link is not beneath it.
    pub fn path_from(&self, ancestor: FileId, link: &Link) -> Option<Path> {
        let parent = link.parent?;
        if parent == ancestor {
            return Some(Path::default().join(link.name));
        }
        let parent_link = self.links.values().find(|link| link.file == parent)?;
        Some(self.path_from(ancestor, parent_link)?.join(link.name))
    }
}

impl Step<'_> {
    /// The directory that holds the last name of `path` ([MS-FSA] 2.1.5.1, phase 6).
    pub fn parent_of(&mut self, path: &Path) -> Attempt<FileId> {
        let mut directory = ROOT;
        for name in &path.names[..path.names.len().saturating_sub(1)] {
            let link = self.tree.find(directory, *name).map(|id| self.tree.links[&id]);
            let is_directory =
                |link: &Link| self.tree.files[&link.file].kind == FileKind::Directory;
            let Some(link) = link.filter(is_directory) else {
                return refuse(NtStatus::OBJECT_PATH_NOT_FOUND);
            };
            // Only after a deviation does such a directory have entries, which then stay usable.
            let is_refused =
                link.delete_pending && !(self.has_entries(StreamId::main(link.file)) && self.may());
            self.refuse_if(is_refused, NtStatus::DELETE_PENDING)?;
            directory = link.file;
        }
        Ok(directory)
    }
}

impl Model {
    /// The present path of an open. None if it is closed, or its file has no name.
    pub fn path_of(&self, handle: HandleId) -> Option<Path> {
        let open = self.opens.get(&handle)?;
        let path = self.tree.path_from(ROOT, &self.tree.links[&open.link])?;
        Some(Path { stream: self.tree.streams[&open.stream].name, ..path })
    }

    /// Every directory, file and named stream.
    pub fn paths(&self) -> Vec<(Path, FileKind)> {
        let mut paths = vec![(Path::default(), FileKind::Directory)];
        for link in self.tree.links.values() {
            let Some(path) = self.tree.path_from(ROOT, link) else { continue };
            for (id, stream) in self.tree.streams.iter().filter(|(id, _)| id.file == link.file) {
                paths.push((Path { stream: stream.name, ..path.clone() }, self.tree.kind(*id)));
            }
        }
        paths
    }
}
