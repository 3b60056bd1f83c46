//! The members of the cluster, and how they change.
//!
//! `roster` has the members as Raft's newest membership names them. `plan` decides the next step of a change, without
//! side effects, and `changes` carries it out on the leader. `unfinished_changes` finishes what a lost leader has left
//! half done. `folder_identity` and `log_ends` refuse nodes whose data directory was lost or restored.
//!
//! A removal is two decisions: the state machine records that the id is never used again, and Raft's membership drops
//! the node. The first alone ends the node. The second follows from it, and any leader carries it out.

mod changes;
pub mod log_ends;
pub mod peer_identities;
mod plan;
mod roster;
mod unfinished_changes;

pub use changes::MemberChangeExecutor;
pub use plan::leadership_successors;
pub use roster::{MemberRoster, track_membership};
pub use unfinished_changes::finish_unfinished_changes;
