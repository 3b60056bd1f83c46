//! Stop requests for a command that must clean up: Ctrl-C, SIGTERM, SIGHUP, or a closed standard
//! output.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::sleep;

/// Time for running work to finish after a stop request.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Counts requests to stop. Clones share the count.
#[derive(Clone, Default)]
pub struct StopToken(Arc<watch::Sender<u32>>);

impl StopToken {
    /// Creates a token that counts SIGINT, SIGTERM and SIGHUP, which then no longer terminate the
    /// process.
    pub fn on_signals() -> io::Result<StopToken> {
        let stop = StopToken::new();
        for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
            let mut signals = signal(kind)?;
            let stop = stop.clone();
            tokio::spawn(async move {
                while signals.recv().await.is_some() {
                    stop.request();
                }
            });
        }
        Ok(stop)
    }

    /// Creates a token that only [`StopToken::request`] triggers.
    pub fn new() -> StopToken {
        StopToken::default()
    }

    pub fn request(&self) {
        self.0.send_modify(|requests| *requests += 1);
    }

    pub fn is_requested(&self) -> bool {
        *self.0.borrow() > 0
    }

    pub async fn requested(&self) {
        self.wait_for_count(1).await;
    }

    /// Waits for a stop request, and then for the grace period or a second request.
    pub async fn grace_period_expired(&self) {
        self.wait_for_count(1).await;
        tokio::select! {
            () = sleep(GRACE_PERIOD) => {}
            () = self.wait_for_count(2) => {}
        }
    }

    /// Waits for the next stop request.
    pub async fn next_request(&self) {
        let requests = *self.0.borrow();
        self.wait_for_count(requests + 1).await;
    }

    async fn wait_for_count(&self, requests: u32) {
        // The sender exists as long as `self`, so that this cannot fail.
        let _ = self.0.subscribe().wait_for(|count| *count >= requests).await;
    }
}
