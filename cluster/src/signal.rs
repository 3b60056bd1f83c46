//! A flag that is raised once and can be waited for.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// Raised once, never lowered. Any number of tasks may wait.
#[derive(Debug, Default)]
pub struct OnceSignal {
    raised: AtomicBool,
    notify: Notify,
}

impl OnceSignal {
    /// A signal that is not raised.
    pub fn new() -> OnceSignal {
        OnceSignal::default()
    }

    /// Raises the signal. Returns true if it was not raised before.
    pub fn raise(&self) -> bool {
        let first = !self.raised.swap(true, Ordering::AcqRel);
        self.notify.notify_waiters();
        first
    }

    /// True once the signal is raised.
    pub fn is_raised(&self) -> bool {
        self.raised.load(Ordering::Acquire)
    }

    /// Returns once the signal is raised.
    pub async fn wait(&self) {
        while !self.is_raised() {
            // Created before the flag is read again, so that a raise in between wakes this task.
            let notified = self.notify.notified();
            if self.is_raised() {
                return;
            }
            notified.await;
        }
    }
}
