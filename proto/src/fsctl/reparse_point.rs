//! FSCTL_GET_REPARSE_POINT, FSCTL_SET_REPARSE_POINT and FSCTL_DELETE_REPARSE_POINT: a
//! REPARSE_DATA_BUFFER, or a REPARSE_GUID_DATA_BUFFER ([MS-FSCC] 2.1.2).

use bytes::Bytes;

use super::FsctlPayload;
use crate::types::Guid;
use crate::wire::{DecodeError, Reader, Writer, open_enum};

/// Length of the tag, the length field and two reserved bytes.
const HEAD: usize = 8;
/// Bit of all tags that Microsoft has assigned ([MS-FSCC] 2.1.2.1).
const MICROSOFT: u32 = 0x8000_0000;
const SYMLINK_FLAG_RELATIVE: u32 = 1;

open_enum! {
    /// Type of a reparse point, which defines the format of its data ([MS-FSCC] 2.1.2.1).
    ReparseTag: u32 {
        /// No reparse point.
        NONE = 0x0000_0000;
        RESERVED_ONE = 0x0000_0001;
        NFS = 0x8000_0014;
        MOUNT_POINT = 0xA000_0003;
        SYMLINK = 0xA000_000C;
        LX_SYMLINK = 0xA000_001D;
    }
}

impl ReparseTag {
    /// False for tags of other vendors, whose data is identified by a GUID.
    pub fn is_microsofts(self) -> bool {
        self.0 & MICROSOFT != 0
    }

    /// True for values that no reparse point can have.
    pub fn is_reserved(self) -> bool {
        self.0 <= ReparseTag::RESERVED_ONE.0
    }
}

/// Content of a reparse point.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReparsePoint {
    /// Type of the reparse point.
    pub tag: ReparseTag,
    /// GUID of the vendor. Present if and only if the tag is not Microsoft's.
    pub guid: Option<Guid>,
    /// Data in the format that the tag defines.
    pub data: Bytes,
}

impl ReparsePoint {
    /// The reparse point for a symbolic link.
    pub fn symbolic_link(link: &SymbolicLink) -> ReparsePoint {
        let mut w = Writer::new();
        link.encode(&mut w);
        ReparsePoint { tag: ReparseTag::SYMLINK, guid: None, data: w.into_bytes() }
    }

    /// The symbolic link, if the reparse point is one.
    pub fn as_symbolic_link(&self) -> Option<SymbolicLink> {
        let is_link = self.tag == ReparseTag::SYMLINK;
        is_link.then(|| SymbolicLink::decode(&mut Reader::of(&self.data)).ok()).flatten()
    }

    /// Length of everything before the data, in bytes.
    pub fn head_size(&self) -> usize {
        if self.tag.is_microsofts() { HEAD } else { HEAD + 16 }
    }

    /// Length of the whole reparse point, in bytes.
    pub fn size(&self) -> usize {
        self.head_size() + self.data.len()
    }
}

impl FsctlPayload for ReparsePoint {
    fn decode_from(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let tag = ReparseTag(r.u32()?);
        let length = usize::from(r.u16()?);
        r.skip(2)?;
        let guid = (!tag.is_microsofts()).then(|| r.guid()).transpose()?;
        Ok(ReparsePoint { tag, guid, data: r.sub(length)?.shared() })
    }

    fn encode(&self, w: &mut Writer) {
        w.u32(self.tag.0);
        w.u16(self.data.len() as u16);
        w.u16(0);
        if !self.tag.is_microsofts() {
            w.guid(self.guid.unwrap_or_default());
        }
        w.bytes(&self.data);
    }
}

/// Target of a symbolic link ([MS-FSCC] 2.1.2.4).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SymbolicLink {
    /// The target.
    pub substitute_name: String,
    /// The target in a form for people.
    pub print_name: String,
    /// True if the target is relative to the directory that contains the link.
    pub relative: bool,
}

impl SymbolicLink {
    /// Reads the data of the reparse point: everything that is left in `r`.
    pub fn decode(r: &mut Reader<'_>) -> Result<SymbolicLink, DecodeError> {
        let substitute = (usize::from(r.u16()?), usize::from(r.u16()?));
        let print = (usize::from(r.u16()?), usize::from(r.u16()?));
        let flags = r.u32()?;
        let names = r.sub(r.remaining())?;
        Ok(SymbolicLink {
            substitute_name: names.at(substitute.0, substitute.1)?.text()?,
            print_name: names.at(print.0, print.1)?.text()?,
            relative: flags & SYMLINK_FLAG_RELATIVE != 0,
        })
    }

    /// Writes the data of the reparse point.
    pub fn encode(&self, w: &mut Writer) {
        let substitute_offset = w.slot16();
        let substitute_length = w.slot16();
        let print_offset = w.slot16();
        let print_length = w.slot16();
        w.u32(if self.relative { SYMLINK_FLAG_RELATIVE } else { 0 });
        let substitute = w.measured(|w| w.utf16(&self.substitute_name));
        let print = w.measured(|w| w.utf16(&self.print_name));
        w.fill16(substitute_offset, 0);
        w.fill16(substitute_length, substitute);
        w.fill16(print_offset, substitute);
        w.fill16(print_length, print);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_symbolic_link_has_a_target() {
        let link = SymbolicLink {
            substitute_name: "..\\a".into(),
            print_name: "a".into(),
            relative: true,
        };
        let point = ReparsePoint::symbolic_link(&link);
        assert_eq!(point.to_bytes().len(), point.size());
        assert_eq!(ReparsePoint::decode(&point.to_bytes()), Ok(point.clone()));
        assert_eq!(point.as_symbolic_link(), Some(link));
        for length in 0..point.data.len() {
            let cut = ReparsePoint { data: point.data.slice(..length), ..point.clone() };
            assert_eq!(cut.as_symbolic_link(), None, "{length}");
        }
        assert_eq!(ReparsePoint { tag: ReparseTag::NFS, ..point }.as_symbolic_link(), None);
    }

    #[test]
    fn tags_of_other_vendors_have_a_guid() {
        let other = ReparsePoint {
            tag: ReparseTag(0x55),
            guid: Some(Guid([7; 16])),
            data: Bytes::from_static(b"data"),
        };
        assert_eq!((other.head_size(), other.size()), (24, 28));
        assert_eq!(ReparsePoint::decode(&other.to_bytes()), Ok(other));
    }
}
