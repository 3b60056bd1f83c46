//! A reference model of one ideal SMB server, and random histories that it judges.
//!
//! A [`history`] is a script for several clients. The [`player`] sends it to a server, over real or simulated
//! sockets, and records the [`event`]s. The [`judge`] accepts them if the [`model`] can produce the same events in
//! some order of the requests that overlap: that is linearizability. A [`campaign`] plays many, and shrinks one that
//! fails. Workloads that are too long for the judge are checked against the [`invariants`].
//!
//! This crate shares only wire types with the server, because a mistake that both contained would be invisible.

pub mod campaign;
pub mod deviation;
pub mod event;
mod failure_time;
pub mod history;
pub mod invariants;
pub mod judge;
pub mod model;
pub mod operation;
pub mod path;
pub mod player;
mod shrink;
#[cfg(test)]
mod tests;
