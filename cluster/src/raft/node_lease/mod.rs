//! Node leases: which nodes may use the storage, which are suspected, and how the end of an incarnation is proved.
//!
//! - `renewal` is the holder's side, on every node.
//! - `lessor` answers renewals, on the leader.
//! - `leader_loop` watches the other nodes, on the leader.
//! - `expiry` is the leader's record of the leases that it granted. An end that only a command proves waits there until
//!   the lease has expired.
//! - `reports` decides which nodes are fenced although they renew.
//! - `timed` ends lives by an expired lease alone, where shares allow that.
//! - `progress` determines how far a node that renews must have applied the log.
//! - `fencing` prepares for the end of other incarnations, and proves it, on every node.
//!
//! Suspicions and fences are in the log. Renewals are not.

pub mod expiry;
pub mod fence_requests;
pub mod fencing;
pub mod grantor;
pub mod leader_loop;
mod progress;
pub mod renewal;
mod timed_fencing;
pub mod timing;
