//! The integrity setting of a file, stored in an extended attribute in its wire format.

use std::os::fd::BorrowedFd;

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
    let is_protected = setting.algorithm != ChecksumAlgorithm::NONE && has_checksums(file.fd())?;
    let target = file.target();
    store_setting(&target, setting)?;
    file.volume.set_attribute_flag(&target, FileAttributes::INTEGRITY_STREAM, is_protected)
}

/// Switches integrity on for a new object whose CREATE asks for it, if it has checksums. Returns the attribute that it gets.
pub(super) fn initialize(
    object: BorrowedFd<'_>,
    requested: FileAttributes,
) -> VfsResult<FileAttributes> {
    if !requested.contains(FileAttributes::INTEGRITY_STREAM) || !has_checksums(object)? {
        return Ok(FileAttributes::NONE);
    }
    store_setting(
        &FsObject::Open(object),
        IntegritySetting { algorithm: ChecksumAlgorithm::CRC32, flags: 0 },
    )?;
    Ok(FileAttributes::INTEGRITY_STREAM)
}

fn store_setting(target: &FsObject<'_>, setting: IntegritySetting) -> VfsResult<()> {
    target
        .set_attribute(INTEGRITY_ATTRIBUTE, &setting.to_bytes(), XattrFlags::empty())
        .map_err(os_error("store the integrity setting"))
}

fn has_checksums(file: BorrowedFd<'_>) -> VfsResult<bool> {
    if !has_file_system_type(file, &[BTRFS_MAGIC]) {
        return Ok(false);
    }
    let flags = rustix::fs::ioctl_getflags(file).map_err(os_error("read a file's flags"))?;
    Ok(!flags.contains(IFlags::NOCOW))
}
