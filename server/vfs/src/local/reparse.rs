//! Reparse points.
//!
//! A reparse point that a client makes is a file or directory. Its data is stored as Samba does it: in
//! `user.SmbReparse`, with REPARSE_POINT among the DOS attributes. A symbolic link of the file system is a reparse
//! point by itself.

use std::os::fd::{AsFd, AsRawFd};

use holdfast_proto::fsctl::{FsctlPayload, ReparsePoint, ReparseTag};
use holdfast_proto::types::FileAttributes;
use rustix::fs::XattrFlags;

use super::errno::os_error;
use super::fs_object::FsObject;
use super::metadata::attribute_error;
use super::volume::{VolumeState, dos_attributes};
use crate::byte_names::decode_name;
use crate::{FileKind, FileRef, LinkTarget, VfsResult, symlink_reparse_point};

pub(super) const REPARSE_ATTRIBUTE: &str = "user.SmbReparse";

/// The reparse point that an object is, if it is one that clients may see.
pub(super) fn reparse_point(
    target: &FsObject<'_>,
    kind: FileKind,
) -> VfsResult<Option<ReparsePoint>> {
    match kind {
        FileKind::Symlink => Ok(target.link_target().as_deref().and_then(symlink_reparse_point)),
        FileKind::File | FileKind::Directory => stored_reparse_point(target),
        FileKind::Special => Ok(None),
    }
}

/// The reparse point that a file or directory is. `None` if its data is invalid.
pub(super) fn stored_reparse_point(target: &FsObject<'_>) -> VfsResult<Option<ReparsePoint>> {
    let attributes = dos_attributes(target)?.attributes.unwrap_or_default();
    if !attributes.contains(FileAttributes::REPARSE_POINT) {
        return Ok(None);
    }
    let value = target.attribute(REPARSE_ATTRIBUTE).map_err(os_error("read a reparse point"))?;
    let point = value.and_then(|value| ReparsePoint::decode(&value).ok());
    Ok(point.filter(|point| point.tag != ReparseTag::NONE))
}

impl VolumeState {
    /// Target of a symbolic link of the file system. An absolute target is a path of this host. It
    /// lies in the volume if it begins with the volume's path on this host.
    pub(super) fn read_link(&self, location: &FileRef) -> VfsResult<LinkTarget> {
        let (handle, _) = self.open_handle(location)?;
        let Some(target) = FsObject::Handle(handle.as_fd()).link_target() else {
            return Ok(LinkTarget::OutsideVolume);
        };
        if !target.starts_with('/') {
            return Ok(LinkTarget::Relative(target));
        }
        let root_path = format!("/proc/self/fd/{}", self.root().as_raw_fd());
        let root_path = rustix::fs::readlink(root_path, Vec::new())
            .map_err(os_error("read the volume's path"))?;
        let relative =
            [&*decode_name(root_path.as_bytes()), &self.path].into_iter().find_map(|root| {
                let relative = target.strip_prefix(root.trim_end_matches('/'))?;
                (relative.is_empty() || relative.starts_with('/')).then(|| relative.to_owned())
            });
        Ok(relative.map_or(LinkTarget::OutsideVolume, LinkTarget::InVolume))
    }

    /// Makes a file or directory a reparse point, or an ordinary one again. The DOS attribute
    /// decides which it is, so it is set last and cleared first.
    pub(super) fn store_reparse_point(
        &self,
        target: &FsObject<'_>,
        point: Option<&ReparsePoint>,
    ) -> VfsResult<()> {
        let Some(point) = point else {
            self.set_attribute_flag(target, FileAttributes::REPARSE_POINT, false)?;
            return remove_reparse_data(target);
        };
        let value = point.to_bytes();
        target
            .set_attribute(REPARSE_ATTRIBUTE, &value, XattrFlags::empty())
            .map_err(attribute_error("store a reparse point"))?;
        self.set_attribute_flag(target, FileAttributes::REPARSE_POINT, true)
    }
}

/// Removes the reparse data of an object whose REPARSE_POINT attribute was cleared.
pub(super) fn remove_reparse_data(target: &FsObject<'_>) -> VfsResult<()> {
    target.remove_attribute(REPARSE_ATTRIBUTE).map_err(os_error("remove an attribute"))
}
