//! State of a request in progress: its interim response and its cancellation ([MS-SMB2] 3.3.4.2,
//! 3.3.5.16).

use holdfast_cluster::signal::Signal;

/// Shared by the handler, which may wait, and the dispatcher, which responds and cancels.
#[derive(Debug)]
pub struct Pending {
    /// Credits that the request counts as.
    pub charge: u32,
    waiting: Signal,
    crowded: Signal,
    cancelled: Signal,
    answered: Signal,
}

impl Pending {
    /// State of a request that has just begun and counts as `charge` credits.
    pub fn new(charge: u32) -> Pending {
        Pending {
            charge,
            waiting: Signal::default(),
            crowded: Signal::default(),
            cancelled: Signal::default(),
            answered: Signal::default(),
        }
    }

    /// Announces that the handler is about to wait: the interim response is due now.
    pub fn will_wait(&self) {
        self.waiting.raise();
    }

    /// True once the handler has announced that it waits.
    pub fn is_waiting(&self) -> bool {
        self.waiting.is_raised()
    }

    /// Waits until the handler has announced that it waits.
    pub async fn waiting(&self) {
        self.waiting.wait().await;
    }

    /// Denies the request an interim response, because too many requests of its connection wait.
    pub fn crowd(&self) {
        self.crowded.raise();
    }

    /// Waits until the request is denied an interim response because too many requests of its
    /// connection wait. CHANGE_NOTIFY then fails; other requests continue.
    pub async fn crowded(&self) {
        self.crowded.wait().await;
    }

    /// Records that the response is in the connection's outbox.
    pub fn note_answered(&self) {
        self.answered.raise();
    }

    /// Waits until the response is in the connection's outbox.
    pub async fn answered(&self) {
        self.answered.wait().await;
    }

    /// Cancels the request, because of a CANCEL or because its connection was closed.
    pub fn cancel(&self) {
        self.cancelled.raise();
    }

    /// True once the request was cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.cancelled.is_raised()
    }

    /// Waits until the request is cancelled.
    pub async fn cancelled(&self) {
        self.cancelled.wait().await;
    }
}
