//! Limits how fast the old password can be guessed in password changes.
//!
//! Every live node counts an attempt before the password is checked, and each can refuse it. So
//! neither parallel calls, nor other nodes, nor the loss of a node give further attempts.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use holdfast_proto::NtStatus;
use holdfast_proto::pb::doctor::{self as pb, reply, request};
use parking_lot::Mutex;

use super::peer_calls;
use crate::Node;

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
    fn admit(&self, rid: u32, nt_hash: [u8; 16], now: Duration) -> bool {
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

/// Has every live node count an attempt. The old password may be checked only if this succeeds.
pub async fn reserve(node: &Node, user: &str) -> Result<(), NtStatus> {
    let attempt =
        pb::PasswordAttempt { user: user.to_owned(), index: node.cluster.applied_index() };
    if !count(node, &attempt).await {
        return Err(NtStatus::ACCOUNT_LOCKED_OUT);
    }
    let send = |peer| peer_calls::send(node, peer, request::Kind::PasswordAttempt(attempt.clone()));
    let replies = join_all(peer_calls::live_peers(node).into_iter().map(send)).await;
    replies.into_iter().try_for_each(|reply| match reply {
        Some(reply::Kind::PasswordAttemptAdmitted(true)) => Ok(()),
        Some(reply::Kind::PasswordAttemptAdmitted(false)) => Err(NtStatus::ACCOUNT_LOCKED_OUT),
        _ => Err(NtStatus::IO_TIMEOUT),
    })
}

/// Counts an attempt on this node. False if it is refused.
pub(crate) async fn count(node: &Node, attempt: &pb::PasswordAttempt) -> bool {
    node.cluster.wait_applied(attempt.index).await;
    node.cluster.state().user_by_name(&attempt.user).is_some_and(|user| {
        node.password_attempts.admit(user.rid, user.settings.nt_hash, node.clock.boot())
    })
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
