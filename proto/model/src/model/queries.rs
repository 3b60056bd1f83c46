//! QUERY_INFO and QUERY_DIRECTORY.

use holdfast_proto::types::AccessMask;

use super::step::{ModelStep, StepResult};
use super::tree::{FileLink, StreamId};
use crate::deviation::Deviation;
use crate::event::{HistoryRequestId, ListingEntry, ModelFileInfo, ModelResponse, ModelValue};
use crate::operation::{HistoryHandleId, ModelFileKind};

impl ModelStep<'_> {
    pub fn size_of(&self, stream: StreamId) -> ModelValue<usize> {
        match self.tree.kind(stream) {
            ModelFileKind::File => ModelValue::Is(self.tree.streams[&stream].blocks.len()),
            ModelFileKind::Directory => ModelValue::Any,
        }
    }

    /// [MS-FSA] 2.1.5.12.6 and 2.1.5.12.27.
    pub fn query(&mut self, id: HistoryRequestId, handle: HistoryHandleId) -> ModelResponse {
        let is_directory = self.tree.kind(self.opens[&handle].stream) == ModelFileKind::Directory;
        let has_any_links = is_directory && self.deviates(Deviation::DirectoryLinkCount);
        let open = &self.opens[&handle];
        let file = &self.tree.files[&open.stream.file];
        let is_live = |link: &&FileLink| link.file == open.stream.file && !link.delete_pending;
        let links = (self.tree.links.values().filter(is_live).count()
            + self.tree.recycled_links(open.stream.file)) as u32;
        let delete_pending = match open.stream.name {
            Some(_) => self.tree.streams[&open.stream].delete_pending,
            None => self.tree.links[&open.link].delete_pending,
        };
        ModelResponse::Info(ModelFileInfo {
            size: self.size_of(open.stream),
            links: if has_any_links { ModelValue::Any } else { ModelValue::Is(links) },
            delete_pending: ModelValue::Is(delete_pending || links == 0),
            creation_time: file.creation_time,
            write_time: self.write_time(id, open.stream.file),
            attributes: file.attributes,
        })
    }

    /// The named streams of a file ([MS-FSA] 2.1.5.12.29).
    pub fn list_streams(&self, handle: HistoryHandleId) -> ModelResponse {
        let file = self.opens[&handle].stream.file;
        let streams = self.tree.streams.iter().filter(|(id, _)| id.file == file);
        let entries = streams.filter_map(|(id, stream)| {
            Some(ListingEntry {
                name: stream.name?,
                kind: ModelFileKind::File,
                size: self.size_of(*id),
            })
        });
        sorted(entries.collect())
    }

    /// [MS-FSA] 2.1.5.6.3.
    pub fn list(&mut self, handle: HistoryHandleId) -> StepResult<ModelResponse> {
        self.require(handle, AccessMask::READ_DATA)?;
        let entries = self.tree.entries(self.opens[&handle].stream.file).map(|(_, link)| {
            let stream = StreamId::main(link.file);
            // A directory has a copy of the size, which is updated at a close by that name ([MS-FSA] 2.1.4.19).
            let is_open = self.opens.values().any(|open| open.stream == stream);
            let size = if is_open { ModelValue::Any } else { self.size_of(stream) };
            ListingEntry { name: link.name, kind: self.tree.kind(stream), size }
        });
        Ok(sorted(entries.collect()))
    }
}

fn sorted(mut entries: Vec<ListingEntry>) -> ModelResponse {
    entries.sort();
    ModelResponse::Entries(entries)
}
