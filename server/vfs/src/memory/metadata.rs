//! Metadata of objects.

use bytes::Bytes;
use holdfast_proto::fsctl::ReparsePoint;
use holdfast_proto::types::{FileAttributes, FileTime};

use super::tree::Metadata;
use crate::name_rules::check_attribute_name;
use crate::{KEPT_ATTRIBUTES, MARKS, VfsError, VfsResult};

/// The largest extended attribute or security descriptor in bytes, as in Linux.
const MAX_VALUE: usize = 65_535;

/// Replaces those attributes that are stored with an object.
pub(super) fn keep_attributes(metadata: &mut Metadata, attributes: FileAttributes) {
    let marks = metadata.attributes & MARKS;
    metadata.attributes = attributes.intersection(KEPT_ATTRIBUTES) | marks;
}

/// Records that the data has changed ([MS-FSA] 2.1.4.17).
pub(super) fn modified(metadata: &mut Metadata, at: FileTime) {
    metadata.write = at;
    metadata.change = at;
    mark(metadata, FileAttributes::ARCHIVE, true);
}

/// Sets or clears one attribute.
pub(super) fn mark(metadata: &mut Metadata, mark: FileAttributes, is_set: bool) {
    let others = metadata.attributes.without(mark);
    metadata.attributes = if is_set { others | mark } else { others };
}

/// Makes an object a reparse point, or an ordinary one.
pub(super) fn keep_reparse_point(metadata: &mut Metadata, point: Option<ReparsePoint>) {
    mark(metadata, FileAttributes::REPARSE_POINT, point.is_some());
    metadata.reparse_point = point;
}

/// Stores a security descriptor.
pub(super) fn keep_security(metadata: &mut Metadata, descriptor: Bytes) -> VfsResult<()> {
    if descriptor.len() > MAX_VALUE {
        return Err(VfsError::TooLarge);
    }
    metadata.security = Some(descriptor);
    Ok(())
}

/// Finds an extended attribute without case.
pub(super) fn extended(metadata: &Metadata, name: &str) -> VfsResult<Bytes> {
    check_attribute_name(name)?;
    let mut all = metadata.extended.iter();
    let found = all.find(|(kept, _)| kept.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value.clone()).ok_or(VfsError::NoSuchAttribute)
}

/// Sets or removes an extended attribute. An existing one keeps its spelling.
pub(super) fn set_extended(metadata: &mut Metadata, name: &str, value: &Bytes) -> VfsResult<()> {
    check_attribute_name(name)?;
    if value.len() > MAX_VALUE {
        return Err(VfsError::TooLarge);
    }
    let kept = metadata.extended.keys().find(|kept| kept.eq_ignore_ascii_case(name)).cloned();
    let name = kept.unwrap_or_else(|| name.to_owned());
    if value.is_empty() {
        metadata.extended.remove(&name);
    } else {
        metadata.extended.insert(name, value.clone());
    }
    Ok(())
}
