//! The extended attribute in which a stream is stored, and the format of its value.

use holdfast_proto::types::FileKey;

use crate::hash::{fnv1a, mix};
use crate::name_translation::to_client_stream_name;

/// Prefix and suffix that Samba's `streams_xattr` adds to the names of streams.
const PREFIX: &str = "user.DosStream.";
const SUFFIX: &str = ":$DATA";
/// Prefix of continuation attributes, for content that does not fit into the first one.
const CONTINUATION_PREFIX: &str = "user.DosStreamExt.";

/// First bytes of a value that points to a file with the content.
const POINTER_MAGIC: &[u8] = b"\0holdfast stream\0";

/// Where the content of a stream is stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum StreamContent {
    /// In the attribute.
    Inline(Vec<u8>),
    /// In a file of its own.
    External(StreamPointer),
}

/// Location of a stream that is stored in a file of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct StreamPointer {
    /// The id that the owning file had when the stream got a file of its own. The directory is named after this id.
    pub(super) owner: u128,
    /// The id of the stream.
    pub(super) id: u64,
}

/// Name of the attribute for the stream `name`, which begins with a colon.
pub(super) fn attribute(name: &str) -> String {
    format!("{PREFIX}{}{SUFFIX}", name.strip_prefix(':').unwrap_or(name))
}

/// Name of the attribute in which Samba stores part `number` of a stream. The first part is 1.
pub(super) fn continuation_attribute(name: &str, number: u8) -> String {
    format!("{CONTINUATION_PREFIX}{number}.{}{SUFFIX}", name.strip_prefix(':').unwrap_or(name))
}

/// Name of the stream that is stored in this attribute, as it is spelt there. `None` for other attributes.
pub(super) fn stream_name(attribute: &str) -> Option<String> {
    let name = attribute.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
    Some(format!(":{name}"))
}

/// The name that clients and the rest of the server use for a stream. With `fruit:encoding = native`, Samba stores names
/// that clients cannot send, such as `:com.apple.metadata:_kMDItemUserTags`.
pub(super) fn client_name(stored_name: &str) -> String {
    format!(":{}", to_client_stream_name(stored_name.strip_prefix(':').unwrap_or(stored_name)))
}

/// The id of a stream that is stored in its attribute. It is computed from the file and the name.
pub(super) fn inline_stream_id(file: FileKey, name: &str) -> u64 {
    let bytes = file.file.to_le_bytes().into_iter().chain(name.bytes());
    // FNV-1a mixes the last bytes poorly.
    mix(fnv1a(bytes))
}

/// The key of a stream. Its upper half, with the inode, is that of the file.
pub(super) fn stream_key(file: FileKey, id: u64) -> FileKey {
    let inode = file.file >> 64 << 64;
    FileKey { file: inode | u128::from(id), ..file }
}

impl StreamContent {
    /// True if content that begins like this cannot be stored in an attribute, because it would be
    /// taken for a pointer.
    pub(super) fn is_ambiguous(content: &[u8]) -> bool {
        content.starts_with(POINTER_MAGIC)
    }

    /// Decodes the value of an attribute. Also returns the number of continuation attributes. The caller must check
    /// whether a pointer belongs to the file, because every copy of a file has the pointer, too.
    pub(super) fn decode(mut value: Vec<u8>) -> (StreamContent, u8) {
        let continuations = value.pop().unwrap_or(0);
        let pointer = value.strip_prefix(POINTER_MAGIC).and_then(|pointer| {
            let (owner, id) = pointer.split_first_chunk()?;
            let (id, []) = id.split_first_chunk()? else { return None };
            Some(StreamPointer { owner: u128::from_le_bytes(*owner), id: u64::from_le_bytes(*id) })
        });
        match pointer {
            Some(pointer) => (StreamContent::External(pointer), 0),
            None => (StreamContent::Inline(value), continuations),
        }
    }

    /// Encodes the value of the attribute.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut value = match self {
            StreamContent::Inline(content) => content.clone(),
            StreamContent::External(StreamPointer { owner, id }) => {
                [POINTER_MAGIC, &owner.to_le_bytes()[..], &id.to_le_bytes()[..]].concat()
            }
        };
        value.push(0);
        value
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::VolumeId;

    use super::*;

    const FILE: FileKey = FileKey { volume: VolumeId(3), file: 7 << 64 | 9 };

    #[test]
    fn attributes_are_named_as_samba_names_them() {
        let name = ":Zone.Identifier";
        assert_eq!(attribute(name), "user.DosStream.Zone.Identifier:$DATA");
        assert_eq!(stream_name(&attribute(name)).as_deref(), Some(name));
        assert_eq!(continuation_attribute(":a", 2), "user.DosStreamExt.2.a:$DATA");
        assert_eq!(stream_name("user.DOSATTRIB"), None);
        assert_eq!(stream_name(&continuation_attribute(":a", 1)), None);
    }

    #[test]
    fn values_are_read_back() {
        let external = StreamContent::External(StreamPointer { owner: FILE.file, id: u64::MAX });
        assert!(StreamContent::is_ambiguous(&external.encode()));
        for content in
            [StreamContent::Inline(Vec::new()), StreamContent::Inline(b"a\0".to_vec()), external]
        {
            assert_eq!(StreamContent::decode(content.encode()), (content, 0));
        }
        assert_eq!(StreamContent::Inline(b"ab".to_vec()).encode(), b"ab\0");
        assert_eq!(
            StreamContent::decode(b"ab\x02".to_vec()),
            (StreamContent::Inline(b"ab".to_vec()), 2)
        );
        assert_eq!(StreamContent::decode(Vec::new()), (StreamContent::Inline(Vec::new()), 0));
        let cut = [POINTER_MAGIC, &[1; 20]].concat();
        assert_eq!(
            StreamContent::decode([&cut[..], b"\0"].concat()),
            (StreamContent::Inline(cut), 0)
        );
    }

    #[test]
    fn streams_have_keys_of_their_own() {
        let keys = [":a", ":b", ":A"].map(|name| stream_key(FILE, inline_stream_id(FILE, name)));
        assert!(keys.iter().all(|key| *key != FILE && key.file >> 64 == 7));
        assert!(keys[0] != keys[1] && keys[0] != keys[2]);
        assert_ne!(
            inline_stream_id(FILE, ":a"),
            inline_stream_id(FileKey { file: FILE.file + 1, ..FILE }, ":a")
        );
    }
}
