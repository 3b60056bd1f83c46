//! Block devices: their numbers, their entries in sysfs, their cache, and whether the kernel still uses them.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::ops::Range;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use holdfast_device::DeviceError;
use rustix::fs::{Mode, OFlags, major, minor};
use rustix::io::Errno;

use super::{
    BlockDevices, Context, LocalHost, OpenDevice, Superblock, ioctl, processes, retry_briefly,
    superblock,
};

/// The size and alignment of a direct read, which suit every sector size in use.
pub const BLOCK_BYTES: usize = 4096;
const REWRITE_BYTES: usize = 8 << 20;
/// The unit of sizes in sysfs, whatever the device's own sectors are.
const SYSFS_SECTOR_BYTES: u64 = 512;
/// Where a device's `stat` counts completed reads, writes, discards and flushes. Other columns also advance while requests wait.
const REQUEST_COLUMNS: [usize; 4] = [0, 4, 11, 15];

impl BlockDevices for LocalHost {
    fn device_number(&self, path: &Path) -> Option<u64> {
        let metadata = fs::metadata(path).ok()?;
        metadata.file_type().is_block_device().then(|| metadata.rdev())
    }

    fn kernel_name(&self, number: u64) -> Result<String, DeviceError> {
        let link = sysfs_directory(number);
        let target = fs::read_link(&link).cannot("read", &link)?;
        Ok(target.file_name().unwrap_or_default().to_string_lossy().into_owned())
    }

    fn lower_devices(&self, number: u64) -> Result<Vec<String>, DeviceError> {
        list(&sysfs_directory(number).join("slaves"))
    }

    fn upper_devices(&self, number: u64) -> Result<Vec<String>, DeviceError> {
        list(&sysfs_directory(number).join("holders"))
    }

    fn size_bytes(&self, path: &Path) -> Option<u64> {
        let sectors =
            fs::read_to_string(sysfs_directory(self.device_number(path)?).join("size")).ok()?;
        sectors.trim_end().parse::<u64>().ok()?.checked_mul(SYSFS_SECTOR_BYTES)
    }

    fn completed_requests(&self, path: &Path) -> Option<u64> {
        Some(sum_columns(&read_counters(path)?, &REQUEST_COLUMNS))
    }

    fn completed_writes(&self, path: &Path) -> Option<u64> {
        Some(sum_columns(&read_counters(path)?, &REQUEST_COLUMNS[1..]))
    }

    fn open_device(&self, path: &Path) -> Result<Box<dyn OpenDevice>, DeviceError> {
        Ok(Box::new(open(path)?))
    }

    fn read_block(&self, path: &Path, offset: u64) -> Result<Vec<u8>, DeviceError> {
        read_directly(path, offset).cannot("read", path)
    }

    fn rewrite(&self, path: &Path, bytes: Range<u64>) -> Result<(), DeviceError> {
        rewrite_directly(path, bytes).cannot("rewrite a part of", path)
    }

    fn read_superblock(&self, path: &Path) -> Result<Option<Superblock>, DeviceError> {
        let mut bytes = Vec::new();
        open(path)?.take(superblock::BYTES_READ).read_to_end(&mut bytes).cannot("read", path)?;
        Ok(Superblock::parse(&bytes))
    }

    fn probe(&self, path: &Path) -> Result<(), DeviceError> {
        match read_directly(path, 0) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::BADE) => Ok(()),
            outcome => outcome.map(drop).cannot("read", path),
        }
    }

    fn drop_cache(&self, path: &Path) -> Result<(), DeviceError> {
        ioctl::flush_buffers(&open(path)?).cannot("drop the cache of", path)
    }

    fn check_unused(&self, path: &Path) -> Result<(), DeviceError> {
        let flags = OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC;
        let claim = || match rustix::fs::open(path, flags, Mode::empty()) {
            Err(error) if !is_unavailable(error) => Err(error),
            _ => Ok(()),
        };
        match retry_briefly(self, claim) {
            Err(Errno::BUSY) => Err(DeviceError(format!(
                "{} is still in use on this host{}. End the programs that have files of the volume open, and unmount it in \
                 containers. If that is not possible, restart the host.",
                path.display(),
                self.device_number(path).map(processes::name_users).unwrap_or_default()
            ))),
            outcome => outcome.cannot("open", path),
        }
    }
}

pub fn sysfs_directory(number: u64) -> PathBuf {
    PathBuf::from(format!("/sys/dev/block/{}:{}", major(number), minor(number)))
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

/// Opens for reading only: udev probes a device again whenever a writer closes it.
fn open(path: &Path) -> Result<File, DeviceError> {
    File::open(path).cannot("open", path)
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

/// Each write is stable by itself, because DRBD does not wait for its peer on a flush without data.
fn rewrite_directly(path: &Path, bytes: Range<u64>) -> io::Result<()> {
    let flags = OFlags::RDWR | OFlags::EXCL | OFlags::DIRECT | OFlags::DSYNC | OFlags::CLOEXEC;
    let device = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let mut buffer = vec![0; REWRITE_BYTES + BLOCK_BYTES];
    let start = buffer.as_ptr().align_offset(BLOCK_BYTES);
    for offset in bytes.clone().step_by(REWRITE_BYTES) {
        let length = (bytes.end - offset).min(REWRITE_BYTES as u64) as usize;
        let part = &mut buffer[start..start + length];
        device.read_exact_at(part, offset)?;
        device.write_all_at(part, offset)?;
    }
    Ok(())
}

fn read_counters(path: &Path) -> Option<String> {
    fs::read_to_string(sysfs_directory(LocalHost.device_number(path)?).join("stat")).ok()
}

fn sum_columns(counters: &str, columns: &[usize]) -> u64 {
    let values: Vec<&str> = counters.split_whitespace().collect();
    let values = columns.iter().filter_map(|column| values.get(*column)?.parse::<u64>().ok());
    values.fold(0, u64::wrapping_add)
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
