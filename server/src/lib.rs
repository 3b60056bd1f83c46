//! One node of a Holdfast cluster: the SMB server and every administrative command.
//!
//! Requests pass `smb::transport` (sockets), `framing` (signatures, encryption) and `smb::dispatch` (what each
//! opcode needs) to a handler. Each folder imports only those before it; `tests/tidy` checks that.

pub mod access;
#[cfg(not(madsim))]
pub mod admin;
pub mod auth;
#[cfg(not(madsim))]
pub mod cli;
pub mod doctor;
pub mod framing;
pub mod limits;
pub mod metrics;
pub mod node;
pub mod ports;
pub mod rpc;
pub mod server_identity;
pub mod smb;
pub mod tasks;
#[cfg(not(madsim))]
pub mod witness;
