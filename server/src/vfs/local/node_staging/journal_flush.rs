//! Makes the metadata server of CephFS write its journal soon after a file was moved into place.
//!
//! The server answers a link or rename before it is in the journal, and keeps the directory locked until it is. If nothing
//! else makes it write the journal, that happens at its next tick, and lookups of the directory wait up to 5 s on every
//! host. A sync of the staging directory ends that wait. It runs in the background, because the create does not need it.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::super::pool::run_at;

/// Runs one flush at a time. Requests that arrive meanwhile share the next one.
#[derive(Debug, Default)]
pub(super) struct JournalFlusher(Mutex<FlushState>);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum FlushState {
    #[default]
    Idle,
    Running,
    /// A flush is running, and another one has to follow.
    Requested,
}

impl JournalFlusher {
    /// Makes sure that a call of `flush`, or of that of an earlier request, begins after this call. Does not wait for it.
    pub(super) fn request(self: &Arc<Self>, flush: impl Fn() + Send + 'static) {
        // Commands that work on a volume without a runtime create too few files to matter.
        let Ok(runtime) = Handle::try_current() else { return };
        if std::mem::replace(&mut *self.0.lock(), FlushState::Requested) != FlushState::Idle {
            return;
        }
        let flusher = Arc::clone(self);
        runtime.spawn(run_at(None, move || {
            while flusher.begin_next() {
                flush();
            }
            Ok(())
        }));
    }

    fn begin_next(&self) -> bool {
        let mut state = self.0.lock();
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
        let flusher = Arc::new(JournalFlusher::default());
        let (begin, mut begun) = unbounded_channel();
        let (finish, finished) = std::sync::mpsc::channel();
        flusher.request(move || {
            begin.send(()).unwrap();
            finished.recv().unwrap()
        });
        assert_eq!(begun.recv().await, Some(()));
        for _ in 0..3 {
            flusher.request(|| panic!("a second thread flushes"));
        }
        finish.send(()).unwrap();
        assert_eq!(begun.recv().await, Some(()));
        finish.send(()).unwrap();
        assert_eq!(begun.recv().await, None);
        assert_eq!(*flusher.0.lock(), FlushState::Idle);
    }
}
