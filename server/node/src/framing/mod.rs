//! The sans-IO half of a connection: frames, decryption, signatures, credits, message ids,
//! compounds. It turns bytes and facts into decisions and bytes.
//!
//! This module does not know tokio, sockets, the storage, the cluster or any clock.

mod connection_core;
mod credits;
mod inbound;
mod misuse;
mod outbound;
mod session_security;
mod violation;

pub use connection_core::{ConnectionCore, Exchange, Negotiated, Negotiation};
pub use credits::MessageWindow;
pub use inbound::{Frame, Inbound, InboundProtection, open_frame};
pub use misuse::Misuse;
pub use outbound::prefix;
pub use outbound::{Outgoing, OutgoingProtection, seal};
pub use session_security::{SecurityTerms, SessionSecurity};
pub use violation::Violation;
