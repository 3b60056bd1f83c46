//! Submits commands to the leader and proposes them to Raft, with limits on how many are in flight.

mod change_forwarding;
pub mod deferred_ends;
pub mod proposer;
pub mod read_batches;
pub mod reconnect_limiter;
pub mod submit_limiter;
pub mod submitter;
