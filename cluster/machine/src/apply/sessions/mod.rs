//! Commands about sessions.

pub mod end_session;
mod handover;
pub mod log_on;
pub mod record_authenticator;
pub mod session_end;
