//! Block devices: their numbers, their entries in sysfs, their cache, and whether the kernel still uses them.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use holdfast_device::DeviceError;
use rustix::fs::{Mode, OFlags, major, minor};
use rustix::io::Errno;

use super::{Context, ioctl};

/// The unit of sizes in sysfs, whatever the device's own sectors are.
const SYSFS_SECTOR_BYTES: u64 = 512;

/// Returns `None` if `path` does not lead to a block device.
pub fn number(path: &Path) -> Option<u64> {
    let metadata = fs::metadata(path).ok()?;
    metadata.file_type().is_block_device().then(|| metadata.rdev())
}

pub fn sysfs_directory(number: u64) -> PathBuf {
    PathBuf::from(format!("/sys/dev/block/{}:{}", major(number), minor(number)))
}

/// The kernel's name of a device, such as `sda`.
pub fn kernel_name(number: u64) -> Result<String, DeviceError> {
    let link = sysfs_directory(number);
    let target = fs::read_link(&link).cannot("read", &link)?;
    Ok(target.file_name().unwrap_or_default().to_string_lossy().into_owned())
}

/// As this host's kernel sees it now. Sends nothing to the device.
pub fn size_bytes(path: &Path) -> Option<u64> {
    let sectors = fs::read_to_string(sysfs_directory(number(path)?).join("size")).ok()?;
    sectors.trim_end().parse::<u64>().ok()?.checked_mul(SYSFS_SECTOR_BYTES)
}

/// The kernel's names of the devices directly below one: the paths of a multipath device, or the disk of DRBD.
pub fn lower_devices(number: u64) -> Result<Vec<String>, DeviceError> {
    list(&sysfs_directory(number).join("slaves"))
}

/// The kernel's names of the devices that are built on one.
pub fn upper_devices(number: u64) -> Result<Vec<String>, DeviceError> {
    list(&sysfs_directory(number).join("holders"))
}

fn list(directory: &Path) -> Result<Vec<String>, DeviceError> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.cannot("list", directory)?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>().cannot("list", directory)?;
    names.sort();
    Ok(names)
}

/// A block device that takes ioctls.
pub type OpenDevice = File;

/// Opens for reading only: udev probes a device again whenever a writer closes it.
pub fn open(path: &Path) -> Result<OpenDevice, DeviceError> {
    File::open(path).cannot("open", path)
}

/// Drops the blocks that this host has cached, which another host may have changed since.
pub fn drop_cache(path: &Path) -> Result<(), DeviceError> {
    ioctl::flush_buffers(&open(path)?).cannot("drop the cache of", path)
}

/// Fails while a file system has the device, even one that was unmounted lazily or lives in another mount namespace.
/// The test claims the device for a moment, so it must not run beside a mount call.
pub fn check_unused(path: &Path) -> Result<(), DeviceError> {
    match rustix::fs::open(path, OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC, Mode::empty()) {
        Err(Errno::BUSY) => Err(DeviceError(format!(
            "{} is still in use on this host. End the programs that have files of the volume open, and unmount it in \
             containers. If that is not possible, restart the host.",
            path.display()
        ))),
        // The kernel tests the claim before it asks the driver. These errors mean that the device is absent, offline or
        // a DRBD secondary.
        Ok(_)
        | Err(Errno::NOENT | Errno::NXIO | Errno::NODEV | Errno::MEDIUMTYPE | Errno::NOMEDIUM) => {
            Ok(())
        }
        Err(error) => Err(error).cannot("open", path),
    }
}
