//! Apple's variant of FileIdBothDirectoryInformation, for clients that have negotiated
//! READ_DIR_ATTR. Apple's client describes the format in its sources (`netsmb/smb_2.h`).

use super::{DirectoryEntry, SHORT_NAME, encode_common, encode_name};
use crate::types::{AccessMask, FileAttributes};
use crate::wire::Writer;

/// Length of the stream `AFP_AfpInfo`.
pub const AFP_INFO_SIZE: u32 = 60;
const AFP_INFO_SIGNATURE: &[u8] = b"AFP\0";
const FINDER_INFO_OFFSET: usize = 16;

/// Type, creator, label and flags of a file, as macOS stores them. All zeros if there are none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FinderInfo([u8; 32]);

impl FinderInfo {
    /// The Finder info in the content of a stream `AFP_AfpInfo`. None if that is malformed.
    pub fn from_afp_info(stream: &[u8]) -> Option<FinderInfo> {
        if stream.len() < AFP_INFO_SIZE as usize || !stream.starts_with(AFP_INFO_SIGNATURE) {
            return None;
        }
        stream[FINDER_INFO_OFFSET..].first_chunk().copied().map(FinderInfo)
    }

    /// Writes the 16 bytes that a listing has room for.
    fn encode_compressed(&self, w: &mut Writer) {
        let type_creator_and_flags = &self.0[..10];
        let date_added = &self.0[20..24];
        let extended_flags = &self.0[24..26];
        w.bytes(type_creator_and_flags);
        w.bytes(extended_flags);
        w.bytes(date_added);
    }
}

/// What takes the place of EaSize and the short name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AppleAttributes {
    /// All access that the user can be granted to the file.
    pub maximal_access: AccessMask,
    pub resource_fork_size: u64,
    pub finder_info: FinderInfo,
}

pub(super) fn encode(entry: &DirectoryEntry, apple: &AppleAttributes, w: &mut Writer) {
    encode_common(entry, w);
    encode_name(entry, w, |w| {
        let is_reparse_point = entry.attributes.contains(FileAttributes::REPARSE_POINT);
        w.u32(if is_reparse_point { entry.reparse_tag } else { apple.maximal_access.0 });
        w.u16(SHORT_NAME as u16);
        w.u64(apple.resource_fork_size);
        apple.finder_info.encode_compressed(w);
        // The Unix mode. A Mac takes 0 for "unknown", and goes by the access rights.
        w.u16(0);
        w.u64(entry.file_id as u64);
    });
}
