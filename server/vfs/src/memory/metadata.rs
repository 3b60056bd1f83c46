//! Metadata of objects.

use bytes::Bytes;
use holdfast_proto::fsctl::ReparsePoint;
use holdfast_proto::types::{FileAttributes, FileTime};

use super::tree::InodeMetadata;
use crate::name_rules::check_attribute_name;
use crate::{FSCTL_ATTRIBUTES, SETTABLE_ATTRIBUTES, VfsError, VfsResult};

/// The largest extended attribute or security descriptor in bytes, as in Linux.
const VALUE_LEN_MAX: usize = 65_535;

/// Replaces the [`SETTABLE_ATTRIBUTES`] of an object.
pub(super) fn set_attributes(metadata: &mut InodeMetadata, attributes: FileAttributes) {
    let fsctl_attributes = metadata.attributes & FSCTL_ATTRIBUTES;
    metadata.attributes = attributes.intersection(SETTABLE_ATTRIBUTES) | fsctl_attributes;
}

/// Records that the data has changed ([MS-FSA] 2.1.4.17).
pub(super) fn record_write(metadata: &mut InodeMetadata, now: FileTime) {
    metadata.write = now;
    metadata.change = now;
    set_attribute_flag(metadata, FileAttributes::ARCHIVE, true);
}

/// Sets or clears one attribute.
pub(super) fn set_attribute_flag(metadata: &mut InodeMetadata, flag: FileAttributes, is_set: bool) {
    let others = metadata.attributes.without(flag);
    metadata.attributes = if is_set { others | flag } else { others };
}

/// Makes an object a reparse point, or an ordinary one.
pub(super) fn set_reparse_point(metadata: &mut InodeMetadata, point: Option<ReparsePoint>) {
    set_attribute_flag(metadata, FileAttributes::REPARSE_POINT, point.is_some());
    metadata.reparse_point = point;
}

/// Stores a security descriptor.
pub(super) fn set_security_descriptor(
    metadata: &mut InodeMetadata,
    descriptor: Bytes,
) -> VfsResult<()> {
    if descriptor.len() > VALUE_LEN_MAX {
        return Err(VfsError::TooLarge);
    }
    metadata.security = Some(descriptor);
    Ok(())
}

/// Finds an extended attribute case-insensitively.
pub(super) fn extended_attribute(metadata: &InodeMetadata, name: &str) -> VfsResult<Bytes> {
    check_attribute_name(name)?;
    let mut all = metadata.extended_attributes.iter();
    let found = all.find(|(stored, _)| stored.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value.clone()).ok_or(VfsError::NoSuchAttribute)
}

/// Sets or removes an extended attribute. An existing one keeps its spelling.
pub(super) fn set_extended_attribute(
    metadata: &mut InodeMetadata,
    name: &str,
    value: &Bytes,
) -> VfsResult<()> {
    check_attribute_name(name)?;
    if value.len() > VALUE_LEN_MAX {
        return Err(VfsError::TooLarge);
    }
    let stored = metadata
        .extended_attributes
        .keys()
        .find(|stored| stored.eq_ignore_ascii_case(name))
        .cloned();
    let name = stored.unwrap_or_else(|| name.to_owned());
    if value.is_empty() {
        metadata.extended_attributes.remove(&name);
    } else {
        metadata.extended_attributes.insert(name, value.clone());
    }
    Ok(())
}
