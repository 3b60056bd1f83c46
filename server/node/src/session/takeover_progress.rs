//! How far a session has got with taking over the opens of its client.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use holdfast_proto::types::ShareId;
use tokio::sync::Mutex;

/// The takeover by one session.
#[derive(Debug, Default)]
pub(crate) struct SessionTakeover {
    /// Locked while opens are being moved, so that further reconnects wait for that.
    pub progress: Mutex<TakeoverProgress>,
    pub is_ending: AtomicBool,
}

#[derive(Debug, Default)]
pub(crate) struct TakeoverProgress {
    /// Each share is taken over once. Two sessions of a client would otherwise pass its opens back and forth.
    pub shares: BTreeSet<ShareId>,
    /// On the boot clock.
    pub last_reclaim_at: Duration,
}
