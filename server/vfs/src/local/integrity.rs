//! The integrity setting of a file, stored in an extended attribute in its wire format.

use holdfast_proto::fsctl::{FsctlPayload, IntegritySetting};
use rustix::fs::XattrFlags;

use super::errno::os_error;
use super::fs_object::FsObject;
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

pub(super) fn store(target: &FsObject<'_>, setting: IntegritySetting) -> VfsResult<()> {
    target
        .set_attribute(INTEGRITY_ATTRIBUTE, &setting.to_bytes(), XattrFlags::empty())
        .map_err(os_error("store the integrity setting"))
}
