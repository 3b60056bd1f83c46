//! Locks of whole files (`flock`). They are taken beneath the layer. Nodes therefore exclude each other
//! although each has a mount of its own, as on a cluster file system.

use rustix::fs::{self, FlockOperation};
use rustix::io::Errno;

use super::PassthroughFs;
use crate::layer::wire::{Answer, Body};

impl PassthroughFs {
    /// Takes or releases a lock. [`Errno::AGAIN`] means that it is held through another handle.
    pub(super) fn lock(&self, mut body: Body<'_>) -> Result<Answer, Errno> {
        const SHARED: u32 = 0;
        const EXCLUSIVE: u32 = 1;
        const WHOLE_FILE: u32 = 1;
        let handle = self.handles.get(body.u64()?)?;
        let _owner = body.u64()?;
        let _start = body.u64()?;
        let _end = body.u64()?;
        let kind = body.u32()?;
        let _pid = body.u32()?;
        let flags = body.u32()?;
        if flags & WHOLE_FILE == 0 {
            return Err(Errno::NOSYS);
        }
        let operation = match kind {
            SHARED => FlockOperation::NonBlockingLockShared,
            EXCLUSIVE => FlockOperation::NonBlockingLockExclusive,
            _ => FlockOperation::Unlock,
        };
        fs::flock(&handle.fd, operation).map(|()| Answer::default())
    }

    /// Releases every lock that was taken through this mount. Its life must have been cut off.
    pub fn unlock_all(&self) {
        for handle in self.handles.all() {
            if let Err(errno) = fs::flock(&handle.fd, FlockOperation::Unlock) {
                eprintln!("a lock of who was cut off stays: {errno}");
            }
        }
    }
}
