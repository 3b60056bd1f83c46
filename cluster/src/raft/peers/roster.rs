//! The members as this node knows them.
//!
//! Before the node has a log, these are the members in its data directory: the addresses to try first. After that, they
//! are those of Raft's newest membership, committed or not, as for Raft itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_proto::types::NodeId;
use parking_lot::RwLock;

use crate::members::MemberInfo;
use crate::raft::type_config::StoredMembership;

/// The members of the cluster, and whether this node is one.
pub struct MemberRoster {
    own_id: u64,
    state: RwLock<RosterState>,
}

struct RosterState {
    members: BTreeMap<u64, MemberInfo>,
    /// The log index of the membership; none before there is a log.
    index: Option<u64>,
    /// This node has no log yet, and waits to be made a member.
    awaits_admission: bool,
}

impl MemberRoster {
    /// Begins with the members in the data directory. `joins`: the cluster exists already, and this node waits to be
    /// added.
    pub fn new(
        own_id: NodeId,
        members: &BTreeMap<NodeId, String>,
        arbiters: &BTreeSet<NodeId>,
        joins: bool,
    ) -> Arc<MemberRoster> {
        let member = |(node, address): (&NodeId, &String)| {
            let address = address.clone();
            let is_arbiter = arbiters.contains(node);
            (node.0, MemberInfo { node: *node, address, is_voter: !joins, is_arbiter })
        };
        let members = members.iter().map(member).collect();
        Arc::new(MemberRoster {
            own_id: own_id.0,
            state: RwLock::new(RosterState { members, index: None, awaits_admission: joins }),
        })
    }

    /// Whether a node is a member, as far as this one knows.
    pub fn contains(&self, node: u64) -> bool {
        self.state.read().members.contains_key(&node)
    }

    /// Every member, by id.
    pub fn members(&self) -> Vec<MemberInfo> {
        self.state.read().members.values().cloned().collect()
    }

    /// The address at which the others reach this node, if it is a member.
    pub fn own_address(&self) -> Option<String> {
        let state = self.state.read();
        state.index.and(state.members.get(&self.own_id)).map(|member| member.address.clone())
    }

    /// True while this node has no log and waits to be made a member.
    pub fn awaits_admission(&self) -> bool {
        self.state.read().awaits_admission
    }

    /// Whether this node is an arbiter: it votes and keeps the log, but serves no clients.
    pub fn is_arbiter(&self) -> bool {
        self.state.read().members.get(&self.own_id).is_some_and(|member| member.is_arbiter)
    }

    /// The log index of the membership by which this node is a member. It is sent to nodes that do not know this one.
    /// 0: at the beginning, or not a member.
    pub fn member_since(&self) -> u64 {
        let state = self.state.read();
        match state.members.contains_key(&self.own_id) {
            true => state.index.unwrap_or(0),
            false => 0,
        }
    }

    /// Whether a node that is no member by this node's log may be one by a longer log.
    pub fn may_be_member_by_newer_log(&self, member_since: u64) -> bool {
        let state = self.state.read();
        state.awaits_admission || member_since > state.index.unwrap_or(0)
    }

    /// Adopts Raft's membership, if there is one.
    pub fn update(&self, membership: &StoredMembership) {
        if membership.membership().nodes().next().is_none() {
            return;
        }
        let voters: Vec<u64> = membership.membership().voter_ids().collect();
        let member = |(node, peer): (&u64, &crate::raft::type_config::PeerNode)| {
            let is_voter = voters.contains(node);
            let address = peer.addr.clone();
            let is_arbiter = peer.arbiter;
            (*node, MemberInfo { node: NodeId(*node), address, is_voter, is_arbiter })
        };
        let members: BTreeMap<u64, MemberInfo> =
            membership.membership().nodes().map(member).collect();
        let index = membership.log_id().as_ref().map(|id| id.index());
        *self.state.write() =
            RosterState { members, index: index.or(Some(0)), awaits_admission: false };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::type_config::{Membership, PeerNode};

    fn directory(nodes: &[u64]) -> BTreeMap<NodeId, String> {
        nodes.iter().map(|node| (NodeId(*node), format!("127.0.0.{node}:7"))).collect()
    }

    fn logged(index: u64, voters: &[u64], learners: &[u64]) -> StoredMembership {
        let nodes: BTreeMap<u64, PeerNode> = voters
            .iter()
            .chain(learners)
            .map(|node| {
                (*node, PeerNode { addr: format!("127.0.1.{node}:7"), arbiter: *node == 3 })
            })
            .collect();
        let configs: Vec<BTreeSet<u64>> = vec![voters.iter().copied().collect()];
        let membership = Membership::new(configs, nodes).expect("a membership");
        let id = crate::raft::type_config::LogId::new_term_index(1, index);
        StoredMembership::new(Some(id), membership)
    }

    #[test]
    fn members_in_the_log_replace_those_of_the_data_directory() {
        let roster = MemberRoster::new(
            NodeId(1),
            &directory(&[1, 2, 3]),
            &BTreeSet::from([NodeId(1)]),
            false,
        );
        assert!(roster.contains(2) && !roster.contains(4) && roster.own_address().is_none());
        assert!(roster.is_arbiter());
        roster.update(&StoredMembership::default());
        assert!(roster.contains(2), "no log, no news");
        roster.update(&logged(9, &[1, 3], &[4]));
        assert!(!roster.contains(2) && roster.contains(4) && !roster.is_arbiter());
        assert_eq!(roster.own_address().as_deref(), Some("127.0.1.1:7"));
        assert_eq!(roster.member_since(), 9);
        let votes: Vec<bool> = roster.members().iter().map(|member| member.is_voter).collect();
        assert_eq!(votes, [true, true, false]);
    }

    #[test]
    fn an_unknown_node_may_be_a_member_only_by_a_newer_log() {
        let roster = MemberRoster::new(NodeId(1), &directory(&[1]), &BTreeSet::new(), false);
        roster.update(&logged(9, &[1], &[]));
        assert!(
            !roster.may_be_member_by_newer_log(0)
                && !roster.may_be_member_by_newer_log(9)
                && roster.may_be_member_by_newer_log(10)
        );
        let waiting = MemberRoster::new(NodeId(4), &directory(&[1, 4]), &BTreeSet::new(), true);
        assert!(
            waiting.awaits_admission()
                && waiting.may_be_member_by_newer_log(0)
                && waiting.member_since() == 0
        );
        waiting.update(&logged(3, &[1], &[4]));
        assert!(!waiting.awaits_admission() && waiting.member_since() == 3);
    }
}
