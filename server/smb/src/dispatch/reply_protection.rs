//! Protection of a response: the same as that of its request ([MS-SMB2] 3.3.4.1.1, 3.3.4.1.4).

use std::sync::Arc;

use holdfast_node::connection::Connection;
use holdfast_node::framing::{Inbound, InboundProtection, OutgoingProtection, SessionSecurity};

use super::admit::{Sender, Signature};

/// Protection of a response, with keys that outlive their session's table entry.
#[derive(Clone)]
pub(super) enum ReplyProtection {
    Clear,
    Signed(Arc<SessionSecurity>),
    Encrypted(Arc<SessionSecurity>),
}

impl ReplyProtection {
    /// Protection of the response to a request. A request with a wrong signature gets a signed
    /// response, unless it names a session of another connection: a stranger could otherwise have
    /// errors with message ids of their choice signed, and inject them into that connection.
    pub(super) fn of_answer(
        connection: &Connection,
        request: &Inbound,
        sender: &Sender,
    ) -> ReplyProtection {
        match (request.protection, &sender.security) {
            (InboundProtection::Encrypted(session), None) => match connection.security(session) {
                Some(security) => ReplyProtection::Encrypted(security),
                None => ReplyProtection::Clear,
            },
            (InboundProtection::Encrypted(_), Some(security)) => {
                ReplyProtection::Encrypted(security.clone())
            }
            (InboundProtection::Clear, Some(security))
                if sender.signature == Signature::Right
                    || (sender.signature == Signature::Wrong && sender.session.is_some()) =>
            {
                ReplyProtection::Signed(security.clone())
            }
            (InboundProtection::Clear, _) => ReplyProtection::Clear,
        }
    }

    /// Protection of the response that completes a logon or a binding: signed with the new key
    /// ([MS-SMB2] 3.3.5.5.3).
    pub(super) fn of_new_session(self, security: Option<Arc<SessionSecurity>>) -> ReplyProtection {
        match (self, security) {
            (ReplyProtection::Clear | ReplyProtection::Signed(_), Some(security)) => {
                ReplyProtection::Signed(security)
            }
            (shield, _) => shield,
        }
    }

    pub(super) fn outgoing(&self) -> OutgoingProtection<'_> {
        match self {
            ReplyProtection::Clear => OutgoingProtection::Clear,
            ReplyProtection::Signed(security) => OutgoingProtection::Signed(security),
            ReplyProtection::Encrypted(security) => OutgoingProtection::Encrypted(security),
        }
    }
}
