//! The threads on which work on a volume runs.

use std::sync::Arc;

use super::in_memory;
use super::volume::VolumeState;
use crate::VfsResult;

/// Runs read-only `work` on this thread. `None` if not all that it needs is in memory.
pub(super) fn attempt_on<T>(volume: &VolumeState, work: impl FnOnce() -> T) -> Option<T> {
    if volume.has_metadata_in_memory {
        volume.pool.attempt(|| in_memory::attempt(work))
    } else {
        None
    }
}

/// Runs `work` on the threads of its volume.
pub(super) async fn run_on<T, F>(volume: &Arc<VolumeState>, work: F) -> VfsResult<T>
where
    T: Send + 'static,
    F: FnOnce(&Arc<VolumeState>) -> VfsResult<T> + Send + 'static,
{
    let job_volume = Arc::clone(volume);
    volume.pool.run(move || work(&job_volume)).await
}

/// Runs `work`, which may begin by taking the lock of a file, on the blocking pool. Changes to
/// the names of streams take such a lock.
pub(super) async fn run_locking_on<T, F>(view: &Arc<VolumeState>, work: F) -> VfsResult<T>
where
    T: Send + 'static,
    F: Fn(&Arc<VolumeState>) -> VfsResult<T> + Send + Sync + 'static,
{
    let volume = Arc::clone(view);
    view.pool.run_locking(move || work(&volume)).await
}
