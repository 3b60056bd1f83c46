//! Spawns tasks without a copy of the runtime's task code for each type of future, which shortens the build.

use futures::FutureExt;
use tokio::task::JoinHandle;

/// Like `tokio::spawn`, at the cost of one more allocation.
#[track_caller]
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(future.boxed())
}
