//! The requests that are under way on one open.
//!
//! Invariant: no request has an effect after the response to the CLOSE of its open. The CLOSE admits no further request, lets
//! the admitted ones run until they end or wait for others, submits the close, and then waits for the rest.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::connection::PendingRequest;

/// The admitted requests of an open that have not ended.
#[derive(Debug, Default)]
pub struct OpenRequests(Mutex<RequestTable>);

#[derive(Debug, Default)]
struct RequestTable {
    is_closing: bool,
    requests: Vec<Arc<PendingRequest>>,
}

/// The requests that a CLOSE has found on its open.
#[must_use = "the CLOSE has to wait for these requests"]
pub struct EarlierRequests(Vec<Arc<PendingRequest>>);

impl OpenRequests {
    /// Counts a request until [`OpenRequests::finish`]. False if the open is being closed.
    #[must_use]
    pub fn admit(&self, request: &Arc<PendingRequest>) -> bool {
        let mut table = self.0.lock();
        if !table.is_closing {
            table.requests.push(Arc::clone(request));
        }
        !table.is_closing
    }

    /// Records that the handler of a request has returned.
    pub fn finish(&self, request: &Arc<PendingRequest>) {
        let mut table = self.0.lock();
        table.requests.retain(|other| !Arc::ptr_eq(other, request));
        // Only a CLOSE waits for this.
        if table.is_closing {
            request.mark_handled();
        }
    }

    /// True once a CLOSE has begun.
    pub fn is_closing(&self) -> bool {
        self.0.lock().is_closing
    }

    /// Admits no further request, and returns those that are under way.
    pub fn begin_close(&self) -> EarlierRequests {
        let mut table = self.0.lock();
        table.is_closing = true;
        EarlierRequests(table.requests.clone())
    }
}

impl EarlierRequests {
    /// Waits until each request has ended or waits in the log. Such a request may be waiting for this very close.
    pub async fn wait_until_blocked(&self) {
        for request in &self.0 {
            tokio::select! {
                biased;
                () = request.handled() => {}
                () = request.waiting() => {}
            }
        }
    }

    /// Ends the waits that the close in the log has not ended, and waits for the requests that the log has decided before it.
    pub async fn end(self) {
        self.0.iter().for_each(|request| request.cancel());
        for request in &self.0 {
            request.handled().await;
        }
    }
}
