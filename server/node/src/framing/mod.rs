//! The sans-IO half of a connection: frames, decryption, signatures, credits, message ids,
//! compounds. It turns bytes and facts into decisions and bytes.
//!
//! This module must not depend on tokio, sockets, the storage, the cluster or any clock.

mod credits;
mod inbound;
mod misuse;
mod outbound;
mod protocol_state;
mod session_security;
mod transfer;
mod violation;

pub use credits::MessageWindow;
pub use inbound::{InboundFrame, InboundProtection, InboundRequest, decode_frame};
pub use misuse::ClientMisuse;
pub use outbound::transport_prefix;
pub use outbound::{OutgoingProtection, OutgoingResponse, encode_frames};
pub use protocol_state::{ConnectionParameters, NegotiateValidation, PreauthChain, ProtocolState};
pub use session_security::{SecurityTerms, SessionSecurity};
pub use violation::ProtocolViolation;
