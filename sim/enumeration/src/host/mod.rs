//! The helper's port to its host, over the model of the kernel. Calls block, as the real ones do.

mod block_device;
mod file_system;
mod files;
mod program;

use std::sync::LazyLock;
use std::time::Duration;

use holdfast_device::{DeviceError, OwnershipAnswer};
use holdfast_mounter::host::{Host, Instant, Threads};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::faults::{Condition, Part};
use crate::kernel::{self, IoError};
use crate::runtime::threads::block_on;
use crate::runtime::time::sleep;
use crate::runtime::{Process, now};
use crate::server::Server;
use crate::world;

pub const DRBD_RESOURCE: &str = "r0";
pub const SHARED_DISK: &str = "/dev/sdb";
pub const MOUNT_POINT: &str = "/srv/data";
/// A server has no other block device than the volume's.
const DEVICE_NUMBER: u64 = 1;
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The server on which the calling process runs.
pub struct ModelHost;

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

impl Host for ModelHost {}

impl Threads for ModelHost {
    fn now(&self) -> Instant {
        // The helper uses only differences, so any instant can stand for the start of a case.
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        *START + now()
    }

    fn sleep(&self, duration: Duration) {
        block_on(sleep(duration));
    }

    /// Leaves room for the numbers that the caller counts from it.
    fn random_number(&self) -> Result<u64, DeviceError> {
        Ok(world::with(|world| world.new_number()) << 32)
    }

    fn wait_for(&self, answer: oneshot::Receiver<OwnershipAnswer>) -> Option<OwnershipAnswer> {
        block_on(answer).ok()
    }

    fn lock<'m>(&self, mutex: &'m Mutex<()>) -> MutexGuard<'m, ()> {
        self.lock_within(mutex, Duration::MAX).expect("the wait has no limit")
    }

    /// A wait of the lock itself would block the executor's thread.
    fn lock_within<'m>(&self, mutex: &'m Mutex<()>, limit: Duration) -> Option<MutexGuard<'m, ()>> {
        let started_at = now();
        loop {
            let guard = mutex.try_lock();
            if guard.is_some() || now() - started_at >= limit {
                return guard;
            }
            self.sleep(LOCK_RETRY_INTERVAL);
        }
    }
}
