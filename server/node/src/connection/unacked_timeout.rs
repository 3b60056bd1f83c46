//! Simulates a client that acknowledges nothing that is sent, for smbtorture's control
//! FORCE_UNACKED_TIMEOUT.
//!
//! Only builds with the cargo feature `smbtorture` support the control. In others the timeout is
//! never forced.

#[cfg(feature = "smbtorture")]
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether a connection is treated as one on which nothing arrives.
#[derive(Debug, Default)]
pub struct UnackedTimeout {
    #[cfg(feature = "smbtorture")]
    forced: AtomicBool,
}

impl UnackedTimeout {
    /// True if the next notification has to end the connection, as TCP's timeout would.
    pub fn is_forced(&self) -> bool {
        #[cfg(feature = "smbtorture")]
        return self.forced.load(Ordering::Relaxed);
        #[cfg(not(feature = "smbtorture"))]
        false
    }

    /// Treats the connection as one on which nothing arrives, from now on.
    #[cfg(feature = "smbtorture")]
    pub fn force(&self) {
        self.forced.store(true, Ordering::Relaxed);
    }
}
