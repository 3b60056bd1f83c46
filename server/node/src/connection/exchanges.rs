//! Authentications of one connection that wait for the client's next token.

use std::time::Duration;

use holdfast_proto::types::SessionId;

use super::Connection;
use crate::auth::Acceptor;
use crate::limits;

/// An authentication that waits for the client's next token.
#[derive(Debug)]
pub struct Parked {
    pub acceptor: Acceptor,
    /// The authentication is to bind this connection to a session of another one, and must not lead
    /// to anything else.
    pub binds: bool,
    /// When the last token came, by the node's boot clock.
    pub since: Duration,
}

impl Connection {
    /// Takes an authentication out of the table, so that two tokens of it cannot be processed at
    /// the same time.
    pub fn take_exchange(&self, id: SessionId) -> Option<Parked> {
        self.exchanges.lock().remove(&id)
    }

    /// Puts an authentication back until its next token comes.
    pub fn park_exchange(&self, id: SessionId, parked: Parked) {
        self.exchanges.lock().insert(id, parked);
    }

    /// Removes authentications whose next token will never come. Their client process was killed,
    /// while other processes still use the connection.
    pub fn forget_abandoned_exchanges(&self, now: Duration) {
        let mut abandoned = Vec::new();
        self.exchanges.lock().retain(|id, parked| {
            let waits = now.saturating_sub(parked.since) < limits::LOGON_TIME_MAX;
            if !waits {
                abandoned.push(*id);
            }
            waits
        });
        self.core(|core| {
            for id in abandoned {
                core.end_exchange(id);
            }
        });
    }

    /// True if no further session may be set up on this connection.
    pub fn is_full_of_sessions(&self) -> bool {
        let parked = self.exchanges.lock().len().max(self.core(|core| core.exchange_count()));
        parked >= limits::EXCHANGES_PER_CONNECTION_MAX
            || parked + self.sessions.lock().len() >= limits::SESSIONS_PER_CONNECTION_MAX
    }
}
