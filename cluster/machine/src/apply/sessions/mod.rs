//! Commands about sessions.

pub mod end_session;
pub mod log_on;
pub mod record_authenticator;
pub mod session_end;
