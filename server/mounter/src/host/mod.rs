//! The port to the host, and its implementation for this machine: programs, block devices, mounts, small files and the clock.
//!
//! `driver` and `volume` reach the system only through [`Host`], so that they also run over a model of the kernel.

pub(crate) mod block_device;
pub(crate) mod file_system;
mod files;
pub(crate) mod ioctl;
pub(crate) mod json_file;
pub(crate) mod mount_table;
mod port;
pub(crate) mod processes;
mod program;
mod superblock;

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use holdfast_device::{DeviceError, OwnershipAnswer};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

pub use self::port::*;
pub(crate) use self::program::system_program;

/// The machine on which this process runs.
pub(crate) struct LocalHost;

/// Adds the failed action and its object to an error of the system.
pub(crate) trait Context<T> {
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
pub(crate) async fn in_thread<T: Send + 'static>(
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

impl Host for LocalHost {}

impl Threads for LocalHost {
    fn now(&self) -> Instant {
        Instant::now()
    }

    #[expect(clippy::disallowed_methods, reason = "drivers run in threads of their own")]
    fn sleep(&self, duration: Duration) {
        std::thread::sleep(duration);
    }

    fn random_number(&self) -> Result<u64, DeviceError> {
        getrandom::u64()
            .map_err(|error| DeviceError(format!("Cannot get a random number: {error}.")))
    }

    fn wait_for(&self, answer: oneshot::Receiver<OwnershipAnswer>) -> Option<OwnershipAnswer> {
        answer.blocking_recv().ok()
    }

    fn lock<'m>(&self, mutex: &'m Mutex<()>) -> MutexGuard<'m, ()> {
        mutex.lock()
    }

    fn lock_within<'m>(&self, mutex: &'m Mutex<()>, limit: Duration) -> Option<MutexGuard<'m, ()>> {
        mutex.try_lock_for(limit)
    }
}
