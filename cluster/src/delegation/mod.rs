//! Delegation, as in NFSv4: one node decides the commands about the files of a directory without the Raft log.
//!
//! - [`machine`] holds the delegated state, and determines where each command is decided. It does no I/O.
//! - [`recording`] moves delegated state into the log: single files, or all files of a delegation that is returned.
//! - [`router`] takes each command to where it is decided, and requests, recalls and returns delegations.
//!
//! The replicated state records which incarnation holds which directory ([`crate::state::Delegation`]). The rules and
//! their reasons are in `docs/design/delegation.md`.

pub mod machine;
mod recording;
pub mod router;
