//! Reasons to refuse a request that the operator of the server should learn of.

use holdfast_proto::wire::DecodeError;

/// A mistake of a client that gets an error response. Clients that work as intended hardly ever
/// make it. The text describes the mistake, and never contains parts of the message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ClientMisuse {
    #[error("it is malformed: {0}")]
    Malformed(DecodeError),
    #[error(
        "it is not signed (`holdfast share set NAME --accept-unsigned` lets clients in that cannot sign)"
    )]
    Unsigned,
    #[error("its signature is wrong")]
    BadSignature,
    #[error("it is not encrypted, and its session demands that")]
    UnencryptedForSession,
    #[error(
        "it is not encrypted, and its share demands that (`holdfast cluster set --help` shows how to accept \
         clients that cannot encrypt)"
    )]
    UnencryptedForShare,
    #[error("it is for a session that this connection does not have")]
    UnknownSession,
    #[error("it is a NEGOTIATE and signed, before there is a key")]
    SignedNegotiate,
    #[error("its credit charge is too low for its payload or its response")]
    InsufficientCreditCharge,
    #[error("it is a CANCEL and neither signed nor encrypted")]
    UnprotectedCancel,
}

impl ClientMisuse {
    /// A bit for each kind of mistake, whatever its details. A connection records the kinds that it
    /// has seen.
    pub fn bit(self) -> u32 {
        match self {
            ClientMisuse::Malformed(_) => 1,
            ClientMisuse::Unsigned => 1 << 1,
            ClientMisuse::UnencryptedForSession => 1 << 2,
            ClientMisuse::UnencryptedForShare => 1 << 3,
            ClientMisuse::UnknownSession => 1 << 4,
            ClientMisuse::SignedNegotiate => 1 << 5,
            ClientMisuse::InsufficientCreditCharge => 1 << 6,
            ClientMisuse::UnprotectedCancel => 1 << 7,
            ClientMisuse::BadSignature => 1 << 8,
        }
    }
}
