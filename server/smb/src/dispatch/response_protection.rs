//! Protection of a response: the same as that of its request ([MS-SMB2] 3.3.4.1.1, 3.3.4.1.4).

use std::sync::Arc;

use holdfast_node::connection::Connection;
use holdfast_node::framing::{
    InboundProtection, InboundRequest, OutgoingProtection, SessionSecurity,
};

use super::admit::{RequestSender, SignatureCheck};

/// Protection of a response, with keys that outlive their session's table entry.
#[derive(Clone)]
pub(super) enum ResponseProtection {
    Clear,
    Signed(Arc<SessionSecurity>),
    Encrypted(Arc<SessionSecurity>),
}

impl ResponseProtection {
    /// Protection of the response to a request. A request with a wrong signature gets a signed
    /// response, unless it names a session of another connection: an attacker could otherwise have
    /// errors with message ids of their choice signed, and inject them into that connection.
    pub(super) fn for_request(
        connection: &Connection,
        request: &InboundRequest,
        sender: &RequestSender,
    ) -> ResponseProtection {
        match (request.protection, &sender.security) {
            (InboundProtection::Encrypted(session), None) => match connection.security(session) {
                Some(security) => ResponseProtection::Encrypted(security),
                None => ResponseProtection::Clear,
            },
            (InboundProtection::Encrypted(_), Some(security)) => {
                ResponseProtection::Encrypted(security.clone())
            }
            (InboundProtection::Clear, Some(security))
                if sender.signature == SignatureCheck::Valid
                    || (sender.signature == SignatureCheck::Invalid
                        && sender.session.is_some()) =>
            {
                ResponseProtection::Signed(security.clone())
            }
            (InboundProtection::Clear, _) => ResponseProtection::Clear,
        }
    }

    /// Protection of the response that completes a logon or a binding: signed with the new key
    /// ([MS-SMB2] 3.3.5.5.3).
    pub(super) fn for_new_session(
        self,
        security: Option<Arc<SessionSecurity>>,
    ) -> ResponseProtection {
        match (self, security) {
            (ResponseProtection::Clear | ResponseProtection::Signed(_), Some(security)) => {
                ResponseProtection::Signed(security)
            }
            (protection, _) => protection,
        }
    }

    pub(super) fn outgoing(&self) -> OutgoingProtection<'_> {
        match self {
            ResponseProtection::Clear => OutgoingProtection::Clear,
            ResponseProtection::Signed(security) => OutgoingProtection::Signed(security),
            ResponseProtection::Encrypted(security) => OutgoingProtection::Encrypted(security),
        }
    }
}
