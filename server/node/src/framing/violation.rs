//! Reasons to close a connection: violations of the protocol for which there is no error response.

use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::SessionId;
use holdfast_proto::wire::DecodeError;

/// A violation of the protocol that ends the connection. The text describes it, and never contains
/// parts of the message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProtocolViolation {
    #[error("a frame is malformed: {0}")]
    Malformed(#[from] DecodeError),
    #[error("a frame is neither SMB2 nor an SMB1 NEGOTIATE")]
    NotSmb2,
    #[error("the client sent a compressed frame, but no compression was negotiated")]
    Compressed,
    #[error("the client sent a response")]
    Response,
    #[error("{0} of {1} bytes is too long")]
    TooLong(Opcode, usize),
    #[error("the client sent {0} before a dialect was negotiated")]
    NotNegotiated(Opcode),
    #[error("the client sent a second NEGOTIATE")]
    NegotiatedTwice,
    #[error("NEGOTIATE or SESSION_SETUP is part of a compound")]
    SetupInCompound,
    #[error("a compound asks for more at once than a client may have under way")]
    CompoundTooLarge,
    #[error("message ids from {id}, {charge} of them, were not granted or have been used")]
    MessageId { id: u64, charge: u16 },
    #[error("an encrypted frame names session {0}, which cannot decrypt it here")]
    UnknownSession(SessionId),
    #[error("an encrypted frame of session {0} does not authenticate")]
    Undecryptable(SessionId),
    #[error("an encrypted frame of session {0} holds a message of another session")]
    ForeignMessage(SessionId),
    #[error("an encrypted frame of session {0} begins with a related message")]
    RelatedFirst(SessionId),
    #[error("TREE_CONNECT of session {0} is neither signed nor encrypted")]
    UnprotectedTreeConnect(SessionId),
}
