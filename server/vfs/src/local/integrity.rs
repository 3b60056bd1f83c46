//! The integrity setting of a file, stored in an extended attribute in its wire format.

use holdfast_proto::fsctl::{ChecksumAlgorithm, FsctlPayload, IntegritySetting};
use holdfast_proto::types::FileAttributes;
use rustix::fs::{IFlags, XattrFlags};

use super::errno::os_error;
use super::fs_object::FsObject;
use super::open_fd::OpenFd;
use super::volume::{BTRFS_MAGIC, has_file_system_type};
use crate::VfsResult;

const INTEGRITY_ATTRIBUTE: &str = "user.holdfast.integrity";

/// An invalid value counts as absent.
pub(super) fn load(target: &FsObject<'_>) -> VfsResult<IntegritySetting> {
    let value =
        target.attribute(INTEGRITY_ATTRIBUTE).map_err(os_error("read the integrity setting"))?;
    Ok(value
        .and_then(|value| IntegritySetting::decode(&value).ok())
        .unwrap_or(IntegritySetting::OFF))
}

pub(super) fn store(file: &OpenFd, setting: IntegritySetting) -> VfsResult<()> {
    let is_protected = setting.algorithm != ChecksumAlgorithm::NONE && has_checksums(file)?;
    let target = file.target();
    target
        .set_attribute(INTEGRITY_ATTRIBUTE, &setting.to_bytes(), XattrFlags::empty())
        .map_err(os_error("store the integrity setting"))?;
    file.volume.set_attribute_flag(&target, FileAttributes::INTEGRITY_STREAM, is_protected)
}

fn has_checksums(file: &OpenFd) -> VfsResult<bool> {
    if !has_file_system_type(file.fd(), &[BTRFS_MAGIC]) {
        return Ok(false);
    }
    let flags = rustix::fs::ioctl_getflags(file.fd()).map_err(os_error("read a file's flags"))?;
    Ok(!flags.contains(IFlags::NOCOW))
}
