//! State of a request in progress: its interim response and its cancellation ([MS-SMB2] 3.3.4.2,
//! 3.3.5.16).

use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::state::WaitNumber;
use parking_lot::Mutex;

/// Shared by the handler, which may wait, and the dispatcher, which responds and cancels.
#[derive(Debug)]
pub struct PendingRequest {
    /// Credits that the request counts as.
    pub charge: u32,
    waiting: OnceSignal,
    interim_denied: OnceSignal,
    cancelled: OnceSignal,
    withdrawn: OnceSignal,
    /// The dispatcher has kept the message, so that the request can be started again.
    is_resumable: AtomicBool,
    is_suspended: AtomicBool,
    /// The place that the request had among those that wait in the log, while it has none.
    former_place: Mutex<Option<WaitNumber>>,
    handled: OnceSignal,
    response_queued: OnceSignal,
}

impl PendingRequest {
    /// State of a request that has just begun and counts as `charge` credits.
    pub fn new(charge: u32) -> PendingRequest {
        PendingRequest {
            charge,
            waiting: OnceSignal::default(),
            interim_denied: OnceSignal::default(),
            cancelled: OnceSignal::default(),
            withdrawn: OnceSignal::default(),
            is_resumable: AtomicBool::new(false),
            is_suspended: AtomicBool::new(false),
            former_place: Mutex::new(None),
            handled: OnceSignal::default(),
            response_queued: OnceSignal::default(),
        }
    }

    /// Announces that the handler is about to wait: the interim response is due now.
    pub fn announce_wait(&self) {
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
    pub fn deny_interim_response(&self) {
        self.interim_denied.raise();
    }

    /// Waits until the request is denied an interim response because too many requests of its
    /// connection wait. CHANGE_NOTIFY then fails; other requests continue.
    pub async fn interim_denied(&self) {
        self.interim_denied.wait().await;
    }

    /// Records that the handler has returned, for a CLOSE of the request's open.
    pub(crate) fn mark_handled(&self) {
        self.handled.raise();
    }

    /// Waits for [`PendingRequest::mark_handled`].
    pub(crate) async fn handled(&self) {
        self.handled.wait().await;
    }

    /// Records that the response is in the connection's outbox.
    pub fn mark_response_queued(&self) {
        self.response_queued.raise();
    }

    /// Waits until the response is in the connection's outbox.
    pub async fn response_queued(&self) {
        self.response_queued.wait().await;
    }

    /// Cancels the request, because of a CANCEL or because its connection was closed.
    pub fn cancel(&self) {
        self.cancelled.raise();
    }

    /// Cancels the request for a planned stop. Its client has not asked for that, and must not get STATUS_CANCELLED.
    pub(crate) fn withdraw(&self) {
        if !self.is_cancelled() {
            self.withdrawn.raise();
            self.cancel();
        }
    }

    pub fn is_withdrawn(&self) -> bool {
        self.withdrawn.is_raised()
    }

    pub fn mark_resumable(&self) {
        self.is_resumable.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_resumable(&self) -> bool {
        self.is_resumable.load(Ordering::SeqCst)
    }

    /// Cancels a resumable request for a handover, which starts it again.
    pub(crate) fn suspend(&self) {
        if self.is_resumable() && !self.is_cancelled() {
            self.is_suspended.store(true, Ordering::SeqCst);
            self.cancel();
        }
    }

    pub fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::SeqCst)
    }

    pub fn set_former_place(&self, place: Option<WaitNumber>) {
        *self.former_place.lock() = place;
    }

    pub fn take_former_place(&self) -> Option<WaitNumber> {
        self.former_place.lock().take()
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
