//! Runs calls that block for as long as Ceph is unreachable: those of librados, and those on a mount.
//!
//! A call that does not return when Ceph does would keep its permit for good. Such calls belong in a process that can be
//! killed, as in `mds_process`.

use std::sync::Arc;

use tokio::sync::{Semaphore, oneshot};

use crate::fence::error::{FenceMethodError, method_error};

/// The most calls of one kind that may hang at a time. Further ones wait for their turn.
const CALLS_MAX: usize = 4;

/// Runs each call on a thread of its own. Tokio's blocking pool is unsuitable, because a runtime waits for it at
/// shutdown.
pub(super) struct BlockingCalls {
    permits: Arc<Semaphore>,
}

impl Default for BlockingCalls {
    fn default() -> Self {
        BlockingCalls { permits: Arc::new(Semaphore::new(CALLS_MAX)) }
    }
}

impl BlockingCalls {
    /// Runs a call. Dropping the future does not cancel a call that has started.
    pub async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, FenceMethodError> {
        let permit =
            self.permits.clone().acquire_owned().await.map_err(|error| method_error!("{error}"))?;
        let (sender, receiver) = oneshot::channel();
        let work = move || {
            // An error means that the caller has stopped waiting.
            let _ = sender.send(call());
            drop(permit);
        };
        let thread = std::thread::Builder::new().name("ceph-call".to_owned());
        thread.spawn(work).map_err(|error| method_error!("cannot start a thread: {error}"))?;
        receiver.await.map_err(|_| method_error!("a call to Ceph has panicked"))
    }
}
