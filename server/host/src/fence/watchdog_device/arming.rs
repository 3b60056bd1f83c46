//! Sets a watchdog driver up so that it resets the host in time, and not earlier. The differences between drivers are here.

use std::io;
use std::time::Duration;

use rustix::io::Errno;

use super::feeder::WatchdogTimer;

/// The timer keeps running if the device is closed without the magic character.
const WDIOF_MAGICCLOSE: u32 = 0x0100;
/// The driver raises an interrupt some time before the timeout.
const WDIOF_PRETIMEOUT: u32 = 0x0200;
/// The identity of `ipmi_watchdog`, which has the magic close and announces no options.
const IPMI: &str = "IPMI";
/// The identity of the driver for Intel's chipsets, and for QEMU's machine type q35.
const INTEL_TCO: &str = "iTCO_wdt";

/// What a driver says about itself.
pub(super) struct DriverInfo {
    pub options: u32,
    pub identity: String,
}

/// The ioctls of an open device.
pub(super) trait WatchdogDriver: WatchdogTimer {
    fn info(&self) -> Result<DriverInfo, Errno>;
    /// Returns the timeout that the driver has chosen, which may be longer.
    fn set_timeout(&mut self, timeout: Duration) -> Result<Duration, Errno>;
    fn disable_pretimeout(&mut self) -> Result<(), Errno>;
}

/// How often the timer may have to expire until the host is reset. Intel's TCO timer can raise an interrupt the first
/// time, and reset only the second time.
pub(super) fn expirations_until_reset(identity: &str) -> u32 {
    if identity == INTEL_TCO { 2 } else { 1 }
}

/// Starts the timer with `timeout`. Fails unless the device then resets the host within `declared` of the last feeding,
/// also if this process has died. A device that is refused is disarmed.
pub(super) fn arm<D: WatchdogDriver>(
    mut driver: D,
    timeout: Duration,
    declared: Duration,
) -> io::Result<D> {
    let result = match driver.info() {
        // Nothing is written to a device of another kind.
        Err(Errno::NOTTY) => {
            return Err(io::Error::other(
                "it is not a watchdog device; correct fence.watchdog.device",
            ));
        }
        Err(error) => Err(format!("its driver does not describe itself: {error}")),
        Ok(info) => configure(&mut driver, &info, timeout, declared),
    };
    let Err(problem) = result else { return Ok(driver) };
    Err(io::Error::other(match driver.disarm() {
        Ok(()) => problem,
        Err(error) => format!("{problem}. It cannot be disarmed, and may reset this host: {error}"),
    }))
}

fn configure(
    driver: &mut impl WatchdogDriver,
    info: &DriverInfo,
    timeout: Duration,
    declared: Duration,
) -> Result<(), String> {
    if info.options & WDIOF_MAGICCLOSE == 0 && info.identity != IPMI {
        return Err(
            "its driver stops the timer when the process dies; use another driver, such as softdog"
                .to_owned(),
        );
    }
    // A pretimeout usually panics the host. That of `hpwdt` comes 9 s before the timeout, so that a short loss of the
    // quorum would end all hosts. `ipmi_watchdog` can have one without announcing it.
    match driver.disable_pretimeout() {
        Ok(()) => {}
        Err(Errno::OPNOTSUPP | Errno::NOTTY | Errno::INVAL)
            if info.options & WDIOF_PRETIMEOUT == 0 => {}
        Err(error) => {
            return Err(format!(
                "its pretimeout cannot be switched off: {error}; use another driver, such as softdog"
            ));
        }
    }
    // The declaration lacks the driver's factor if sysfs did not name the driver. The timeout is then shortened.
    let longest =
        Duration::from_secs((declared / expirations_until_reset(&info.identity)).as_secs());
    let timeout = timeout.min(longest);
    let seconds = timeout.as_secs();
    let actual = driver.set_timeout(timeout).map_err(|error| {
        format!("it refuses a timeout of {seconds} s: {error}; choose another timeout_seconds")
    })?;
    if actual > longest {
        return Err(format!(
            "its nearest timeout is {0} s; set timeout_seconds = {0}",
            actual.as_secs()
        ));
    }
    // `ipmi_watchdog` starts its timer only now. The feeder might be frozen before its first write.
    driver.feed().map_err(|error| format!("it cannot be fed: {error}"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    const TEN_SECONDS: Duration = Duration::from_secs(10);

    /// The hardware behind a driver, as the driver's source in Linux describes it.
    #[derive(Clone, Copy, Default)]
    struct Hardware {
        identity: &'static str,
        options: u32,
        timeout: u64,
        timeout_min: u64,
        /// Seconds before the timeout at which the host panics. `None`: the driver has no such ioctl.
        pretimeout: Option<u64>,
        resets_at_second_timeout: bool,
        is_running: bool,
    }

    impl Hardware {
        /// A driver of the kernel's watchdog core, just opened.
        fn of_core(identity: &'static str) -> Hardware {
            Hardware {
                identity,
                options: WDIOF_MAGICCLOSE,
                timeout: 30,
                is_running: true,
                ..Hardware::default()
            }
        }

        fn ipmi() -> Hardware {
            Hardware { identity: "IPMI", timeout: 10, pretimeout: Some(3), ..Hardware::default() }
        }

        /// Seconds from the last feeding to the end of the host.
        fn host_ends_after(&self) -> Option<u64> {
            let reset = self.timeout * if self.resets_at_second_timeout { 2 } else { 1 };
            self.is_running.then(|| reset - self.pretimeout.unwrap_or(0))
        }
    }

    struct FakeDriver {
        hardware: Arc<Mutex<Hardware>>,
        expects_close: bool,
    }

    impl WatchdogDriver for FakeDriver {
        fn info(&self) -> Result<DriverInfo, Errno> {
            let Hardware { options, identity, .. } = *self.hardware.lock();
            Ok(DriverInfo { options, identity: identity.to_owned() })
        }

        fn set_timeout(&mut self, timeout: Duration) -> Result<Duration, Errno> {
            let mut hardware = self.hardware.lock();
            hardware.timeout = timeout.as_secs().max(hardware.timeout_min);
            Ok(Duration::from_secs(hardware.timeout))
        }

        fn disable_pretimeout(&mut self) -> Result<(), Errno> {
            *self.hardware.lock().pretimeout.as_mut().ok_or(Errno::OPNOTSUPP)? = 0;
            Ok(())
        }
    }

    impl WatchdogTimer for FakeDriver {
        fn feed(&mut self) -> io::Result<()> {
            self.hardware.lock().is_running = true;
            Ok(())
        }

        fn disarm(mut self) -> io::Result<()> {
            self.expects_close = true;
            Ok(())
        }
    }

    /// An unexpected close is a heartbeat, which even starts the timer of `ipmi_watchdog`.
    impl Drop for FakeDriver {
        fn drop(&mut self) {
            self.hardware.lock().is_running = !self.expects_close;
        }
    }

    /// Whether the driver is accepted with a timeout of ten seconds, and when the host then ends.
    fn armed(hardware: Hardware, declared: Duration) -> (bool, Option<u64>) {
        let hardware = Arc::new(Mutex::new(hardware));
        let driver = FakeDriver { hardware: hardware.clone(), expects_close: false };
        let result = arm(driver, TEN_SECONDS, declared);
        let host_ends_after = hardware.lock().host_ends_after();
        (result.is_ok(), host_ends_after)
    }

    #[test]
    fn intels_timer_resets_the_host_within_the_declared_time() {
        let tco = Hardware { resets_at_second_timeout: true, ..Hardware::of_core("iTCO_wdt") };
        assert_eq!(armed(tco, TEN_SECONDS * 2), (true, Some(20)));
        assert_eq!(armed(tco, TEN_SECONDS), (true, Some(10)));
        assert_eq!(armed(Hardware::of_core("Software Watchdog"), TEN_SECONDS), (true, Some(10)));
    }

    #[test]
    fn no_pretimeout_ends_the_host_early() {
        let hpwdt = Hardware {
            options: WDIOF_MAGICCLOSE | WDIOF_PRETIMEOUT,
            pretimeout: Some(9),
            ..Hardware::of_core("HPE iLO2+ HW Watchdog Timer")
        };
        assert_eq!(armed(hpwdt, TEN_SECONDS), (true, Some(10)));
        assert_eq!(armed(Hardware { pretimeout: None, ..hpwdt }, TEN_SECONDS), (false, None));
    }

    #[test]
    fn the_ipmi_driver_is_accepted_and_started() {
        assert_eq!(armed(Hardware::ipmi(), TEN_SECONDS), (true, Some(10)));
    }

    #[test]
    fn a_refused_device_is_disarmed() {
        let without_magic_close = Hardware { options: 0, ..Hardware::of_core("other") };
        let too_slow = Hardware { timeout_min: 60, ..Hardware::ipmi() };
        for hardware in [without_magic_close, too_slow] {
            assert_eq!(armed(hardware, TEN_SECONDS), (false, None));
        }
    }
}
