//! The members of a cluster, and how they change while it serves.
//!
//! The membership in the log decides which nodes are members, what their addresses are, and which of them vote. The
//! settings name only the members with which a cluster begins.

use std::fmt;

use holdfast_proto::types::NodeId;

/// The most members of a cluster.
pub const MEMBERS_MAX: usize = 9;

/// A member, as the log names it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberInfo {
    pub node: NodeId,
    /// `ip:port` or `name:port`, where the other nodes find it.
    pub address: String,
    /// The member votes. A new one first receives the log, without a vote.
    pub is_voter: bool,
    /// The member is an arbiter: it votes and keeps the log, but serves no clients. It has no volumes and never joins
    /// as an incarnation.
    pub is_arbiter: bool,
}

/// A change of the members that an administrator asks for. The request is repeated until the change is done. Each time,
/// the present leader takes the next step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberChange {
    /// Adds a node, which waits for this at the address.
    Add { node: NodeId, address: String },
    /// Removes a node. Its id is never used again.
    Remove { node: NodeId },
    /// Replaces `old` by `new` in one step, once `new` has the log.
    Replace { old: NodeId, new: NodeId, address: String },
}

impl fmt::Display for MemberChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MemberChange::Add { node, address } => write!(f, "adding node {} at {address}", node.0),
            MemberChange::Remove { node } => write!(f, "removing node {}", node.0),
            MemberChange::Replace { old, new, address } => {
                write!(f, "replacing node {} with node {} at {address}", old.0, new.0)
            }
        }
    }
}

/// The progress of a change. The texts are for administrators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberChangeStatus {
    Done(String),
    /// The change goes on. The request is to be repeated.
    InProgress(String),
    /// The change is not possible at present. Steps that were taken before stay as they are.
    Refused(String),
}
