//! Draws attributes, permissions, appends and watches of metadata.

use holdfast_proto::types::{AccessMask, FileAttributes};

use super::HistoryGenerator;
use crate::history::ServerFeature;
use crate::operation::{HandleOperation, HistoryHandleId, ModelFileKind, WatchFilter};

impl HistoryGenerator<'_> {
    pub(super) fn uses(&self, feature: ServerFeature) -> bool {
        self.profile.features.contains(&feature)
    }

    /// The attributes in a CREATE.
    pub(super) fn initial_attributes(&mut self, kind: ModelFileKind) -> FileAttributes {
        let has_attributes =
            self.uses(ServerFeature::Attributes) && kind == ModelFileKind::File && self.percent(30);
        if has_attributes { self.attributes() } else { FileAttributes::NONE }
    }

    pub(super) fn attributes(&mut self) -> FileAttributes {
        self.pick(&[
            FileAttributes::NONE,
            FileAttributes::NONE,
            FileAttributes::READONLY,
            FileAttributes::HIDDEN,
            FileAttributes::READONLY | FileAttributes::HIDDEN,
        ])
    }

    pub(super) fn deny(&mut self) -> HandleOperation {
        HandleOperation::Deny(self.pick(&[
            AccessMask::NONE,
            AccessMask::NONE,
            AccessMask::READ_DATA,
            AccessMask::WRITE_DATA,
        ]))
    }

    /// The first request of an open decides what it watches ([MS-FSA] 2.1.5.11), so all of them are the same.
    pub(super) fn watch(&self, handle: HistoryHandleId) -> HandleOperation {
        let filter = match self.uses(ServerFeature::MetadataWatches) && !handle.0.is_multiple_of(3)
        {
            true => WatchFilter::Metadata,
            false => WatchFilter::Names,
        };
        HandleOperation::Watch { tree: handle.0.is_multiple_of(2), filter }
    }
}
