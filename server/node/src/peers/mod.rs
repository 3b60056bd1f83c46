//! Requests to other nodes about opens that they own.

pub mod open_owner;
pub mod peer_silence;
