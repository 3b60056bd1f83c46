//! What the drivers use of this host: programs, block devices, mounts, small files and the clock.
//!
//! `driver` and `volume` reach the system only through this module, so that tests can run them over a model of the kernel.

pub mod block_device;
pub mod conflicts;
pub mod drbd_metadata;
pub mod file_system;
pub mod ioctl;
pub mod json_file;
pub mod mount_table;
pub mod processes;
pub mod program;
pub mod superblock;
pub mod system_file;

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use holdfast_device::DeviceError;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
pub use tokio::time::Instant;

const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const RETRIES_MAX: usize = 10;

/// Adds the failed action and its object to an error of the system.
pub trait Context<T> {
    fn cannot(self, action: &str, path: impl AsRef<Path>) -> Result<T, DeviceError>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn cannot(self, action: &str, path: impl AsRef<Path>) -> Result<T, DeviceError> {
        let path = path.as_ref().display();
        self.map_err(|error| DeviceError(format!("Cannot {action} {path}: {error}.")))
    }
}

/// Runs `work` to its end, even if the future is dropped. The thread is not the runtime's, which would wait at its
/// shutdown for storage that hangs.
pub async fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, DeviceError> {
    let (sender, receiver) = oneshot::channel();
    // The send fails only if the caller no longer waits for the result.
    let thread = std::thread::Builder::new().name("device".to_owned());
    thread
        .spawn(move || drop(sender.send(work())))
        .map_err(|error| DeviceError(format!("Cannot start a thread: {error}.")))?;
    let panicked = "A device operation has panicked. Report this as a bug, with the log.";
    receiver.await.map_err(|_| DeviceError(panicked.to_owned()))
}

/// Repeats `attempt` for a moment while it fails. udev and inspections use a device or a mount briefly, and the kernel
/// has no event for the end of that.
pub fn retry_briefly<T, E>(mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    for _ in 0..RETRIES_MAX {
        if let Ok(value) = attempt() {
            return Ok(value);
        }
        #[expect(clippy::disallowed_methods, reason = "drivers run in threads of their own")]
        std::thread::sleep(RETRY_INTERVAL);
    }
    attempt()
}

pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

pub fn now() -> Instant {
    Instant::now()
}

pub fn random_number() -> Result<u64, DeviceError> {
    getrandom::u64().map_err(|error| DeviceError(format!("Cannot get a random number: {error}.")))
}

/// Blocks the thread. Returns `None` if the sender is dropped.
pub fn wait_for<T>(receiver: oneshot::Receiver<T>) -> Option<T> {
    receiver.blocking_recv().ok()
}

/// Returns `None` if another thread still has the lock after `limit`.
pub fn lock_within<T>(mutex: &Mutex<T>, limit: Duration) -> Option<MutexGuard<'_, T>> {
    mutex.try_lock_for(limit)
}
