//! How the nodes of a Holdfast cluster agree: Raft around the replicated state machine.
//!
//! The machine is [`holdfast_machine`], whose modules this package re-exports. `raft` is the only place that names
//! openraft.

pub use holdfast_machine::{
    change, command, coverage, effect, encoding, inconsistency, invariant, log_time, outcome,
    planted, require, sometimes, state, version,
};

// The simulation of the log runs it without a network.
pub use delegation::machine as delegated_machine;

mod blocking;
pub mod clock;
mod delegation;
pub mod disk;
pub mod durations;
pub mod gap;
pub mod handle;
pub mod kv;
pub mod members;
pub mod observe;
pub mod pauses;
pub mod peer;
pub mod peer_address;
pub mod ports;
pub mod raft;
pub mod shared_ticks;
pub mod signal;
pub mod task;
#[cfg(not(madsim))]
pub mod tls;
pub mod wal;
