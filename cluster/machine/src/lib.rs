//! The replicated state machine: the state that a Holdfast cluster agrees on, and how commands change it.
//!
//! Invariant: pure. It uses no clock, no I/O and no randomness, and does not know on which node it runs. A package of
//! its own keeps other dependencies out and lets its tests build in seconds.

pub mod change;
mod collections;
pub mod command;
pub mod coverage;
pub mod effect;
pub mod encoding;
pub mod inconsistency;
mod legacy;
pub mod log_time;
pub mod outcome;
pub mod planted;
mod require;
pub mod state;
pub mod version;

mod apply;
