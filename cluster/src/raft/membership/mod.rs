//! The members of the cluster, and how they change.
//!
//! `plan` decides the next step of a change, without side effects, and `changes` executes it on the leader.
//! `unfinished_changes` finishes what a lost leader has left half done. `tracking` updates the roster and the links on
//! every node.
//!
//! A removal is two decisions: the state machine records that the id is never used again, and Raft's membership drops
//! the node. The first alone ends the node. The second follows from it, and any leader carries it out.

mod changes;
mod plan;
mod tracking;
mod unfinished_changes;

pub use changes::MemberChangeExecutor;
pub use plan::leadership_successors;
pub use tracking::track_membership;
pub use unfinished_changes::finish_unfinished_changes;
