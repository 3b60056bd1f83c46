//! The port through which drivers and volumes reach their host. Every call blocks for as long as the system does.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_device::{AttachError, DeviceError, OwnershipAnswer};
pub use holdfast_system::program::{Finished, Program};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
pub use tokio::time::Instant;

pub use super::ioctl::{ScsiCompletion, Transfer};
pub use super::mount_table::{AutomaticMount, Mount, MountTable};
pub use super::superblock::Superblock;

/// The time limit of a tool that waits for no disk and no log.
pub(crate) const TOOL_TIME_LIMIT: Option<Duration> = Some(Duration::from_secs(30));

pub trait Host: Threads + Programs + Files + BlockDevices + FileSystems + Sync {}

/// The clock, and every way in which a thread waits for another.
pub trait Threads {
    fn now(&self) -> Instant;
    fn sleep(&self, duration: Duration);
    fn random_number(&self) -> Result<u64, DeviceError>;
    /// Returns `None` if the sender is dropped.
    fn wait_for(&self, answer: oneshot::Receiver<OwnershipAnswer>) -> Option<OwnershipAnswer>;
    /// For a lock that is held across calls that block.
    fn lock<'m>(&self, mutex: &'m Mutex<()>) -> MutexGuard<'m, ()>;
    /// Like [`Threads::lock`]. Returns `None` if another thread still has the lock after `limit`.
    fn lock_within<'m>(&self, mutex: &'m Mutex<()>, limit: Duration) -> Option<MutexGuard<'m, ()>>;
}

pub trait Programs {
    fn is_root(&self) -> bool;
    /// Runs a program of the system's `package`, and returns its standard output if it has succeeded.
    fn run_tool(
        &self,
        name: &str,
        package: &str,
        arguments: &[&str],
        time_limit: Option<Duration>,
    ) -> Result<String, DeviceError>;
    /// Runs a program that the administrator has named, and fails unless it succeeds.
    fn run(&self, program: Program) -> Result<(), DeviceError>;
    /// Like [`Programs::run`], whatever the exit status.
    fn finish(&self, program: Program) -> Result<Finished, DeviceError>;
    /// Fails unless `program` is an executable file that only root can change or replace.
    fn check_trusted(&self, program: &Path) -> Result<(), DeviceError>;
}

/// Small files: those of /proc and sysfs, and the helper's records.
pub trait Files {
    /// Returns `None` if the file does not exist.
    fn read_file(&self, path: &Path) -> Result<Option<String>, DeviceError>;
    /// Atomic. The caller excludes other writers.
    fn replace_file(&self, path: &Path, text: &str) -> Result<(), DeviceError>;
    /// Succeeds if the file does not exist.
    fn remove_file(&self, path: &Path) -> Result<(), DeviceError>;
    fn exists(&self, path: &Path) -> bool;
    fn is_directory(&self, path: &Path) -> bool;
    /// Removes symbolic links, as the mount table does. A path that does not exist is returned as it is.
    fn resolve(&self, path: &Path) -> PathBuf;
}

pub trait BlockDevices {
    /// Returns `None` if `path` does not lead to a block device.
    fn device_number(&self, path: &Path) -> Option<u64>;
    /// The kernel's name of a device, such as `sda`.
    fn kernel_name(&self, number: u64) -> Result<String, DeviceError>;
    /// The kernel's names of the devices directly below one: the paths of a multipath device, or the disk of DRBD.
    fn lower_devices(&self, number: u64) -> Result<Vec<String>, DeviceError>;
    /// The kernel's names of the devices that are built on one.
    fn upper_devices(&self, number: u64) -> Result<Vec<String>, DeviceError>;
    /// As this host's kernel sees it now. Sends nothing to the device.
    fn size_bytes(&self, path: &Path) -> Option<u64>;
    /// A number that changes whenever the device completes a request. Sends nothing to the device.
    fn completed_requests(&self, path: &Path) -> Option<u64>;
    /// Like [`BlockDevices::completed_requests`], but without reads, which the probe of the disk causes all the time.
    fn completed_writes(&self, path: &Path) -> Option<u64>;
    fn open_device(&self, path: &Path) -> Result<Box<dyn OpenDevice>, DeviceError>;
    /// Reads 4 KiB past this host's cache.
    fn read_block(&self, path: &Path, offset: u64) -> Result<Vec<u8>, DeviceError>;
    /// Reads these bytes, and writes them back stably. Fails while a file system has the device.
    fn rewrite(&self, path: &Path, bytes: Range<u64>) -> Result<(), DeviceError>;
    /// Returns `None` if the device has no XFS, ext4 or Btrfs.
    fn read_superblock(&self, path: &Path) -> Result<Option<Superblock>, DeviceError>;
    /// Succeeds if the device answers a read, even with a reservation conflict.
    fn probe(&self, path: &Path) -> Result<(), DeviceError>;
    /// Drops the blocks that this host has cached, which another host may have changed since.
    fn drop_cache(&self, path: &Path) -> Result<(), DeviceError>;
    /// Fails while a file system has the device, even one that was unmounted lazily or lives in another mount namespace.
    /// The test claims the device for a moment, so it must not run beside a mount call.
    fn check_unused(&self, path: &Path) -> Result<(), DeviceError>;
}

/// A block device that takes the commands of its protocol.
pub trait OpenDevice {
    fn scsi_command(
        &self,
        command: &[u8; 10],
        transfer: &mut Transfer,
    ) -> io::Result<ScsiCompletion>;
    /// Sends an I/O command to the device's namespace, and returns its status field. The command must transfer no more than
    /// `data` holds.
    fn nvme_command(&self, opcode: u8, dwords: [u32; 2], data: &mut [u8]) -> io::Result<u32>;
}

pub trait FileSystems {
    fn mount_table(&self) -> Result<MountTable, DeviceError>;
    fn automatic_mounts(&self) -> Result<Vec<AutomaticMount>, DeviceError>;
    /// Makes the kernel load the modules of the supported file systems, for which the first takeover after a boot would
    /// otherwise wait. A standby cannot know which one it needs, because it may be unable to read its device.
    fn load_modules(&self);
    /// [`AttachError::FileSystem`] is provisional: the caller checks whether the device was lost meanwhile.
    fn mount(
        &self,
        device: &Path,
        mount_point: &Path,
        fs_type: &str,
        options: Option<&str>,
    ) -> Result<(), AttachError>;
    /// Asks a mount that is not hidden whether its file system still works.
    fn is_alive(&self, mount: &Mount) -> Result<bool, DeviceError>;
    fn sync(&self, mount_point: &Path) -> Result<(), DeviceError>;
    /// Makes the file system drop its unwritten changes, and fail all further calls, also those that wait for a thaw.
    fn shut_down(&self, mount: &Mount) -> Result<(), DeviceError>;
    /// A file system that is unmounted while it is frozen keeps its device, and has no path by which to thaw it.
    fn thaw(&self, mount: &Mount) -> Result<(), DeviceError>;
    fn unmount(&self, mount_point: &Path) -> Result<(), DeviceError>;
    /// Removes the mount from the table. The file system lives on until its last file is closed.
    fn unmount_lazily(&self, mount_point: &Path) -> Result<(), DeviceError>;
}

/// Repeats `attempt` for a moment while it fails. udev and inspections use a device or a mount briefly, and the kernel
/// has no event for the end of that.
pub fn retry_briefly<T, E>(
    host: &dyn Host,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    const RETRY_INTERVAL: Duration = Duration::from_millis(20);
    const RETRIES_MAX: usize = 10;
    for _ in 0..RETRIES_MAX {
        if let Ok(value) = attempt() {
            return Ok(value);
        }
        host.sleep(RETRY_INTERVAL);
    }
    attempt()
}
