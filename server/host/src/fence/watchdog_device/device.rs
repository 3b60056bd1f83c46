//! A watchdog device of Linux (`Documentation/watchdog/watchdog-api.rst` in the kernel's sources).

use std::ffi::c_int;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use rustix::ioctl::{Getter, Opcode, Updater, ioctl, opcode};

use super::feeder::WatchdogTimer;

const WDIOC_GETSUPPORT: Opcode = opcode::read::<WatchdogInfo>(b'W', 0);
const WDIOC_SETTIMEOUT: Opcode = opcode::read_write::<c_int>(b'W', 6);
/// The timer keeps running if the device is closed without [`MAGIC_CLOSE`].
const WDIOF_MAGICCLOSE: u32 = 0x0100;
/// Written last before the device is closed, this stops the timer.
const MAGIC_CLOSE: &[u8] = b"V";

/// The kernel's `struct watchdog_info`.
#[repr(C)]
struct WatchdogInfo {
    options: u32,
    firmware_version: u32,
    identity: [u8; 32],
}

/// An open device, whose timer runs. Dropping it does not stop the timer.
pub(super) struct WatchdogDevice {
    file: File,
}

impl WatchdogDevice {
    /// Starts the timer. Fails unless the device then resets the host after at most `timeout`, also if this process
    /// has died.
    pub(super) fn arm(path: &Path, timeout: Duration) -> io::Result<WatchdogDevice> {
        let device = WatchdogDevice { file: File::options().write(true).open(path)? };
        if device.options()? & WDIOF_MAGICCLOSE == 0 {
            return Err(io::Error::other(
                "its driver stops the timer when the process dies; use another driver, such as softdog",
            ));
        }
        let problem = match device.set_timeout(timeout) {
            Ok(actual) if actual <= timeout => return Ok(device),
            Ok(actual) => {
                format!("its nearest timeout is {0} s; set timeout_seconds = {0}", actual.as_secs())
            }
            Err(error) => format!(
                "it refuses a timeout of {} s: {error}; choose another timeout_seconds",
                timeout.as_secs()
            ),
        };
        device.disarm()?;
        Err(io::Error::other(problem))
    }

    #[expect(unsafe_code, reason = "the library has no wrapper for this ioctl")]
    fn options(&self) -> io::Result<u32> {
        // SAFETY: the opcode contains the size of `WatchdogInfo`, which the kernel fills completely. Its fields are
        // integers, so that every content is valid.
        let info = unsafe { ioctl(&self.file, Getter::<WDIOC_GETSUPPORT, WatchdogInfo>::new()) }?;
        Ok(info.options)
    }

    /// Returns the timeout that the driver has chosen, which may be longer.
    #[expect(unsafe_code, reason = "the library has no wrapper for this ioctl")]
    fn set_timeout(&self, timeout: Duration) -> io::Result<Duration> {
        let mut seconds = c_int::try_from(timeout.as_secs()).map_err(io::Error::other)?;
        // SAFETY: the kernel reads and writes one `int`, which is borrowed for the call.
        unsafe { ioctl(&self.file, Updater::<WDIOC_SETTIMEOUT, c_int>::new(&mut seconds)) }?;
        Ok(Duration::from_secs(u64::try_from(seconds).map_err(io::Error::other)?))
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
