//! Limits repeated log lines about refused connections.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

/// How long an equal line about the same end is not repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);
/// The most ends that are remembered.
const KEYS_MAX: usize = 256;

/// The last line that was logged about each end.
pub struct LogThrottle<K>(Mutex<BTreeMap<K, (String, Instant)>>);

impl<K: Ord> Default for LogThrottle<K> {
    fn default() -> LogThrottle<K> {
        LogThrottle(Mutex::default())
    }
}

impl<K: Ord> LogThrottle<K> {
    /// True if the line about that end is due. It then counts as logged.
    pub fn is_due(&self, key: K, reason: &str) -> bool {
        let mut logged = self.0.lock();
        let now = Instant::now();
        if logged.get(&key).is_some_and(|(last, at)| last == reason && now - *at < REPEAT_INTERVAL)
        {
            return false;
        }
        if logged.len() >= KEYS_MAX {
            logged.clear();
        }
        logged.insert(key, (reason.to_owned(), now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::LogThrottle;

    #[test]
    fn repeated_messages_are_suppressed() {
        let throttle = LogThrottle::default();
        assert!(throttle.is_due(1, "expired"));
        assert!(!throttle.is_due(1, "expired"));
        assert!(throttle.is_due(2, "expired"));
        assert!(throttle.is_due(1, "unknown"));
        assert!(throttle.is_due(1, "expired"));
    }
}
