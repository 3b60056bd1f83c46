//! Authentication tokens: SPNEGO around NTLM, or NTLM alone, the computations of NTLMv2, and the authorization data of
//! Kerberos tickets.
//!
//! This module only handles bytes and arithmetic. The caller provides challenges, session keys and
//! the time. The caller also decides who may log on, and what is required of a client. Both sides
//! are here: that of the server, and that of the client for tests.

pub mod kdc_time;
#[cfg(not(madsim))]
pub mod kerberos_keys;
pub mod kerberos_token;
pub mod ldap;
pub mod ntlmssp;
pub mod ntlmv2;
pub mod pac;
pub mod spnego;
