//! Feeds the watchdog device while the node lease is valid, and at no other time.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use holdfast_cluster::handle::NodeLease;
use holdfast_cluster::ports::Clock;

use super::arming;
use super::device::WatchdogDevice;
use crate::config::WatchdogSettings;

const FEED_INTERVAL: Duration = Duration::from_millis(250);

/// A running timer that resets the host when it expires.
pub(super) trait WatchdogTimer: Send + 'static {
    /// Restarts the timer.
    fn feed(&mut self) -> io::Result<()>;
    /// Stops the timer.
    fn disarm(self) -> io::Result<()>;
}

/// A thread that feeds the device. If this value is dropped, the feeding ends and the host is reset.
pub struct WatchdogFeeder {
    disarm: mpsc::Sender<()>,
    thread: JoinHandle<io::Result<()>>,
}

impl WatchdogFeeder {
    /// Arms the device. `declared_seconds` is what this incarnation has declared when it joined.
    ///
    /// Call this only after the node has joined. Opening the device restarts a timer that the previous process has left
    /// running, and other nodes rely on that timer until the previous incarnation has ended in the log.
    pub fn arm(
        settings: &WatchdogSettings,
        declared_seconds: u32,
        lease: Arc<NodeLease>,
        clock: Arc<dyn Clock>,
    ) -> io::Result<WatchdogFeeder> {
        let declared = Duration::from_secs(declared_seconds.into());
        let device =
            arming::arm(WatchdogDevice::open(&settings.device)?, settings.timeout, declared)?;
        tracing::info!(device = %settings.device.display(), "the watchdog device is armed");
        WatchdogFeeder::start(device, move || lease.is_valid_at(clock.boot()))
    }

    pub(super) fn start(
        mut timer: impl WatchdogTimer,
        is_lease_valid: impl Fn() -> bool + Send + 'static,
    ) -> io::Result<WatchdogFeeder> {
        let (disarm_sender, disarm_requests) = mpsc::channel();
        let feed = move || {
            loop {
                if is_lease_valid()
                    && let Err(error) = timer.feed()
                {
                    tracing::error!(%error, "cannot feed the watchdog device: it will reset this host");
                }
                match disarm_requests.recv_timeout(FEED_INTERVAL) {
                    Ok(()) => return timer.disarm(),
                    Err(RecvTimeoutError::Disconnected) => return Ok(()),
                    Err(RecvTimeoutError::Timeout) => {}
                }
            }
        };
        let thread = std::thread::Builder::new().name("watchdog-feeder".to_owned()).spawn(feed)?;
        Ok(WatchdogFeeder { disarm: disarm_sender, thread })
    }

    /// Stops the timer. The caller has made sure that nothing on this host will write for this incarnation any more.
    pub fn disarm(self) -> io::Result<()> {
        let failed = || io::Error::other("the thread that feeds it has failed");
        self.disarm.send(()).map_err(|_| failed())?;
        self.thread.join().map_err(|_| failed())?
    }
}
