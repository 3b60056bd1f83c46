//! Runners that test the built program from outside.
//!
//! This crate uses the wire formats (`proto`) and the command line, but no type of the server or the cluster: a
//! runner must be able to disagree with what it tests. The Python runners beside it, which `tests/run` starts,
//! use clients that share no code with Holdfast.
//!
//! The rules of the repository are ordinary tests in `tests/tidy`.

pub mod beside_samba;
pub mod client;
pub mod cluster;
pub mod failover;

pub mod layer;
pub mod network;
pub mod random;
