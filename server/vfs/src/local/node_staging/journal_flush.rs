//! Makes the metadata server of CephFS write its journal soon after a file was moved into place.
//!
//! The server acknowledges a link or rename before it is in the journal, and keeps the directory locked until it is. If
//! nothing else makes it write the journal, that happens at its next tick, and lookups of the directory wait up to 5 s
//! on every host. A sync of the staging directory ends that wait. It runs in the background, because the create does
//! not need it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::super::pool::run_blocking;

/// How long creates in a directory that no other node uses are collected for one flush. A flush for each would take a third
/// of their time.
const DELAY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct JournalFlushers {
    pub(super) immediate: Arc<JournalFlusher>,
    pub(super) delayed: Arc<JournalFlusher>,
}

impl Default for JournalFlushers {
    fn default() -> JournalFlushers {
        let [immediate, delayed] = [Duration::ZERO, DELAY]
            .map(|delay| Arc::new(JournalFlusher { delay, state: Mutex::default() }));
        JournalFlushers { immediate, delayed }
    }
}

/// Runs one flush at a time. Requests that arrive meanwhile share the next one.
#[derive(Debug)]
pub(super) struct JournalFlusher {
    /// The pause before each flush.
    delay: Duration,
    state: Mutex<FlushState>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum FlushState {
    #[default]
    Idle,
    Running,
    /// A flush is running, and another one has to follow.
    Requested,
}

impl JournalFlusher {
    /// Ensures that a flush starts after this call: by `flush`, or by the closure of an earlier request. Does not wait
    /// for it.
    pub(super) fn request(self: &Arc<Self>, flush: impl Fn() + Send + Sync + 'static) {
        // Commands that work on a volume without a runtime create too few files to matter.
        let Ok(runtime) = Handle::try_current() else { return };
        if std::mem::replace(&mut *self.state.lock(), FlushState::Requested) != FlushState::Idle {
            return;
        }
        let flusher = Arc::clone(self);
        let flush = Arc::new(flush);
        runtime.spawn(async move {
            while flusher.await_next().await {
                let flush = Arc::clone(&flush);
                let job = move || {
                    flush();
                    Ok(())
                };
                if run_blocking(None, job).await.is_err() {
                    tracing::debug!("cannot flush the journal of CephFS: the node is stopping");
                }
            }
        });
    }

    /// Waits until the next flush is due. False if none is requested.
    async fn await_next(&self) -> bool {
        if !self.delay.is_zero() {
            sleep(self.delay).await;
        }
        let mut state = self.state.lock();
        let is_requested = *state == FlushState::Requested;
        *state = if is_requested { FlushState::Running } else { FlushState::Idle };
        is_requested
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[tokio::test]
    async fn requests_during_a_flush_share_one_more() {
        let flusher = JournalFlushers::default().immediate;
        let (begin, mut started) = unbounded_channel();
        let (finish, finished) = std::sync::mpsc::channel();
        let finished = Mutex::new(finished);
        flusher.request(move || {
            begin.send(()).unwrap();
            finished.lock().recv().unwrap()
        });
        assert_eq!(started.recv().await, Some(()));
        for _ in 0..3 {
            flusher.request(|| panic!("a second thread flushes"));
        }
        finish.send(()).unwrap();
        assert_eq!(started.recv().await, Some(()));
        finish.send(()).unwrap();
        assert_eq!(started.recv().await, None);
        assert_eq!(*flusher.state.lock(), FlushState::Idle);
    }
}
