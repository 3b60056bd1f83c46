//! An environment with latency. Operations wait in a queue. A service on a simulated node of its own applies each of
//! them after a delay.
//!
//! The service outlives the nodes that send operations, so that operations in flight are still applied after their node
//! has failed. Operations of one issuer may overtake each other, as on a network.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_proto::types::FileTime;
use tokio::sync::{mpsc, oneshot};

use super::environment::{ApplyFn, StorageEnvironment, SubmittedOperation};
use crate::VfsError;

/// Delays of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StorageLatency {
    /// Delay until the operation is applied.
    pub until_applied: Duration,
    /// Delay from then until the issuer gets the result.
    pub until_replied: Duration,
}

/// The storage's clock, which the simulator defines.
pub type StorageClock = Arc<dyn Fn() -> FileTime + Send + Sync>;

/// Decides which operations fail.
pub type FaultInjector = Arc<dyn Fn(&SubmittedOperation) -> Option<VfsError> + Send + Sync>;

/// The issuers' end of the queue.
pub struct QueuedEnvironment {
    jobs: mpsc::UnboundedSender<QueuedOperation>,
    clock: StorageClock,
    faults: FaultInjector,
}

/// The service's end of the queue.
pub struct StorageService {
    jobs: mpsc::UnboundedReceiver<QueuedOperation>,
}

struct QueuedOperation {
    operation: SubmittedOperation,
    apply: ApplyFn,
    reply: oneshot::Sender<()>,
}

impl QueuedEnvironment {
    /// A queue and the service that must [run](StorageService::run) for it.
    pub fn new(clock: StorageClock, faults: FaultInjector) -> (QueuedEnvironment, StorageService) {
        let (jobs, service) = mpsc::unbounded_channel();
        (QueuedEnvironment { jobs, clock, faults }, StorageService { jobs: service })
    }
}

impl fmt::Debug for QueuedEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Queued")
    }
}

impl StorageEnvironment for QueuedEnvironment {
    fn now(&self) -> FileTime {
        (self.clock)()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        let (reply, replied) = oneshot::channel();
        let job = QueuedOperation { operation: operation.clone(), apply, reply };
        let sent = self.jobs.send(job).is_ok();
        Box::pin(async move {
            // If there is no service, the operation is lost. If the sender is gone, the result is lost. In both cases
            // the issuer gets no result.
            if sent {
                let _ = replied.await;
            }
        })
    }

    fn fault(&self, operation: &SubmittedOperation) -> Option<VfsError> {
        (self.faults)(operation)
    }
}

impl StorageService {
    /// Serves until all issuers are gone. Must run on the simulated node that stands for the
    /// storage. `draw_latency` is called in the order of submission.
    pub async fn run(
        mut self,
        mut draw_latency: impl FnMut(&SubmittedOperation) -> StorageLatency + Send,
    ) {
        while let Some(job) = self.jobs.recv().await {
            let latency = draw_latency(&job.operation);
            tokio::spawn(async move {
                wait(latency.until_applied).await;
                (job.apply)();
                wait(latency.until_replied).await;
                // If the issuer is gone, nothing needs the result.
                let _ = job.reply.send(());
            });
        }
    }
}

async fn wait(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}
