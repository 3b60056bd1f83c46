//! The system calls that make changes stable. Each tells the [mount monitor](super::mount_monitor) its result.

use std::os::fd::AsFd;

use parking_lot::Mutex;
use rustix::io::Errno;

use super::{mount_monitor, work_counts};
use crate::{VfsError, VfsResult};

pub(super) fn fsync(fd: impl AsFd) -> VfsResult<()> {
    sync_result(rustix::fs::fsync(fd))
}

pub(super) fn syncfs(fd: impl AsFd) -> VfsResult<()> {
    sync_result(rustix::fs::syncfs(fd))
}

/// Converts the result of a sync.
pub(super) fn sync_result(result: Result<(), Errno>) -> VfsResult<()> {
    work_counts::count_sync();
    mount_monitor::record_sync(result);
    result.map_err(|errno| VfsError::SyncFailed(errno.to_string()))
}

/// Runs the syncs of one descriptor in turn, and keeps the first error.
///
/// Linux reports a write error once for each descriptor. Of two overlapping syncs, one would succeed although its data
/// is lost. The turn is taken by the thread that syncs, because a sync goes on when its caller stops waiting.
#[derive(Debug, Default)]
pub(super) struct DescriptorSyncs {
    first_error: Mutex<Option<Errno>>,
}

impl DescriptorSyncs {
    /// Blocks.
    pub(super) fn run(&self, sync: impl FnOnce() -> Result<(), Errno>) -> VfsResult<()> {
        let mut first_error = self.first_error.lock();
        let result = first_error.map_or_else(sync, Err);
        *first_error = result.err();
        sync_result(result)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_sync_that_overlaps_a_failing_one_fails_too() {
        let syncs = DescriptorSyncs::default();
        let (begin, begun) = mpsc::channel();
        let (end, ended) = mpsc::channel::<()>();
        let failing = move || {
            begin.send(()).unwrap();
            // The other sync ends during this wait, unless it has to take its turn.
            assert!(ended.recv_timeout(Duration::from_millis(100)).is_err());
            Err(Errno::IO)
        };
        let lost = Err(VfsError::SyncFailed(Errno::IO.to_string()));
        std::thread::scope(|scope| {
            let first = scope.spawn(|| syncs.run(failing));
            begun.recv().unwrap();
            assert_eq!(syncs.run(|| Ok(())), lost);
            drop(end);
            assert_eq!(first.join().unwrap(), lost);
        });
    }
}
