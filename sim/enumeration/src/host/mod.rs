//! Stands in for `server/mounter/src/host/`, through which the drivers reach the system. Calls block, as the real ones do.

pub mod block_device;
#[path = "../../../../server/mounter/src/host/conflicts.rs"]
pub mod conflicts;
pub mod file_system;
mod files;
pub mod ioctl;
pub mod mount_table;
pub mod program;
pub mod superblock;

use std::time::Duration;

use holdfast_device::DeviceError;
use real_tokio::sync::oneshot;

pub use self::files::{drbd_metadata, json_file, system_file};
use crate::faults::{Condition, Part};
use crate::kernel::{self, IoError};
use crate::runtime::Process;
use crate::runtime::mutex::{Mutex, MutexGuard};
use crate::runtime::threads::block_on;
pub use crate::runtime::time::Instant;
use crate::runtime::time::sleep;
use crate::server::Server;
use crate::world;

pub const DRBD_RESOURCE: &str = "r0";
pub const SHARED_DISK: &str = "/dev/sdb";
/// The real `conflicts` checks that the mount point is a directory.
pub const MOUNT_POINT: &str = "/";

const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const RETRIES_MAX: usize = 10;

fn this_host() -> usize {
    Process::current().host().expect("the helper runs on a server")
}

fn with_server<T>(access: impl FnOnce(&mut Server) -> T) -> T {
    world::with(|world| access(&mut world.hosts[this_host()]))
}

fn system_call<T: 'static>(work: impl AsyncFnOnce(usize) -> T + 'static) -> T {
    block_on(kernel::call(|host| async move { work(host).await }))
}

/// Waits for `delay` if the helper has the fault of being slow.
fn delay_if_slow(delay: Duration) {
    if world::with(|world| world.has(Part::Helper(this_host()), Condition::Slow)) {
        block_on(sleep(delay));
    }
}

impl From<IoError> for DeviceError {
    fn from(_: IoError) -> DeviceError {
        DeviceError("Input/output error.".to_owned())
    }
}

pub fn retry_briefly<T, E>(mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    for _ in 0..RETRIES_MAX {
        if let Ok(value) = attempt() {
            return Ok(value);
        }
        block_on(sleep(RETRY_INTERVAL));
    }
    attempt()
}

pub fn is_root() -> bool {
    true
}

pub fn now() -> Instant {
    Instant::now()
}

/// Leaves room for the numbers that the caller counts from it.
pub fn random_number() -> Result<u64, DeviceError> {
    Ok(world::with(|world| world.new_number()) << 32)
}

pub fn wait_for<T>(receiver: oneshot::Receiver<T>) -> Option<T> {
    block_on(receiver).ok()
}

pub fn lock_within<T>(mutex: &Mutex<T>, limit: Duration) -> Option<MutexGuard<'_, T>> {
    mutex.try_lock_for(limit)
}
