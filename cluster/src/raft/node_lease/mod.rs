//! Node leases: which nodes may use the storage, which are suspected, and how a suspected incarnation is fenced.
//!
//! On every node:
//! - [`renewal`] renews this node's lease at the leader.
//! - [`fencing`] fences other incarnations, and submits the proof.
//! - [`lost_links`] reacts to a broken stream, and replaces a leader that is gone.
//!
//! On the leader:
//! - [`grantor`] replies to renewals, and tracks when each incarnation is overdue.
//! - [`leader_loop`] suspects overdue incarnations, and names their fencers.
//! - [`expiry`] delays a fence that leaves the process running until the target's lease has expired.
//! - [`fence_requests`] decides which nodes are fenced although they renew.
//! - [`timed_fencing`] fences by lease expiry without a proof, on volumes whose shares allow that.
//! - [`progress`] determines how far a node must have applied the log to get a lease.
//!
//! A *suspicion* is a log entry that denies an incarnation further leases and names its *fencer*: the node that must
//! prove that the incarnation can write no more. A renewal clears it, unless fencing has begun or was requested.
//!
//! Suspicions and fences are in the log. Renewals are not. [`timing`] has the durations on which all of this relies,
//! except for the length of a follower's lease, [`crate::handle::NODE_LEASE_LENGTH`].

pub mod expiry;
pub mod fence_requests;
pub mod fencing;
pub mod grantor;
pub mod leader_loop;
pub mod lost_links;
mod progress;
pub mod renewal;
mod timed_fencing;
pub mod timing;
