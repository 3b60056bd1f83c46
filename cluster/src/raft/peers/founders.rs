//! The list of founding members, which nodes compare in every handshake. Founders with different lists must not
//! bootstrap two clusters on the same storage.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::raft::messages::pb;

/// The founding members, as this node's data directory lists them.
pub struct FoundingMembers {
    node: u64,
    /// Ordered by id; none if the node joins an existing cluster.
    pub members: Vec<pb::Member>,
    bootstrapped: AtomicBool,
}

impl FoundingMembers {
    /// The founders of `node`: `members`, ordered by id, or none if the node joins an existing cluster.
    pub fn new(node: u64, members: Vec<pb::Member>, bootstrapped: bool) -> FoundingMembers {
        FoundingMembers { node, members, bootstrapped: AtomicBool::new(bootstrapped) }
    }

    /// Records that this node has initialized its log.
    pub fn set_bootstrapped(&self) {
        self.bootstrapped.store(true, Ordering::Release);
    }

    /// Whether this node has initialized the log, or has received it.
    pub fn is_bootstrapped(&self) -> bool {
        self.bootstrapped.load(Ordering::Acquire)
    }

    /// Why this node and the sender of `hello` cannot begin one cluster: their data directories list different
    /// founders. The text is for administrators. None also if one of them lists no founders: it joins, or is of an
    /// older version.
    pub fn conflict(&self, hello: &pb::Hello) -> Option<String> {
        let own = &self.members;
        let others = &hello.founders;
        if own.is_empty() || others.is_empty() || own == others {
            return None;
        }
        Some(format!(
            "the configuration files of nodes {0} and {1} list different founders of one cluster \
             (node {0}: {2}; node {1}: {3}), and each list could begin a cluster of its own on the \
             same storage. List the same [[cluster.peer]] on every node, and create a new data \
             directory for the node whose list was wrong (`holdfast cluster init`)",
            self.node,
            hello.from,
            format_members(own),
            format_members(others)
        ))
    }
}

fn format_members(members: &[pb::Member]) -> String {
    let one = |member: &pb::Member| {
        let role = if member.arbiter { " (arbiter)" } else { "" };
        format!("{} at {}{role}", member.node, member.address)
    };
    members.iter().map(one).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(arbiter: u64) -> Vec<pb::Member> {
        let member = |node| pb::Member {
            node,
            address: format!("10.0.0.{node}:7000"),
            arbiter: node == arbiter,
        };
        (1..=3).map(member).collect()
    }

    #[test]
    fn founders_conflict_only_if_their_lists_differ() {
        let conflict = |own: &[pb::Member], others: &[pb::Member]| {
            let bootstrapped = AtomicBool::new(false);
            let founders = FoundingMembers { node: 1, members: own.to_vec(), bootstrapped };
            let founders_of_2 = others.to_vec();
            let hello = pb::Hello { from: 2, founders: founders_of_2, ..pb::Hello::default() };
            founders.conflict(&hello)
        };
        let three = members(0);
        assert_eq!(conflict(&three, &three), None);
        assert_eq!(conflict(&three, &[]), None, "it joins, or is of an older version");
        assert_eq!(conflict(&[], &three), None, "this one joins");
        let reason = conflict(&three[..1], &three).expect("they disagree");
        assert!(
            reason.contains("(node 1: 1 at 10.0.0.1:7000; node 2: 1 at 10.0.0.1:7000, 2 at"),
            "{reason}"
        );
        let reason = conflict(&three, &members(3)).expect("they disagree about a role");
        assert!(reason.contains("3 at 10.0.0.3:7000 (arbiter)), and"), "{reason}");
    }
}
