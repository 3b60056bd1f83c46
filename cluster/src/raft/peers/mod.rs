//! What this node has recorded about the other nodes. The handshake checks each peer against it.
//!
//! - [`roster`]: the members, as Raft's newest membership names them.
//! - [`founders`]: the members with which the cluster is bootstrapped.
//! - [`identities`]: the id of each node's data directory, which detects one that was lost.
//! - [`log_ends`]: what each node has acknowledged, which detects a data directory restored from a backup.
//! - [`successors`]: the process that has connected last, which shows that a lost node runs again.

pub mod founders;
pub mod identities;
pub mod log_ends;
pub mod roster;
pub mod successors;
