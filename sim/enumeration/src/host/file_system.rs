//! The helper's system calls on the volume's file system.

use std::path::{Path, PathBuf};

use holdfast_device::{AttachError, DeviceError};

use super::mount_table::Mount;
use super::{retry_briefly, system_call};
use crate::kernel::content::Write;
use crate::kernel::mounts::{self, Reference};
use crate::world;

pub fn resolve(mount_point: &Path) -> PathBuf {
    mount_point.to_owned()
}

pub fn load_modules() {}

pub fn check_options(_: Option<&str>) -> Option<String> {
    None
}

pub fn mount(_: &Path, _: &Path, _fs_type: &str, _: Option<&str>) -> Result<(), AttachError> {
    system_call(mounts::mount).map_err(|error| AttachError::FileSystem(DeviceError::from(error).0))
}

/// After an unmount, the path leads to the host's own file system, which works.
pub fn is_alive(_: &Mount) -> Result<bool, DeviceError> {
    Ok(system_call(async |host| match Reference::open(host) {
        Some(root) => root.stat().await.is_ok(),
        None => true,
    }))
}

pub fn sync(_: &Path) -> Result<(), DeviceError> {
    Ok(system_call(async |host| match Reference::open(host) {
        Some(root) => root.write(Write::Journal).await,
        None => Ok(()),
    })?)
}

pub fn shut_down(_: &Mount) -> Result<(), DeviceError> {
    system_call(async |host| world::with(|world| world.shut_file_system_down(host)));
    Ok(())
}

/// The file system of the model hangs for a reason that no thaw ends.
pub fn thaw(_: &Mount) -> Result<(), DeviceError> {
    Ok(())
}

pub fn unmount(_: &Path) -> Result<(), DeviceError> {
    retry_briefly(|| system_call(mounts::unmount))
}

pub fn unmount_lazily(_: &Path) -> Result<(), DeviceError> {
    system_call(async |host| world::with(|world| world.remove_from_mount_table(host)));
    Ok(())
}
