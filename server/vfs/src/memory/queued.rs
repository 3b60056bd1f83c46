//! A world with latency. Operations wait in a queue. A service on a simulated node of its own
//! applies each of them after a delay.
//!
//! The service outlives the nodes that send operations, so that operations in flight are still applied
//! after their node has failed. Operations of one issuer may overtake each other, as on a network.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_proto::types::FileTime;
use tokio::sync::{mpsc, oneshot};

use super::world::{Apply, Submitted, World};
use crate::VfsError;

/// Delays of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Latency {
    /// Delay until the operation is applied.
    pub until_applied: Duration,
    /// Delay from then until the issuer gets the result.
    pub until_answered: Duration,
}

/// The storage's clock, which the simulator defines.
pub type StorageClock = Arc<dyn Fn() -> FileTime + Send + Sync>;

/// Decides which operations fail.
pub type Faults = Arc<dyn Fn(&Submitted) -> Option<VfsError> + Send + Sync>;

/// The issuers' end of the queue.
pub struct Queued {
    jobs: mpsc::UnboundedSender<Job>,
    clock: StorageClock,
    faults: Faults,
}

/// The service's end of the queue.
pub struct StorageService {
    jobs: mpsc::UnboundedReceiver<Job>,
}

struct Job {
    operation: Submitted,
    apply: Apply,
    answer: oneshot::Sender<()>,
}

impl Queued {
    /// A queue and the service that must [run](StorageService::run) for it.
    pub fn new(clock: StorageClock, faults: Faults) -> (Queued, StorageService) {
        let (jobs, service) = mpsc::unbounded_channel();
        (Queued { jobs, clock, faults }, StorageService { jobs: service })
    }
}

impl fmt::Debug for Queued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Queued")
    }
}

impl World for Queued {
    fn now(&self) -> FileTime {
        (self.clock)()
    }

    fn submit(&self, operation: &Submitted, apply: Apply) -> BoxFuture<'static, ()> {
        let (answer, answered) = oneshot::channel();
        let job = Job { operation: operation.clone(), apply, answer };
        let sent = self.jobs.send(job).is_ok();
        Box::pin(async move {
            // If there is no service, the operation is lost. If the sender is gone, the result is
            // lost. In both cases the issuer does not learn what happened.
            if sent {
                let _ = answered.await;
            }
        })
    }

    fn fault(&self, operation: &Submitted) -> Option<VfsError> {
        (self.faults)(operation)
    }
}

impl StorageService {
    /// Serves until all issuers are gone. Must run on the simulated node that stands for the
    /// storage. `draw` is called in the order of submission.
    pub async fn run(mut self, mut draw: impl FnMut(&Submitted) -> Latency + Send) {
        while let Some(job) = self.jobs.recv().await {
            let latency = draw(&job.operation);
            tokio::spawn(async move {
                wait(latency.until_applied).await;
                (job.apply)();
                wait(latency.until_answered).await;
                // If the issuer is gone, nothing needs the result.
                let _ = job.answer.send(());
            });
        }
    }
}

async fn wait(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}
