//! Locks of whole files (`flock`). They are taken beneath the layer. Nodes therefore exclude each other
//! although each has a mount of its own, as on a cluster file system.

use fuser::{FileHandle, LockType};
use rustix::fs::{self, FlockOperation};
use rustix::io::Errno;

use super::PassthroughFs;

impl PassthroughFs {
    /// Takes or releases a lock. [`Errno::AGAIN`] means that it is held through another handle.
    pub fn lock(&self, handle: FileHandle, lock_type: LockType) -> Result<(), Errno> {
        let operation = match lock_type {
            LockType::Read => FlockOperation::NonBlockingLockShared,
            LockType::Write => FlockOperation::NonBlockingLockExclusive,
            LockType::Unlock => FlockOperation::Unlock,
        };
        fs::flock(&self.handles.get(handle)?.fd, operation)
    }

    /// Releases every lock that was taken through this mount. Its process must have been cut off.
    pub fn unlock_all(&self) {
        for handle in self.handles.all() {
            if let Err(errno) = fs::flock(&handle.fd, FlockOperation::Unlock) {
                eprintln!("cannot release a lock of a process that was cut off: {errno}");
            }
        }
    }
}
