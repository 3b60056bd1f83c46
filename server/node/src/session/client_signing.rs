//! Whether the client of a session signs its requests.
//!
//! Shares can accept clients that never sign. A client that has signed once must always sign:
//! otherwise an attacker in the network could add unsigned requests to its session.

use std::sync::atomic::{AtomicU8, Ordering};

const UNDECIDED: u8 = 0;
const SIGNS: u8 = 1;
const UNSIGNED: u8 = 2;

/// Whether the client signs. Decided by the first request after the logon, for as long as the
/// session lasts.
#[derive(Debug, Default)]
pub struct ClientSigning(AtomicU8);

impl ClientSigning {
    /// Records that a request was signed or encrypted, or that the client requires signatures.
    pub fn record_signed(&self) {
        self.decide(SIGNS);
    }

    /// Handles an unsigned TREE_CONNECT to a share that accepts clients without signing. False if
    /// this client signs.
    pub fn accept_unsigned(&self) -> bool {
        self.decide(UNSIGNED) == UNSIGNED
    }

    /// True if unsigned requests are accepted.
    pub fn is_unsigned(&self) -> bool {
        self.0.load(Ordering::Relaxed) == UNSIGNED
    }

    /// None until it is decided.
    pub(super) fn is_signing(&self) -> Option<bool> {
        Some(self.0.load(Ordering::Relaxed)).filter(|now| *now != UNDECIDED).map(|now| now == SIGNS)
    }

    pub(super) fn restore(is_signing: Option<bool>) -> ClientSigning {
        let decision = |is_signing| if is_signing { SIGNS } else { UNSIGNED };
        ClientSigning(is_signing.map_or(UNDECIDED, decision).into())
    }

    /// Stores `decision` unless there is one already. Returns the one that applies.
    fn decide(&self, decision: u8) -> u8 {
        let before =
            self.0.compare_exchange(UNDECIDED, decision, Ordering::Relaxed, Ordering::Relaxed);
        before.map_or_else(|decided| decided, |_| decision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_request_decides() {
        let signing = ClientSigning::default();
        assert!(!signing.is_unsigned());
        signing.record_signed();
        assert!(!signing.accept_unsigned() && !signing.is_unsigned());
        let signing = ClientSigning::default();
        assert!(signing.accept_unsigned());
        signing.record_signed();
        assert!(signing.accept_unsigned() && signing.is_unsigned());
    }
}
