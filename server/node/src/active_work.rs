//! Work items that tasks of this node are finishing. One task at a time holds the claim on an item,
//! and [`crate::tasks::reconciler`] skips claimed items.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use holdfast_cluster::command::{DutyId, IntentId, OpenRef};
use holdfast_proto::types::SessionId;
use holdfast_vfs::VfsResult;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The most results of duties that are kept for late requests.
const DUTY_RESULTS_MAX: usize = 8_192;

/// Something that the log has decided and that this node has to finish.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum WorkItem {
    /// The storage step of a CREATE, and then its grant or its failure.
    Intent(IntentId),
    /// A storage step that the log has decided: a rename or a removal.
    Duty(DutyId),
    /// An open that is being added to its session's table, or removed from it.
    Open(OpenRef),
    /// A CLOSE between the removal of its open from the session's table and the log's decision.
    Close(OpenRef),
    /// The close of an open that its client did not request.
    End(OpenRef),
    /// A session that is being added to the node's table, or has left it for a handover.
    Session(SessionId),
}

/// The work items that tasks of one node are finishing.
#[derive(Debug, Default)]
pub struct ActiveWork {
    items: Mutex<BTreeSet<WorkItem>>,
    /// Sessions that may have an open that their table lacks, because a CREATE got no reply from
    /// the cluster.
    sessions_with_unknown_opens: Mutex<BTreeSet<SessionId>>,
    /// Results of the latest duties, oldest first. The reconciler may finish a duty before the task
    /// of its request is scheduled.
    duty_results: Mutex<VecDeque<(DutyId, VfsResult<()>)>>,
    released: Notify,
}

/// A task's exclusive right to finish a work item, until this is dropped.
#[derive(Debug)]
#[must_use = "dropping the guard releases the work item"]
pub struct WorkGuard {
    active_work: Arc<ActiveWork>,
    item: WorkItem,
}

impl Drop for WorkGuard {
    fn drop(&mut self) {
        self.active_work.items.lock().remove(&self.item);
        self.active_work.released.notify_waiters();
    }
}

impl ActiveWork {
    /// Waits until no other task has the work item, then takes it.
    pub async fn claim(self: &Arc<Self>, item: WorkItem) -> WorkGuard {
        loop {
            // Registered before the check, so that a release in between is not missed.
            let mut released = std::pin::pin!(self.released.notified());
            released.as_mut().enable();
            if let Some(guard) = self.try_claim(item) {
                return guard;
            }
            released.await;
        }
    }

    /// Takes the work item, unless another task has it.
    pub fn try_claim(self: &Arc<Self>, item: WorkItem) -> Option<WorkGuard> {
        let is_free = self.items.lock().insert(item);
        is_free.then(|| WorkGuard { active_work: Arc::clone(self), item })
    }

    /// True if a task is finishing the work item.
    pub fn contains(&self, item: WorkItem) -> bool {
        self.items.lock().contains(&item)
    }

    /// Records the storage's result for a duty.
    pub fn record_duty_result(&self, duty: DutyId, result: VfsResult<()>) {
        let mut results = self.duty_results.lock();
        if results.len() == DUTY_RESULTS_MAX {
            results.pop_front();
        }
        results.push_back((duty, result));
    }

    /// The result of a duty that a task of this node has finished recently.
    pub fn duty_result(&self, duty: DutyId) -> Option<VfsResult<()>> {
        let results = self.duty_results.lock();
        results.iter().rfind(|(id, _)| *id == duty).map(|(_, result)| result.clone())
    }

    /// Records that a CREATE of the session got no reply from the cluster.
    pub fn record_unknown_create_outcome(&self, session: SessionId) {
        self.sessions_with_unknown_opens.lock().insert(session);
    }

    /// Removes the sessions for which `keep` returns false, and returns the others.
    pub fn sessions_with_unknown_opens(
        &self,
        keep: impl Fn(SessionId) -> bool,
    ) -> BTreeSet<SessionId> {
        let mut sessions = self.sessions_with_unknown_opens.lock();
        sessions.retain(|session| keep(*session));
        sessions.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_work_item_is_claimed_by_one_task_at_a_time() {
        let active_work = Arc::<ActiveWork>::default();
        let item = WorkItem::Duty(DutyId(1));
        let first = active_work.claim(item).await;
        assert!(active_work.contains(item));
        let second = tokio::spawn({
            let active_work = Arc::clone(&active_work);
            async move { active_work.claim(item).await }
        });
        tokio::task::yield_now().await;
        assert!(!second.is_finished());
        drop(first);
        let second = second.await.unwrap();
        assert!(active_work.contains(item));
        drop(second);
        assert!(!active_work.contains(item));
    }
}
