//! The end of a Raft node: a signal for some of its tasks, an abort for the others.

use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::signal::OnceSignal;
use crate::task;

/// The tasks that live as long as the node does, and the signal that ends the others.
#[derive(Default)]
pub struct TaskScope {
    signal: OnceSignal,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl TaskScope {
    /// Starts a task that is aborted when the node closes.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        if !self.is_closed() {
            tasks.push(task::spawn(task));
        }
    }

    /// Ends every task. A repeated call does no harm.
    pub fn close(&self) {
        self.signal.raise();
        for task in std::mem::take(&mut *self.tasks.lock()) {
            task.abort();
        }
    }

    /// True once the node closes.
    pub fn is_closed(&self) -> bool {
        self.signal.is_raised()
    }

    /// Returns once the node closes.
    pub async fn closed(&self) {
        self.signal.wait().await;
    }
}
