//! The port by which the server verifies Kerberos tickets, and the result of that.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_proto::crypto::SessionKey;

/// Verifies tickets with the keys of the cluster's account.
#[async_trait]
pub trait KerberosVerifier: Send + Sync + fmt::Debug {
    /// True if tickets can be verified. Otherwise Kerberos is not offered to clients.
    fn is_ready(&self) -> bool {
        self.unavailable_reason().is_none()
    }

    /// Why tickets cannot be verified now, if that is so.
    fn unavailable_reason(&self) -> Option<String>;

    /// Verifies the first token of a client. Replays are not detected: the caller must record the
    /// authenticator.
    async fn verify(&self, token: Vec<u8>) -> Result<TicketStep, TicketError>;
}

/// The result of a client's first token.
#[derive(Debug)]
pub enum TicketStep {
    Verified(AuthenticatorId, KerberosTicket),
    /// The client has to answer this token. Remote procedure calls need that.
    Unfinished(AuthenticatorId, Vec<u8>, Box<dyn UnfinishedTicket>),
    /// The ticket is genuine, but its times or the client's clock are wrong. With this error token
    /// the client can try again ([MS-KILE] 3.4.5).
    Recoverable(TicketError, Vec<u8>),
}

/// Identifies one use of a ticket (RFC 4120 5.5.1). Derived from decrypted content only, so that
/// every copy of a token has the same value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AuthenticatorId {
    /// The client's time, in seconds since 1970.
    pub time: u64,
    pub digest: [u8; 16],
}

/// A ticket whose owner still has to answer a token.
pub trait UnfinishedTicket: Send + Sync + fmt::Debug {
    /// Verifies the client's last token.
    fn finish(self: Box<Self>, token: &[u8]) -> Result<KerberosTicket, TicketError>;
}

/// A ticket that was verified.
#[derive(Debug)]
pub struct KerberosTicket {
    /// The client's principal, such as `jane@EXAMPLE.ORG`.
    pub client: String,
    pub session_key: SessionKey,
    /// Authorization data of a Windows domain, whose signature was verified.
    pub pac: Option<Vec<u8>>,
    /// When the ticket expires, since 1970. This may have been some minutes ago, because clocks
    /// differ.
    pub expires_at: Duration,
    /// The token that proves the server's identity to the client.
    pub reply: Vec<u8>,
    pub signer: Box<dyn TicketSigner>,
}

/// Signatures with the key of a ticket.
pub trait TicketSigner: Send + Sync + fmt::Debug {
    /// Signs a message for the client. None if the key cannot sign.
    fn sign(&mut self, message: &[u8]) -> Option<Vec<u8>>;

    /// True if the client has signed the message.
    fn verify(&mut self, message: &[u8], signature: &[u8]) -> bool;

    /// Encrypts a part of a message for the client, and returns a signature of the whole plain
    /// text. None if the key cannot encrypt.
    fn seal(&mut self, _message: &mut [u8], _part: Range<usize>) -> Option<Vec<u8>> {
        None
    }

    /// Decrypts a part of a message. True if the client has signed the whole plain text.
    fn unseal(&mut self, _message: &mut [u8], _part: Range<usize>, _signature: &[u8]) -> bool {
        false
    }
}

/// Reason why a ticket is not valid, in words for administrators.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct TicketError(pub String);
