//! Gives the copy of a file the external streams that its original has.
//!
//! The pointers of a file in a snapshot lead to the streams of the current file. Each copy therefore gets a directory of streams
//! under a new id. Its content counts as copied, as after the restoration of a whole volume.

use std::os::fd::BorrowedFd;

use rustix::fs::XattrFlags;
use rustix::io::Errno;

use super::attribute::{self, StreamContent, StreamPointer};
use super::external::{FINGERPRINT_ATTRIBUTE, stream_file_path};
use crate::local::fs_object::FsObject;
use crate::local::restore::ObjectMetadata;

/// A stream of an object whose content is in a file of its own.
pub struct ExternalStream {
    attribute: String,
    pointer: StreamPointer,
}

impl ExternalStream {
    pub fn all_of(object: &ObjectMetadata) -> Vec<ExternalStream> {
        let streams =
            object.attributes.iter().filter(|(name, _)| attribute::stream_name(name).is_some());
        let external =
            streams.filter_map(|(name, value)| match StreamContent::decode(value.clone()) {
                (StreamContent::External(pointer), _) => {
                    Some(ExternalStream { attribute: name.clone(), pointer })
                }
                (StreamContent::Inline(_), _) => None,
            });
        external.collect()
    }

    /// The file with the content, from the root of the volume.
    pub fn content_path(&self) -> String {
        stream_file_path(&self.pointer)
    }

    /// Lets `object` point to the directory of streams with the id `owner`.
    pub fn redirect(&mut self, object: &mut ObjectMetadata, owner: u128) {
        self.pointer.owner = owner;
        object
            .attributes
            .insert(self.attribute.clone(), StreamContent::External(self.pointer).encode());
    }

    pub fn remove_from(&self, object: &mut ObjectMetadata) {
        object.attributes.remove(&self.attribute);
    }

    /// Makes a file of content belong to every object that points to it.
    pub fn mark_as_copied(content: BorrowedFd<'_>) -> Result<(), Errno> {
        // No file has this fingerprint.
        FsObject::Open(content).set_attribute(FINGERPRINT_ATTRIBUTE, &[0], XattrFlags::empty())
    }
}
