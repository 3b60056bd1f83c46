//! The volume's block device. A server has no other.

use std::path::{Path, PathBuf};

use holdfast_device::DeviceError;

use super::{SHARED_DISK, retry_briefly, system_call, this_host, with_server};
use crate::kernel::{self, Health};
use crate::{runtime, world};

pub const DEVICE_NUMBER: u64 = 1;

pub struct OpenDevice;

pub fn number(path: &Path) -> Option<u64> {
    let exists = path.as_os_str() == SHARED_DISK || with_server(|server| server.drbd.is_some());
    exists.then_some(DEVICE_NUMBER)
}

pub fn sysfs_directory(_: u64) -> PathBuf {
    "/sys/block/sdb".into()
}

pub fn kernel_name(_: u64) -> Result<String, DeviceError> {
    Ok("sdb".to_owned())
}

pub fn size_bytes(_: &Path) -> Option<u64> {
    Some(1 << 30)
}

pub fn lower_devices(_: u64) -> Result<Vec<String>, DeviceError> {
    Ok(Vec::new())
}

pub fn upper_devices(_: u64) -> Result<Vec<String>, DeviceError> {
    Ok(Vec::new())
}

pub fn open(_: &Path) -> Result<OpenDevice, DeviceError> {
    Ok(OpenDevice)
}

/// The model has no cache.
pub fn drop_cache(_: &Path) -> Result<(), DeviceError> {
    Ok(())
}

pub fn check_unused(_: &Path) -> Result<(), DeviceError> {
    retry_briefly(|| match with_server(|server| server.file_system.is_some()) {
        true => Err(DeviceError("The device is still in use on this host.".to_owned())),
        false => Ok(()),
    })
}

/// Reads from the disk below DRBD, or from the shared disk.
pub fn probe(_: &Path) -> Result<(), DeviceError> {
    Ok(system_call(kernel::reach_own_disk)?)
}

pub fn completed_writes(_: &Path) -> Option<u64> {
    Some(with_server(|server| server.completed_writes))
}

/// A disk that does not hang completes requests all the time.
pub fn completed_requests(_: &Path) -> Option<u64> {
    let is_hanging = world::with(|world| world.own_disk_health(this_host()) == Health::Hanging);
    Some(if is_hanging { 0 } else { runtime::now().as_millis() as u64 })
}
