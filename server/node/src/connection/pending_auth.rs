//! Authentications of one connection that wait for the client's next token.

use std::time::Duration;

use holdfast_auth::AuthAcceptor;
use holdfast_proto::types::SessionId;

use super::Connection;
use crate::limits;

/// An authentication that waits for the client's next token.
#[derive(Debug)]
pub struct PendingAuth {
    pub acceptor: AuthAcceptor,
    /// The authentication is to bind this connection to a session of another one, and must not lead
    /// to anything else.
    pub is_binding: bool,
    /// When the last token came, by the node's boot clock.
    pub last_token_at: Duration,
}

impl Connection {
    /// Takes an authentication out of the table, so that two tokens of it cannot be processed at
    /// the same time.
    pub fn take_pending_auth(&self, id: SessionId) -> Option<PendingAuth> {
        self.pending_auths.lock().remove(&id)
    }

    /// Puts an authentication back until its next token comes.
    pub fn store_pending_auth(&self, id: SessionId, auth: PendingAuth) {
        self.pending_auths.lock().insert(id, auth);
    }

    pub(crate) fn has_pending_auth(&self) -> bool {
        !self.pending_auths.lock().is_empty()
    }

    /// Removes authentications whose next token will never come. Their client process was killed,
    /// while other processes still use the connection.
    pub fn expire_pending_auths(&self, now: Duration) {
        let mut abandoned = Vec::new();
        self.pending_auths.lock().retain(|id, auth| {
            let is_fresh = now.saturating_sub(auth.last_token_at) < limits::LOGON_TIME_MAX;
            if !is_fresh {
                abandoned.push(*id);
            }
            is_fresh
        });
        self.core(|core| {
            for id in abandoned {
                core.finish_preauth_chain(id);
            }
        });
    }

    /// True if no further session may be set up on this connection.
    pub fn has_reached_session_limit(&self) -> bool {
        let pending_count =
            self.pending_auths.lock().len().max(self.core(|core| core.preauth_chain_count()));
        pending_count >= limits::PENDING_AUTHS_PER_CONNECTION_MAX
            || pending_count + self.sessions.lock().len() >= limits::SESSIONS_PER_CONNECTION_MAX
    }
}
