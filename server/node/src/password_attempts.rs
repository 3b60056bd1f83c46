//! Counts the attempts to change passwords that this node has heard of.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

/// The most attempts to change one password within [`ATTEMPT_WINDOW`].
pub const ATTEMPTS_MAX: usize = 5;
/// How long an attempt counts.
pub const ATTEMPT_WINDOW: Duration = Duration::from_secs(300);

/// Recent attempts, by the user's relative id.
#[derive(Default)]
pub struct PasswordAttempts(Mutex<BTreeMap<u32, UserAttempts>>);

#[derive(Default)]
struct UserAttempts {
    /// The password that was to be changed. With another one, the count starts again.
    nt_hash: [u8; 16],
    /// By the boot clock.
    times: Vec<Duration>,
}

impl PasswordAttempts {
    /// Counts an attempt to change the password with this hash. False if there were too many.
    pub fn admit(&self, rid: u32, nt_hash: [u8; 16], now: Duration) -> bool {
        let mut users = self.0.lock();
        users.retain(|_, user| {
            user.times.retain(|time| now.saturating_sub(*time) < ATTEMPT_WINDOW);
            !user.times.is_empty()
        });
        let user = users.entry(rid).or_default();
        if user.nt_hash != nt_hash {
            *user = UserAttempts { nt_hash, times: Vec::new() };
        }
        let is_admitted = user.times.len() < ATTEMPTS_MAX;
        if is_admitted {
            user.times.push(now);
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_count_for_one_user_one_password_and_a_limited_time() {
        let attempts = PasswordAttempts::default();
        let admitted =
            |rid, hash, now| (0..20).filter(|_| attempts.admit(rid, [hash; 16], now)).count();
        assert_eq!(admitted(1000, 1, Duration::ZERO), ATTEMPTS_MAX);
        assert_eq!(admitted(1001, 1, Duration::ZERO), ATTEMPTS_MAX);
        assert_eq!(admitted(1000, 1, ATTEMPT_WINDOW / 2), 0);
        assert_eq!(admitted(1001, 2, ATTEMPT_WINDOW / 2), ATTEMPTS_MAX);
        assert_eq!(admitted(1000, 1, ATTEMPT_WINDOW), ATTEMPTS_MAX);
    }
}
