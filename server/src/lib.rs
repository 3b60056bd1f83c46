//! One node of a Holdfast cluster: the SMB server and every administrative command.
//!
//! Requests pass `holdfast_smb::transport` (sockets), `framing` (signatures, encryption) and `holdfast_smb::dispatch` (what each
//! opcode needs) to a handler. Each folder imports only those before it; `tests/tidy` checks that.

#[cfg(not(madsim))]
pub mod cli;
