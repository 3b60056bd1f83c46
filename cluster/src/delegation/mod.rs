//! Delegation, as in NFSv4: one node decides the commands about the files of a directory without the Raft log.
//!
//! - [`machine`] holds the delegated state, and determines where each command is decided. It does no I/O.
//! - [`recording`] moves delegated state into the log: single files, or all files of a delegation that is returned.
//! - [`claiming`] exchanges claims of single files with other nodes, in directories that several of them use.
//! - [`router`] takes each command to where it is decided, and recalls delegations.
//! - [`maintenance`] requests and returns delegations in the background.
//!
//! The replicated state records which incarnation holds which directory ([`crate::state::Delegation`]). The rules and
//! their reasons are in `docs/design/delegation.md`.
//!
//! A *storage step* is work on the storage that a command has begun and a later command ends: an intent (a CREATE that
//! creates or overwrites a file) or a duty (a rename or a removal). To *record* a file is to move its opens, leases and
//! locks from the holder's memory into the log.

pub mod claiming;
pub mod machine;
pub mod maintenance;
mod recording;
pub mod router;
