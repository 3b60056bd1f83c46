//! Brings commands to the leader and into the log, and sends requests to other nodes.

pub mod proposer;
pub mod read_batches;
pub mod reconnect_limiter;
pub mod submit_limiter;
pub mod submitter;
