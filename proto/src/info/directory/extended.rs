//! The layouts with a field for the reparse tag: FileIdExtdDirectoryInformation and its variants ([MS-FSCC] 2.4.18 to
//! 2.4.21, 2.4.23). They differ in the sizes of their file ids, and in whether they have the 8.3 name.

use super::{
    DirectoryClass, DirectoryEntry, decode_common, decode_short_name, encode_common, encode_name,
    encode_short_name,
};
use crate::wire::{DecodeError, Reader, Writer};

fn has_64_bit_id(class: DirectoryClass) -> bool {
    !matches!(class, DirectoryClass::IdExtd | DirectoryClass::IdExtdBoth)
}

fn has_128_bit_id(class: DirectoryClass) -> bool {
    !matches!(class, DirectoryClass::Id64Extd | DirectoryClass::Id64ExtdBoth)
}

pub(super) fn encode(class: DirectoryClass, entry: &DirectoryEntry, w: &mut Writer) {
    encode_common(entry, w);
    encode_name(entry, w, |w| {
        w.u32(entry.ea_size);
        w.u32(entry.reparse_tag);
        if has_64_bit_id(class) {
            w.u64(entry.file_id as u64);
        }
        if has_128_bit_id(class) {
            w.bytes(&entry.file_id.to_le_bytes());
        }
        if class.has_short_name() {
            encode_short_name(entry, w);
        }
    });
}

pub(super) fn decode(
    class: DirectoryClass,
    r: &mut Reader<'_>,
) -> Result<DirectoryEntry, DecodeError> {
    let mut entry = decode_common(r)?;
    let length = r.u32()? as usize;
    entry.ea_size = r.u32()?;
    entry.reparse_tag = r.u32()?;
    if has_64_bit_id(class) {
        entry.file_id = u128::from(r.u64()?);
    }
    if has_128_bit_id(class) {
        entry.file_id = u128::from_le_bytes(r.array()?);
    }
    if class.has_short_name() {
        entry.short_name = decode_short_name(r)?;
    }
    entry.name = r.utf16(length)?;
    Ok(entry)
}
