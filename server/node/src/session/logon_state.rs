//! Whether the logon of a session's user is still valid: Session.State and Session.SecurityContext
//! ([MS-SMB2] 3.3.1.8, 3.3.5.2.9, 3.3.6.3).
//!
//! A logon with Kerberos expires with its ticket. NTLM has no such time. A logon also expires as
//! soon as the user is disabled or removed, or the cluster leaves the domain of the user. A changed
//! password does not end it, because existing opens were promised to last.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::state::ClusterState;

use super::AccountKind;

/// How long the result of a check is used.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// State of the logon of a session's user.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogonState {
    account: AccountKind,
    /// When the ticket expires, by the boot clock.
    pub(super) expires: Option<Duration>,
    /// The client has reauthenticated anonymously: existing opens continue, but nothing new may
    /// begin.
    pub(super) is_anonymous: bool,
    pub(super) expired: bool,
    /// Time of the first logon, by the boot clock.
    pub(super) started_at: Duration,
    /// Time of the last check, by the boot clock. Requests cause the checks, so that this is also
    /// when the session was last used, to within [`RECHECK_INTERVAL`].
    pub(super) checked_at: Duration,
}

impl LogonState {
    /// State of a user who has just logged on.
    pub(super) fn new(
        account: AccountKind,
        expires: Option<Duration>,
        now: Duration,
    ) -> LogonState {
        LogonState {
            account,
            expires,
            is_anonymous: false,
            expired: false,
            started_at: now,
            checked_at: now,
        }
    }

    /// The account with which the user logged on.
    pub(super) fn account(&self) -> AccountKind {
        self.account
    }

    /// Records a reauthentication of the same user.
    pub(super) fn renew(&mut self, expires: Option<Duration>) {
        self.expires = expires;
        self.is_anonymous = false;
    }

    /// True if the user has to authenticate again. Every request checks this; the replicated state
    /// is read only if the last result is too old.
    pub(super) fn is_expired(
        &mut self,
        user: &str,
        now: Duration,
        state: impl FnOnce() -> Arc<ClusterState>,
    ) -> bool {
        if now.saturating_sub(self.checked_at) >= RECHECK_INTERVAL {
            self.expired = self.is_account_revoked(user, &state());
            self.checked_at = now;
        }
        self.expired || self.expires.is_some_and(|end| now >= end)
    }

    /// The time since the ticket has expired. None while it is valid, and without a ticket.
    pub(super) fn time_since_ticket_expiry(&self, now: Duration) -> Option<Duration> {
        now.checked_sub(self.expires?)
    }

    /// True if the cluster no longer accepts the account, so that no logon can succeed.
    pub(super) fn is_account_revoked(&self, user: &str, state: &ClusterState) -> bool {
        !self.account.is_valid(user, state)
    }
}

impl AccountKind {
    /// True while the cluster accepts the account.
    fn is_valid(self, user: &str, state: &ClusterState) -> bool {
        match self {
            AccountKind::Cluster { rid } => state
                .user_by_name(user)
                .is_some_and(|record| record.rid == rid && !record.settings.disabled),
            AccountKind::Domain => state.domain().is_some(),
        }
    }
}
