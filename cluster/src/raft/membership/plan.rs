//! Plans the next step of a membership change from what the leader knows. Pure, so that every refusal can be tested
//! without a cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_proto::types::NodeId;

use crate::command::NodeIncarnation;
use crate::members::{MEMBERS_MAX, MemberChange, MemberChangeStatus, MemberInfo};
use crate::raft::incarnations;
use crate::raft::incarnations::IncarnationStatus;
use crate::raft::version_barrier;
use crate::state::{ClusterState, NodeRecord, NodeStatus};

/// A new node votes once it lacks no more entries than this: fewer than arrive in a moment.
const PROMOTION_LAG_MAX: u64 = 256;

/// What the leader knows.
pub struct MembershipView {
    pub own_id: NodeId,
    pub members: Vec<MemberInfo>,
    /// Raft is in a joint configuration: a change is half done.
    pub is_joint: bool,
    pub state: Arc<ClusterState>,
    /// The nodes that have replied to this leader lately.
    pub responsive: BTreeSet<NodeId>,
    /// How many entries the new member lacks; none before its first reply.
    pub lag: Option<u64>,
}

/// What to do next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MembershipAction {
    /// No step: the change is done, impossible, or has to wait.
    Report(MemberChangeStatus),
    /// Finish a change that is half done.
    FinishJointConfig,
    /// Hand leadership over, because this node is to be removed.
    TransferLeadership,
    /// Check that the node waits at the address, and send it the log.
    AddLearner { node: NodeId, address: String },
    /// Make a node a voter that has the log.
    Promote { node: NodeId },
    /// Take the vote of a node that is to be removed. It goes on receiving the log.
    Demote { node: NodeId },
    /// End `old` for good, and let `new`, if there is one, vote in its place.
    Retire { old: NodeId, new: Option<NodeId> },
}

/// Why a change of the members is refused. The messages are for administrators.
#[derive(Debug, thiserror::Error)]
pub enum MemberChangeError {
    #[error("{0} is not a valid node id: ids are 1 to {max}", max = u16::MAX)]
    InvalidId(u64),
    #[error("the new node needs another id: choose one that was never used, not {0}")]
    SameId(u64),
    #[error("node {node} is a member already, at {address}: choose an id that was never used")]
    AlreadyMember { node: u64, address: String },
    #[error(
        "node {0} was removed from this cluster, and its id cannot be used again: create the new \
         node's data directory with another id"
    )]
    IdWasRemoved(u64),
    #[error("{address} is the address of node {node}: each node needs its own")]
    AddressInUse { address: String, node: u64 },
    #[error(
        "node {0} is being added, and members change one at a time: wait until it votes, or \
         cancel that with `holdfast node remove {0}`"
    )]
    OtherNodeBeingAdded(u64),
    #[error("the cluster is from a release before 0.5.0: finish its update before you add a node")]
    NotUpdated,
    #[error("a cluster has at most {max} nodes: remove one first", max = MEMBERS_MAX)]
    TooManyMembers,
    #[error("there is no node {node}: the members are {members}")]
    UnknownNode { node: u64, members: String },
    #[error("node {old} is not a member any more: add node {new} instead")]
    ReplacedNodeGone { old: u64, new: u64 },
    #[error(
        "node {0} is the only node that votes: the cluster cannot work without it. Add another \
         node first, or replace node {0}"
    )]
    OnlyVoter(u64),
    #[error(
        "node {node} serves clients ({sessions} sessions, {opens} opens): first run `holdfast node \
         drain {node}`, or stop the node"
    )]
    NotDrained { node: u64, sessions: usize, opens: usize },
    #[error(
        "without node {without}, {live} of {voters} nodes would be live, and a quorum takes \
         {needed}: start the others first, or add a node"
    )]
    NoQuorum { without: u64, live: usize, voters: usize, needed: usize },
}

impl From<MemberChangeError> for MemberChangeStatus {
    fn from(error: MemberChangeError) -> MemberChangeStatus {
        MemberChangeStatus::Refused(error.to_string())
    }
}

/// The node that a change adds.
pub fn added_node(change: &MemberChange) -> Option<NodeId> {
    match change {
        MemberChange::Add { node, .. } => Some(*node),
        MemberChange::Replace { new, .. } => Some(*new),
        MemberChange::Remove { .. } => None,
    }
}

/// The incarnations that can lead in place of `own_id`: those of other live voters, in the order of the nodes. Raft
/// would wait without end for a learner, and accept nothing meanwhile.
pub fn leadership_successors(
    members: &[MemberInfo],
    state: &ClusterState,
    own_id: NodeId,
) -> Vec<NodeIncarnation> {
    let is_voter =
        |node: NodeId| members.iter().any(|member| member.node == node && member.is_voter);
    incarnations::all(state)
        .filter(|(incarnation, status)| {
            *status == IncarnationStatus::Live
                && incarnation.node != own_id
                && is_voter(incarnation.node)
        })
        .map(|(incarnation, _)| incarnation)
        .collect()
}

impl MembershipView {
    /// The next step of a change.
    pub fn plan(&self, change: &MemberChange) -> MembershipAction {
        if self.is_joint {
            return MembershipAction::FinishJointConfig;
        }
        let planned = match change {
            MemberChange::Add { .. } | MemberChange::Replace { .. }
                if version_barrier::is_closed(&self.state) =>
            {
                Err(MemberChangeError::NotUpdated)
            }
            MemberChange::Add { node, address } => self.add(*node, address),
            MemberChange::Remove { node } => self.remove(*node),
            MemberChange::Replace { old, new, address } => self.replace(*old, *new, address),
        };
        planned.unwrap_or_else(|error| MembershipAction::Report(error.into()))
    }

    fn add(&self, node: NodeId, address: &str) -> Result<MembershipAction, MemberChangeError> {
        let Some(member) = self.check_new_member(node, address, None)? else {
            return Ok(MembershipAction::AddLearner { node, address: address.to_owned() });
        };
        if member.is_voter {
            return Ok(self.join_status(node));
        }
        Ok(match self.catch_up_progress(node) {
            None => MembershipAction::Promote { node },
            Some(progress) => MembershipAction::Report(MemberChangeStatus::InProgress(progress)),
        })
    }

    fn remove(&self, node: NodeId) -> Result<MembershipAction, MemberChangeError> {
        let Some(member) = self.member(node) else {
            self.check_already_removed(node)?;
            let text = format!("node {} is not a member any more", node.0);
            return Ok(MembershipAction::Report(MemberChangeStatus::Done(text)));
        };
        if let Some(action) = self.prepare_removal_at_barrier(member) {
            return Ok(action);
        }
        self.check_drained(node)?;
        if member.is_voter {
            let remaining: Vec<&MemberInfo> =
                self.voters().filter(|other| other.node != node).collect();
            if remaining.is_empty() {
                return Err(MemberChangeError::OnlyVoter(node.0));
            }
            self.check_quorum(&remaining.iter().map(|member| member.node).collect(), node)?;
        }
        Ok(self.retire(node, None))
    }

    /// The step that precedes the removal of an absent member while the version barrier is closed. The other nodes join only once
    /// the member has lost its vote, and only then can they fence it and take over from it. None if no such step is left.
    fn prepare_removal_at_barrier(&self, member: &MemberInfo) -> Option<MembershipAction> {
        let node = member.node;
        let is_present = node == self.own_id || self.responsive.contains(&node);
        if is_present || !version_barrier::is_closed(&self.state) {
            return None;
        }
        if member.is_voter {
            return Some(MembershipAction::Demote { node });
        }
        let record = self.state.node(node)?;
        let has_joined = |(_, other): (NodeId, &NodeRecord)| {
            !other.has_ended()
                && other.identity.supported_version() >= version_barrier::OLDEST_SERVED
        };
        let NodeId(id) = node;
        let progress = if !self.state.nodes().any(has_joined) {
            format!(
                "node {id} does not vote any more, and no updated node has joined yet: see `holdfast status`"
            )
        } else if !record.has_ended() {
            format!(
                "node {id} is not fenced yet. If its host is off, run `holdfast node fence {id} --yes --confirm-off`"
            )
        } else if self.check_drained(node).is_err() {
            format!("the sessions of node {id} are ending")
        } else {
            return None;
        };
        Some(MembershipAction::Report(MemberChangeStatus::InProgress(progress)))
    }

    fn replace(
        &self,
        old: NodeId,
        new: NodeId,
        address: &str,
    ) -> Result<MembershipAction, MemberChangeError> {
        if old == new {
            return Err(MemberChangeError::SameId(old.0));
        }
        if self.member(old).is_none() {
            self.check_already_removed(old)?;
            return match self.member(new) {
                Some(member) if member.is_voter => Ok(self.join_status(new)),
                _ => Err(MemberChangeError::ReplacedNodeGone { old: old.0, new: new.0 }),
            };
        }
        self.check_drained(old)?;
        let Some(member) = self.check_new_member(new, address, Some(old))? else {
            return Ok(MembershipAction::AddLearner { node: new, address: address.to_owned() });
        };
        if !member.is_voter
            && let Some(progress) = self.catch_up_progress(new)
        {
            return Ok(MembershipAction::Report(MemberChangeStatus::InProgress(progress)));
        }
        let mut remaining: BTreeSet<NodeId> = self.voters().map(|member| member.node).collect();
        remaining.remove(&old);
        remaining.insert(new);
        self.check_quorum(&remaining, old)?;
        Ok(self.retire(old, (!member.is_voter).then_some(new)))
    }

    /// The member that a node to be added is already; none if it may become one.
    fn check_new_member(
        &self,
        node: NodeId,
        address: &str,
        replaces: Option<NodeId>,
    ) -> Result<Option<&MemberInfo>, MemberChangeError> {
        if node.0 == 0 || node.0 > u64::from(u16::MAX) {
            return Err(MemberChangeError::InvalidId(node.0));
        }
        if let Some(member) = self.member(node) {
            return match member.address == address {
                true => Ok(Some(member)),
                false => Err(MemberChangeError::AlreadyMember {
                    node: node.0,
                    address: member.address.clone(),
                }),
            };
        }
        if self.state.is_removed(node) {
            return Err(MemberChangeError::IdWasRemoved(node.0));
        }
        if let Some(other) = self.members.iter().find(|member| member.address == address) {
            return Err(MemberChangeError::AddressInUse {
                address: address.to_owned(),
                node: other.node.0,
            });
        }
        if let Some(other) = self.members.iter().find(|member| !member.is_voter) {
            return Err(MemberChangeError::OtherNodeBeingAdded(other.node.0));
        }
        let staying = self.members.iter().filter(|member| Some(member.node) != replaces).count();
        if staying >= MEMBERS_MAX {
            return Err(MemberChangeError::TooManyMembers);
        }
        Ok(None)
    }

    /// How far a learner has caught up, for administrators. None once it may be promoted.
    fn catch_up_progress(&self, node: NodeId) -> Option<String> {
        match self.lag {
            None => Some(format!("node {} has not received any log entries yet", node.0)),
            Some(lag) if lag > PROMOTION_LAG_MAX => {
                Some(format!("node {} is receiving the log: {lag} entries are left", node.0))
            }
            Some(_) => None,
        }
    }

    fn join_status(&self, node: NodeId) -> MembershipAction {
        let arbiter = self.member(node).is_some_and(|member| member.is_arbiter);
        MembershipAction::Report(match self.state.node(node) {
            None if arbiter => MemberChangeStatus::Done(format!(
                "node {} is a member, and votes as an arbiter",
                node.0
            )),
            Some(_) => MemberChangeStatus::Done(format!("node {} is a member and votes", node.0)),
            None => MemberChangeStatus::InProgress(format!(
                "node {} votes, and is about to join",
                node.0
            )),
        })
    }

    /// Succeeds if a node that is not a member was one before.
    fn check_already_removed(&self, node: NodeId) -> Result<(), MemberChangeError> {
        if self.state.is_removed(node) {
            return Ok(());
        }
        let member_ids: Vec<String> = self.members.iter().map(|m| m.node.0.to_string()).collect();
        Err(MemberChangeError::UnknownNode { node: node.0, members: member_ids.join(", ") })
    }

    /// Removes `old`. Its removal from Raft's membership needs a quorum of the voters from before, after `old` has
    /// ended. If they are too few without it, as in a cluster of two, the votes change first, while `old` still takes
    /// part.
    fn retire(&self, old: NodeId, new: Option<NodeId>) -> MembershipAction {
        match (self.has_quorum_without(old), new) {
            (false, Some(node)) => MembershipAction::Promote { node },
            _ if old == self.own_id => MembershipAction::TransferLeadership,
            (false, None) => MembershipAction::Demote { node: old },
            (true, _) => MembershipAction::Retire { old, new },
        }
    }

    /// True if the voters of today can still decide once a node has ended.
    fn has_quorum_without(&self, node: NodeId) -> bool {
        let live = self.voters().filter(|voter| voter.node != node && self.is_live(voter.node));
        let is_voter = self.member(node).is_some_and(|member| member.is_voter);
        !is_voter || live.count() > self.voters().count() / 2
    }

    /// Refuses to remove a node with sessions or opens, which must be drained first.
    fn check_drained(&self, node: NodeId) -> Result<(), MemberChangeError> {
        let Some(record) = self.state.node(node) else { return Ok(()) };
        let incarnation = record.node_incarnation(node);
        let opens = self.state.node_open_count(incarnation);
        let sessions = self.state.node_sessions(incarnation).count();
        if opens + sessions > 0 {
            return Err(MemberChangeError::NotDrained { node: node.0, sessions, opens });
        }
        Ok(())
    }

    fn check_quorum(
        &self,
        voters: &BTreeSet<NodeId>,
        without: NodeId,
    ) -> Result<(), MemberChangeError> {
        let live = voters.iter().filter(|node| self.is_live(**node)).count();
        let needed = voters.len() / 2 + 1;
        if live >= needed {
            return Ok(());
        }
        Err(MemberChangeError::NoQuorum { without: without.0, live, voters: voters.len(), needed })
    }

    fn is_live(&self, node: NodeId) -> bool {
        let live = |status: &NodeStatus| *status == NodeStatus::Live;
        // The state has no incarnation of an arbiter, so its replies to the leader count.
        let is_responsive_arbiter =
            || self.member(node).is_some_and(|m| m.is_arbiter) && self.responsive.contains(&node);
        node == self.own_id
            || self.state.node(node).is_some_and(|record| live(&record.status))
            || is_responsive_arbiter()
    }

    fn member(&self, node: NodeId) -> Option<&MemberInfo> {
        self.members.iter().find(|member| member.node == node)
    }

    fn voters(&self) -> impl Iterator<Item = &MemberInfo> {
        self.members.iter().filter(|member| member.is_voter)
    }
}

#[cfg(test)]
mod tests;
