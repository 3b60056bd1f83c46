//! File times that a client has set through an open: later changes through the same open leave them
//! alone ([MS-FSA] 2.1.4.17, 2.1.4.18).

use std::future::Future;

use holdfast_node::opens::file_access::FileGuard;
use holdfast_node::session::LocalOpen;
use holdfast_vfs::{SetTimes, VfsError, VfsResult};

/// Changes a file, and then restores the times that the open holds.
pub(super) async fn preserve_during<T>(
    open: &LocalOpen,
    file: &FileGuard<'_>,
    change: impl Future<Output = VfsResult<T>>,
) -> VfsResult<T> {
    let shared = match open.times_lock.try_read() {
        Ok(shared) => shared,
        Err(_) => {
            let shared = open.times_lock.read().await;
            wait_for_node_lease(file).await?;
            shared
        }
    };
    let held = open.state.lock().frozen_times;
    if !held.write && !held.change {
        return change.await;
    }
    drop(shared);
    // One change at a time: of two at once, the second would restore the time that the first has set.
    let _exclusive = open.times_lock.write().await;
    let held = open.state.lock().frozen_times;
    let before = file.stat().await?.times;
    wait_for_node_lease(file).await?;
    let result = change.await?;
    let times = SetTimes {
        write: held.write.then_some(before.write),
        change: held.change.then_some(before.change),
        ..SetTimes::default()
    };
    file.set_times(times).await?;
    if open.stable_writes {
        file.sync().await?;
    }
    Ok(result)
}

/// Like [`preserve_during`], for a write. That also sets the access time, which Linux does not do by itself.
pub(super) async fn preserve_during_write<T>(
    open: &LocalOpen,
    file: &FileGuard<'_>,
    write: impl Future<Output = VfsResult<T>>,
) -> VfsResult<T> {
    let change = async {
        let result = write.await?;
        if !open.state.lock().frozen_times.access {
            file.touch_access_time().await?;
        }
        Ok(result)
    };
    preserve_during(open, file, change).await
}

/// The node lease may have expired during a wait that came after the gate's check.
pub(super) async fn wait_for_node_lease(file: &FileGuard<'_>) -> VfsResult<()> {
    file.wait_for_node_lease().await.map_err(|_| VfsError::Fenced)
}
