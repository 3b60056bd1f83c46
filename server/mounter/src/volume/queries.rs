//! The ownership queries of one volume that wait for the node's answer.

use holdfast_device::{OwnershipAnswer, OwnershipQuery};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

pub struct Queries {
    state: Mutex<State>,
    raised: Notify,
}

struct State {
    /// The epoch of the mount or of the attach in progress. Without one, nothing may be asked.
    epoch: Option<u64>,
    next_id: u64,
    pending: Vec<(OwnershipQuery, oneshot::Sender<OwnershipAnswer>)>,
}

impl Queries {
    /// With a random start of the ids, an answer to a query of an earlier helper matches none of this one.
    pub fn new(epoch: Option<u64>, random: u64) -> Queries {
        let state = State { epoch, next_id: random >> 1, pending: Vec::new() };
        Queries { state: Mutex::new(state), raised: Notify::new() }
    }

    pub fn epoch(&self) -> Option<u64> {
        self.state.lock().epoch
    }

    /// Makes all pending queries obsolete.
    pub fn set_epoch(&self, epoch: Option<u64>) {
        let mut state = self.state.lock();
        state.epoch = epoch;
        state.pending.clear();
    }

    /// The receiver fails if the query is or becomes obsolete. Dropping it withdraws the query.
    pub fn raise(&self) -> oneshot::Receiver<OwnershipAnswer> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        if let Some(epoch) = state.epoch {
            let query = OwnershipQuery { id: state.next_id, epoch };
            state.next_id += 1;
            state.pending.push((query, sender));
            self.raised.notify_waiters();
        }
        receiver
    }

    pub fn oldest(&self) -> Option<OwnershipQuery> {
        let mut state = self.state.lock();
        state.pending.retain(|(_, sender)| !sender.is_closed());
        state.pending.first().map(|(query, _)| *query)
    }

    pub async fn next(&self) -> OwnershipQuery {
        loop {
            let raised = self.raised.notified();
            if let Some(query) = self.oldest() {
                return query;
            }
            raised.await;
        }
    }

    pub fn answer(&self, query: OwnershipQuery, answer: OwnershipAnswer) {
        let mut state = self.state.lock();
        for (_, sender) in state.pending.extract_if(.., |(pending, _)| *pending == query) {
            if sender.send(answer).is_err() {
                tracing::debug!(query.id, "the query was withdrawn before its answer");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_reaches_only_its_own_query() {
        let queries = Queries::new(Some(4), 0);
        let [mut first, mut second] = [queries.raise(), queries.raise()];
        let query = queries.oldest().unwrap();
        assert_eq!((query.epoch, queries.oldest()), (4, Some(query)));
        queries.answer(query, OwnershipAnswer::Confirmed);
        queries.answer(query, OwnershipAnswer::Confirmed);
        assert_eq!(first.try_recv(), Ok(OwnershipAnswer::Confirmed));
        assert_eq!(second.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        drop(second);
        assert_eq!(queries.oldest(), None);
    }

    #[test]
    fn without_an_epoch_every_query_is_obsolete() {
        let queries = Queries::new(Some(4), 0);
        let earlier = queries.raise();
        queries.set_epoch(None);
        earlier.blocking_recv().unwrap_err();
        queries.raise().blocking_recv().unwrap_err();
    }
}
