//! Files, their names and their streams ([MS-FSA] 2.1.1.3 to 2.1.1.5).

use std::collections::BTreeMap;

use holdfast_proto::NtStatus;
use holdfast_proto::types::{AccessMask, FileAttributes};

use super::ServerModel;
use super::copy_on_write::CopyOnWrite;
use super::locks::RangeLock;
use super::step::{ModelStep, StepResult, refuse};
use super::unacknowledged::UnacknowledgedChange;
use super::unflushed::UnflushedWrite;
use super::write_times::ExplicitWriteTime;
use crate::event::{HistoryRequestId, ModelValue};
use crate::operation::{HistoryHandleId, ModelFileKind, ModelLeaseId};
use crate::path::{ModelPath, NameLetter, fold};

/// Files and links are named after the request that created them. The order of concurrent requests then leaves no trace.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ObjectOrigin {
    request: HistoryRequestId,
    /// The CREATE of a stream creates another file if the first one is renamed before it has the stream.
    attempt: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct FileId(Option<ObjectOrigin>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct LinkId(Option<ObjectOrigin>);

pub(super) const ROOT: FileId = FileId(None);
const ROOT_LINK: LinkId = LinkId(None);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct StreamId {
    pub file: FileId,
    /// Folded. None for the content of a file, and for a directory itself.
    pub name: Option<NameLetter>,
}

impl StreamId {
    pub fn main(file: FileId) -> StreamId {
        StreamId { file, name: None }
    }

    /// True if `main` is the content of a file, and this is one of its named streams.
    pub fn is_named_stream_of(self, main: StreamId) -> bool {
        self.name.is_some() && main == StreamId::main(self.file)
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct ModelFile {
    pub kind: ModelFileKind,
    pub creation_time: ModelValue<u8>,
    /// None if the last write time is one that the server has chosen.
    pub write_time: Option<ExplicitWriteTime>,
    pub attributes: FileAttributes,
    /// What the access control list denies.
    pub denied: AccessMask,
}

/// One name of a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct FileLink {
    pub file: FileId,
    /// None for the root, and for a name that was replaced while it was open.
    pub parent: Option<FileId>,
    pub name: NameLetter,
    pub delete_pending: bool,
    /// Set from the last close of a name that is to be deleted until its removal.
    pub last_close: Option<LastClose>,
    /// The pending deletion bypasses the recycle bin.
    pub is_temporary: bool,
}

impl FileLink {
    /// True if a rename has given the name to another file while it was open.
    pub fn is_replaced(&self) -> bool {
        self.parent.is_none() && self.file != ROOT
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct LastClose {
    pub handle: HistoryHandleId,
    pub parent_lease: Option<ModelLeaseId>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct DataStream {
    /// The name in its original case.
    pub name: Option<NameLetter>,
    pub blocks: Vec<u8>,
    /// Writes that a failure may still undo, the oldest first.
    pub unflushed: Vec<UnflushedWrite>,
    /// Changes that a power cut of the storage may still undo, the oldest first.
    pub unacknowledged: Vec<UnacknowledgedChange>,
    pub locks: Vec<RangeLock>,
    pub delete_pending: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct FileTree {
    pub files: CopyOnWrite<BTreeMap<FileId, ModelFile>>,
    pub links: CopyOnWrite<BTreeMap<LinkId, FileLink>>,
    pub streams: CopyOnWrite<BTreeMap<StreamId, DataStream>>,
    /// The links in the recycle bin, sorted.
    pub recycled: CopyOnWrite<Vec<(FileId, ModelPath)>>,
}

impl Default for FileTree {
    fn default() -> FileTree {
        let mut tree = FileTree {
            files: CopyOnWrite::default(),
            links: CopyOnWrite::default(),
            streams: CopyOnWrite::default(),
            recycled: CopyOnWrite::default(),
        };
        tree.add_file(ROOT, ModelFileKind::Directory);
        tree.add_link(ROOT_LINK, ROOT, None, '.');
        tree
    }
}

impl FileTree {
    /// The ids for a file and a link that `request` creates.
    pub fn unused_ids(&self, request: HistoryRequestId) -> (FileId, LinkId) {
        let mut origin = ObjectOrigin { request, attempt: 0 };
        while self.files.contains_key(&FileId(Some(origin))) {
            origin.attempt += 1;
        }
        (FileId(Some(origin)), LinkId(Some(origin)))
    }

    pub fn add_file(&mut self, file: FileId, kind: ModelFileKind) {
        self.files.insert(
            file,
            ModelFile {
                kind,
                creation_time: ModelValue::Any,
                write_time: None,
                attributes: FileAttributes::NONE,
                denied: AccessMask::NONE,
            },
        );
        self.streams.insert(StreamId::main(file), DataStream::default());
    }

    pub fn add_link(&mut self, id: LinkId, file: FileId, parent: Option<FileId>, name: NameLetter) {
        self.links.insert(
            id,
            FileLink {
                file,
                parent,
                name,
                delete_pending: false,
                last_close: None,
                is_temporary: false,
            },
        );
    }

    /// Removes a name, and with the last one its file.
    pub fn remove_link(&mut self, id: LinkId) {
        let file = self.links[&id].file;
        self.links.remove(&id);
        if self.links.values().all(|link| link.file != file) && self.recycled_links(file) == 0 {
            self.files.remove(&file);
            self.streams.retain(|stream, _| stream.file != file);
        }
    }

    pub fn recycled_links(&self, file: FileId) -> usize {
        self.recycled.iter().filter(|(recycled, _)| *recycled == file).count()
    }

    pub fn file_mut(&mut self, file: FileId) -> &mut ModelFile {
        self.files.get_mut(&file).expect("a file exists while it has a link")
    }

    pub fn link_mut(&mut self, link: LinkId) -> &mut FileLink {
        self.links.get_mut(&link).expect("a link exists while it is open")
    }

    pub fn stream_mut(&mut self, stream: StreamId) -> &mut DataStream {
        self.streams.get_mut(&stream).expect("a stream exists while it is open")
    }

    /// A named stream is of the kind `File`, also if it belongs to a directory.
    pub fn kind(&self, stream: StreamId) -> ModelFileKind {
        if stream.name.is_some() { ModelFileKind::File } else { self.files[&stream.file].kind }
    }

    pub fn entries(&self, directory: FileId) -> impl Iterator<Item = (LinkId, FileLink)> {
        let links = self.links.iter().map(|(id, link)| (*id, *link));
        links.filter(move |(_, link)| link.parent == Some(directory))
    }

    pub fn find(&self, directory: FileId, name: NameLetter) -> Option<LinkId> {
        self.entries(directory).find(|(_, link)| fold(link.name) == fold(name)).map(|(id, _)| id)
    }

    /// The link that the names of a path lead to.
    pub fn resolve(&self, names: &[NameLetter]) -> Option<LinkId> {
        names.iter().try_fold(ROOT_LINK, |link, name| self.find(self.links[&link].file, *name))
    }

    /// The stream at `path`, if it exists.
    pub fn stream_at(&self, path: &ModelPath) -> Option<StreamId> {
        let file = self.links[&self.resolve(&path.names)?].file;
        let stream = StreamId { file, name: path.stream.map(fold) };
        self.streams.contains_key(&stream).then_some(stream)
    }

    /// The path of a link from `ancestor`. None if the link is not beneath it.
    pub fn path_from(&self, ancestor: FileId, link: &FileLink) -> Option<ModelPath> {
        let parent = link.parent?;
        if parent == ancestor {
            return Some(ModelPath::default().join(link.name));
        }
        let parent_link = self.links.values().find(|link| link.file == parent)?;
        Some(self.path_from(ancestor, parent_link)?.join(link.name))
    }
}

impl ModelStep<'_> {
    /// The directory that holds the last name of `path` ([MS-FSA] 2.1.5.1, phase 6).
    pub fn parent_of(&mut self, path: &ModelPath) -> StepResult<FileId> {
        let mut directory = ROOT;
        for name in &path.names[..path.names.len().saturating_sub(1)] {
            let link = self.tree.find(directory, *name).map(|id| self.tree.links[&id]);
            let is_directory =
                |link: &FileLink| self.tree.files[&link.file].kind == ModelFileKind::Directory;
            let Some(link) = link.filter(is_directory) else {
                return refuse(NtStatus::OBJECT_PATH_NOT_FOUND);
            };
            // Only after a deviation does such a directory have entries, which then stay usable.
            let is_refused = link.delete_pending
                && !(self.has_entries(StreamId::main(link.file)) && self.either_way());
            self.refuse_if(is_refused, NtStatus::DELETE_PENDING)?;
            directory = link.file;
        }
        Ok(directory)
    }
}

impl ServerModel {
    /// The current path of an open. None if it is closed, or its file has no name.
    pub fn path_of(&self, handle: HistoryHandleId) -> Option<ModelPath> {
        let open = self.opens.get(&handle)?;
        let path = self.tree.path_from(ROOT, &self.tree.links[&open.link])?;
        Some(ModelPath { stream: self.tree.streams[&open.stream].name, ..path })
    }

    /// Every directory, file and named stream.
    pub fn paths(&self) -> Vec<(ModelPath, ModelFileKind)> {
        let mut paths = vec![(ModelPath::default(), ModelFileKind::Directory)];
        for link in self.tree.links.values() {
            let Some(path) = self.tree.path_from(ROOT, link) else { continue };
            for (id, stream) in self.tree.streams.iter().filter(|(id, _)| id.file == link.file) {
                paths
                    .push((ModelPath { stream: stream.name, ..path.clone() }, self.tree.kind(*id)));
            }
        }
        paths
    }
}
