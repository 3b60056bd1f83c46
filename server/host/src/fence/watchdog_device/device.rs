//! A watchdog device of Linux (`Documentation/watchdog/watchdog-api.rst` in the kernel's sources).

use std::ffi::{CStr, c_int};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::time::Duration;

use rustix::fs::{major, minor};
use rustix::io::Errno;
use rustix::ioctl::{Getter, Opcode, Updater, ioctl, opcode};

use super::arming::{DriverInfo, WatchdogDriver};
use super::feeder::WatchdogTimer;

const WDIOC_GETSUPPORT: Opcode = opcode::read::<WatchdogInfo>(b'W', 0);
const WDIOC_SETTIMEOUT: Opcode = opcode::read_write::<c_int>(b'W', 6);
const WDIOC_SETPRETIMEOUT: Opcode = opcode::read_write::<c_int>(b'W', 8);
/// Written last before the device is closed, this stops the timer.
const MAGIC_CLOSE: &[u8] = b"V";
/// Major and minor number of `/dev/watchdog`, which is another name of `/dev/watchdog0`.
const LEGACY_DEVICE: (u32, u32) = (10, 130);

/// The kernel's `struct watchdog_info`.
#[repr(C)]
struct WatchdogInfo {
    options: u32,
    firmware_version: u32,
    identity: [u8; 32],
}

/// An open device, whose timer may run. Dropping it does not stop the timer.
pub(super) struct WatchdogDevice {
    file: File,
}

impl WatchdogDevice {
    pub(super) fn open(path: &Path) -> io::Result<WatchdogDevice> {
        let file = File::options().write(true).open(path)?;
        match file.metadata()?.file_type().is_char_device() {
            true => Ok(WatchdogDevice { file }),
            false => Err(io::Error::other("it is not a device; correct fence.watchdog.device")),
        }
    }

    /// Runs an ioctl that reads and writes a number of seconds.
    #[expect(unsafe_code, reason = "the library has no wrapper for these ioctls")]
    fn update_seconds<const OPCODE: Opcode>(&self, mut seconds: c_int) -> Result<c_int, Errno> {
        // SAFETY: for both opcodes the kernel reads and writes one `int`, which is borrowed for the call.
        unsafe { ioctl(&self.file, Updater::<OPCODE, c_int>::new(&mut seconds)) }?;
        Ok(seconds)
    }
}

/// The identity of a device's driver, without opening the device, which would arm it. `None` if sysfs lacks it.
pub(super) fn identity_in_sysfs(sysfs: &Path, device: &Path) -> Option<String> {
    let number = device.metadata().ok()?.rdev();
    let directory = match (major(number), minor(number)) {
        LEGACY_DEVICE => "class/watchdog/watchdog0".to_owned(),
        (major, minor) => format!("dev/char/{major}:{minor}"),
    };
    let identity = fs::read_to_string(sysfs.join(directory).join("identity")).ok()?;
    Some(identity.trim_end().to_owned())
}

impl WatchdogDriver for WatchdogDevice {
    #[expect(unsafe_code, reason = "the library has no wrapper for this ioctl")]
    fn info(&self) -> Result<DriverInfo, Errno> {
        // SAFETY: the opcode contains the size of `WatchdogInfo`, which the kernel fills completely. Its fields are
        // integers, so that every content is valid.
        let info = unsafe { ioctl(&self.file, Getter::<WDIOC_GETSUPPORT, WatchdogInfo>::new()) }?;
        let identity = CStr::from_bytes_until_nul(&info.identity).unwrap_or_default();
        Ok(DriverInfo { options: info.options, identity: identity.to_string_lossy().into_owned() })
    }

    fn set_timeout(&mut self, timeout: Duration) -> Result<Duration, Errno> {
        let seconds = c_int::try_from(timeout.as_secs()).map_err(|_| Errno::RANGE)?;
        let seconds = self.update_seconds::<WDIOC_SETTIMEOUT>(seconds)?;
        Ok(Duration::from_secs(u64::try_from(seconds).map_err(|_| Errno::RANGE)?))
    }

    fn disable_pretimeout(&mut self) -> Result<(), Errno> {
        self.update_seconds::<WDIOC_SETPRETIMEOUT>(0).map(drop)
    }
}

impl WatchdogTimer for WatchdogDevice {
    fn feed(&mut self) -> io::Result<()> {
        self.file.write_all(b"\0")
    }

    fn disarm(mut self) -> io::Result<()> {
        self.file.write_all(MAGIC_CLOSE)
    }
}
