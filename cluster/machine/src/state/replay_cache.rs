//! The Kerberos authenticators that nodes have accepted ([MS-KILE] 3.1.1.1, RFC 4120 3.2.3).
//!
//! Invariant: an authenticator that was recorded is refused from then on. It is either in the table, or older than
//! `forgotten_before`. Clocks only decide when a row moves from the first case to the second, so a wrong clock cannot
//! let a replay in.

use imbl::OrdSet;

use super::limits;
use crate::outcome::CommandRefusal;

/// Age at which an authenticator may be forgotten: the 5 minutes for which Kerberos accepts it, and as much again for
/// differences between the clocks of the nodes.
const RETENTION_SECONDS: u64 = 600;
/// Rows that stay whatever their age. Clocks that were ahead for fewer logons than this can be set back without effect.
const ROWS_ALWAYS_KEPT: usize = 16_384;
/// Most rows that one new row removes. More than one, so that the table shrinks after a burst.
const REMOVALS_MAX: usize = 16;

/// Accepted authenticators. Times are wall-clock seconds since 1970.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ReplayCache {
    /// The client's time and the digest of each authenticator.
    pub(crate) authenticators: OrdSet<(u64, [u8; 16])>,
    /// Older authenticators may have been forgotten, and are refused.
    pub(crate) forgotten_before: u64,
}

impl ReplayCache {
    /// True if the authenticator is in the table.
    pub fn contains(&self, time: u64, digest: [u8; 16]) -> bool {
        self.authenticators.contains(&(time, digest))
    }

    /// Adds an authenticator. Refused with `Exists` if it is a replay, with `AccessDenied` if it is older than what the
    /// cache covers, and with `InsufficientResources` if the table is full of authenticators that are still valid at
    /// `now`.
    pub fn record(&mut self, time: u64, digest: [u8; 16], now: u64) -> Result<(), CommandRefusal> {
        if self.contains(time, digest) {
            return Err(CommandRefusal::Exists);
        }
        if time < self.forgotten_before {
            return Err(CommandRefusal::AccessDenied);
        }
        self.forget_before(now.saturating_sub(RETENTION_SECONDS));
        if self.authenticators.len() >= limits::AUTHENTICATORS {
            return Err(CommandRefusal::InsufficientResources);
        }
        self.authenticators.insert((time, digest));
        Ok(())
    }

    fn forget_before(&mut self, end: u64) {
        let excess = self.authenticators.len().saturating_sub(ROWS_ALWAYS_KEPT);
        for _ in 0..excess.min(REMOVALS_MAX) {
            let oldest = self.authenticators.get_min().filter(|(time, _)| *time < end);
            let Some(&(time, _)) = oldest else { return };
            self.authenticators.remove_min();
            self.forgotten_before = self.forgotten_before.max(time + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_700_000_000;

    fn digest(number: usize) -> [u8; 16] {
        (number as u128).to_be_bytes()
    }

    /// A cache with this many authenticators of the time `NOW`.
    fn filled(rows: usize) -> ReplayCache {
        let authenticators = (0..rows).map(|number| (NOW, digest(number))).collect();
        ReplayCache { authenticators, forgotten_before: 0 }
    }

    #[test]
    fn a_full_cache_refuses_new_authenticators_until_old_ones_have_expired() {
        let mut cache = filled(limits::AUTHENTICATORS);
        let now = NOW + RETENTION_SECONDS;
        assert_eq!(cache.record(now, digest(0), now), Err(CommandRefusal::InsufficientResources));
        assert_eq!(cache.record(NOW, digest(0), now), Err(CommandRefusal::Exists));
        assert_eq!(cache.record(now, digest(0), now + 1), Ok(()));
        assert_eq!(cache.authenticators.len(), limits::AUTHENTICATORS - REMOVALS_MAX + 1);
    }

    #[test]
    fn a_clock_that_is_ahead_lets_no_replay_in_and_shuts_out_no_later_logon() {
        let mut cache = filled(ROWS_ALWAYS_KEPT + 1);
        let next_year = NOW + 365 * 86_400;
        assert_eq!(cache.record(next_year, digest(0), next_year), Ok(()));
        assert!(!cache.contains(NOW, digest(0)));
        assert_eq!(cache.record(NOW, digest(0), NOW), Err(CommandRefusal::AccessDenied));
        assert_eq!(cache.record(NOW + 1, digest(0), NOW + 1), Ok(()));
    }
}
