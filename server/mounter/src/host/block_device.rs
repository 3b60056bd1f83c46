//! Block devices: their numbers, their entries in sysfs, their cache, and whether the kernel still uses them.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use holdfast_device::DeviceError;
use rustix::fs::{Mode, OFlags, major, minor};
use rustix::io::Errno;

use super::{Context, ioctl, processes, retry_briefly};

/// The size and alignment of a direct read, which suit every sector size in use.
pub const BLOCK_BYTES: usize = 4096;
/// The unit of sizes in sysfs, whatever the device's own sectors are.
const SYSFS_SECTOR_BYTES: u64 = 512;
/// Where a device's `stat` counts completed reads, writes, discards and flushes. Other columns also advance while requests wait.
const REQUEST_COLUMNS: [usize; 4] = [0, 4, 11, 15];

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

/// Reads past this host's cache.
pub fn read_block(path: &Path, offset: u64) -> Result<Vec<u8>, DeviceError> {
    read_directly(path, offset).cannot("read", path)
}

/// Succeeds if the device answers a read, even with a reservation conflict. Blocks for as long as the device does.
pub fn probe(path: &Path) -> Result<(), DeviceError> {
    match read_directly(path, 0) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::BADE) => Ok(()),
        outcome => outcome.map(drop).cannot("read", path),
    }
}

fn read_directly(path: &Path, offset: u64) -> io::Result<Vec<u8>> {
    let flags = OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    let device = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let mut buffer = vec![0; 2 * BLOCK_BYTES];
    let start = buffer.as_ptr().align_offset(BLOCK_BYTES);
    let block = &mut buffer[start..start + BLOCK_BYTES];
    device.read_exact_at(block, offset)?;
    Ok(block.to_vec())
}

/// A number that changes whenever the device completes a request. Sends nothing to the device.
pub fn completed_requests(path: &Path) -> Option<u64> {
    Some(sum_columns(&read_counters(path)?, &REQUEST_COLUMNS))
}

/// Like [`completed_requests`], but without reads, which the probe of the disk causes all the time.
pub fn completed_writes(path: &Path) -> Option<u64> {
    Some(sum_columns(&read_counters(path)?, &REQUEST_COLUMNS[1..]))
}

fn read_counters(path: &Path) -> Option<String> {
    fs::read_to_string(sysfs_directory(number(path)?).join("stat")).ok()
}

fn sum_columns(counters: &str, columns: &[usize]) -> u64 {
    let values: Vec<&str> = counters.split_whitespace().collect();
    let values = columns.iter().filter_map(|column| values.get(*column)?.parse::<u64>().ok());
    values.fold(0, u64::wrapping_add)
}

/// Drops the blocks that this host has cached, which another host may have changed since.
pub fn drop_cache(path: &Path) -> Result<(), DeviceError> {
    ioctl::flush_buffers(&open(path)?).cannot("drop the cache of", path)
}

/// Fails while a file system has the device, even one that was unmounted lazily or lives in another mount namespace.
/// The test claims the device for a moment, so it must not run beside a mount call.
pub fn check_unused(path: &Path) -> Result<(), DeviceError> {
    let flags = OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC;
    let claim = || match rustix::fs::open(path, flags, Mode::empty()) {
        Err(error) if !is_unavailable(error) => Err(error),
        _ => Ok(()),
    };
    match retry_briefly(claim) {
        Err(Errno::BUSY) => Err(DeviceError(format!(
            "{} is still in use on this host{}. End the programs that have files of the volume open, and unmount it in \
             containers. If that is not possible, restart the host.",
            path.display(),
            number(path).map(processes::name_users).unwrap_or_default()
        ))),
        outcome => outcome.cannot("open", path),
    }
}

/// The kernel tests the claim before it asks the driver. These errors therefore mean that the device is unclaimed, and
/// absent, offline, a DRBD secondary, or a device of DRBD 9 that has no data or was told to fail its I/O.
fn is_unavailable(error: Errno) -> bool {
    matches!(
        error,
        Errno::NOENT
            | Errno::NXIO
            | Errno::NODEV
            | Errno::MEDIUMTYPE
            | Errno::NOMEDIUM
            | Errno::NODATA
            | Errno::NOTRECOVERABLE
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drbd_9_device_without_data_is_unused() {
        assert!(is_unavailable(Errno::NODATA) && is_unavailable(Errno::NOTRECOVERABLE));
        assert!(!is_unavailable(Errno::BUSY) && !is_unavailable(Errno::ACCESS));
    }

    #[test]
    fn waiting_requests_are_no_progress() {
        assert_eq!(
            sum_columns("1 0 8 9 20 0 8 9 3 70 99 300 0 8 9 4000 9\n", &REQUEST_COLUMNS),
            4321
        );
        assert_eq!(sum_columns("1 0 8 9 20 0 8 9 7 90 999\n", &REQUEST_COLUMNS), 21);
    }
}
