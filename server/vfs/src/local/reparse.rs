//! Reparse points.
//!
//! A reparse point that a client makes is a file or directory. Its data is stored as Samba does it:
//! in `user.SmbReparse`, with a mark among the DOS attributes. A symbolic link of the file system
//! is a reparse point by itself.

use std::os::fd::{AsFd, AsRawFd};

use holdfast_proto::fsctl::{FsctlPayload, ReparsePoint, ReparseTag};
use holdfast_proto::types::FileAttributes;
use rustix::fs::XattrFlags;

use super::errno::on;
use super::metadata::too_much;
use super::target::Target;
use super::volume::{Volume, dos_attributes};
use crate::byte_names::text_of;
use crate::{FileKind, FileRef, LinkTarget, VfsResult, link_to};

const ATTRIBUTE: &str = "user.SmbReparse";

/// The reparse point that an object is, if it is one that clients may see.
pub(super) fn reparse_point(
    target: &Target<'_>,
    kind: FileKind,
) -> VfsResult<Option<ReparsePoint>> {
    match kind {
        FileKind::Symlink => Ok(target.link().as_deref().and_then(link_to)),
        FileKind::File | FileKind::Directory => kept(target),
        FileKind::Special => Ok(None),
    }
}

/// The reparse point that a file or directory is. `None` if its data is invalid.
pub(super) fn kept(target: &Target<'_>) -> VfsResult<Option<ReparsePoint>> {
    let attributes = dos_attributes(target)?.attributes.unwrap_or_default();
    if !attributes.contains(FileAttributes::REPARSE_POINT) {
        return Ok(None);
    }
    let value = target.attribute(ATTRIBUTE).map_err(on("read a reparse point"))?;
    let point = value.and_then(|value| ReparsePoint::decode(&value).ok());
    Ok(point.filter(|point| point.tag != ReparseTag::NONE))
}

impl Volume {
    /// Target of a symbolic link of the file system. An absolute target is a path of this host. It
    /// lies in the volume if it begins with the volume's path on this host.
    pub(super) fn read_link(&self, place: &FileRef) -> VfsResult<LinkTarget> {
        let (handle, _) = self.open_handle(place)?;
        let Some(target) = Target::Handle(handle.as_fd()).link() else {
            return Ok(LinkTarget::Elsewhere);
        };
        if !target.starts_with('/') {
            return Ok(LinkTarget::Relative(target));
        }
        let own = format!("/proc/self/fd/{}", self.root().as_raw_fd());
        let own = rustix::fs::readlink(own, Vec::new()).map_err(on("read the volume's path"))?;
        let below = [&*text_of(own.as_bytes()), &self.path].into_iter().find_map(|root| {
            let below = target.strip_prefix(root.trim_end_matches('/'))?;
            (below.is_empty() || below.starts_with('/')).then(|| below.to_owned())
        });
        Ok(below.map_or(LinkTarget::Elsewhere, LinkTarget::InVolume))
    }

    /// Makes a file or directory a reparse point, or an ordinary one again. The DOS attribute
    /// decides which it is, so it is set last and cleared first.
    pub(super) fn keep_reparse_point(
        &self,
        target: &Target<'_>,
        point: Option<&ReparsePoint>,
    ) -> VfsResult<()> {
        let Some(point) = point else {
            self.mark(target, FileAttributes::REPARSE_POINT, false)?;
            return forget(target);
        };
        let value = point.to_bytes();
        target
            .set_attribute(ATTRIBUTE, &value, XattrFlags::empty())
            .map_err(too_much("store a reparse point"))?;
        self.mark(target, FileAttributes::REPARSE_POINT, true)
    }
}

/// Removes the data of an object that is not marked as a reparse point any more.
pub(super) fn forget(target: &Target<'_>) -> VfsResult<()> {
    target.remove_attribute(ATTRIBUTE).map_err(on("remove an attribute"))
}
