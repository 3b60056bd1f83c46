//! Begins the log of a new cluster. Prevents founders with different lists of members from beginning two clusters on
//! the same storage.
//!
//! Each founder begins the log by itself, and each list could have a quorum of its own. Therefore founders send in
//! every handshake which members they list, and whether they have begun. If two lists differ, the founder that has not
//! begun ends and reports why. Once both have begun, only the log counts.
//!
//! Before a node begins, it contacts the members that it lists. It cannot contact nodes that list it but that it does
//! not list. These keep trying to reach it, so a node that needs no other to begin waits for that long. Two cases are
//! not detected: founders that were out of reach while the others began, and lists that name no node of each other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use holdfast_proto::types::NodeId;
use openraft::errors::{InitializeError, RaftError};
use tokio::time::sleep;

use super::data_directory::DataDirectoryRecord;
use super::start::{MemberStartup, StartError};
use crate::members::MemberInfo;
use crate::raft::Raft;
use crate::raft::log_health::LogHealth;
use crate::raft::membership::peer_identities::PeerIdentities;
use crate::raft::network::{HandshakeIdentity, PeerLinks, pb};
use crate::raft::storage::type_config::PeerNode;

/// How long a single founder waits for others to contact it: longer than a node pauses between two attempts.
const SINGLE_FOUNDER_WAIT: Duration = Duration::from_millis(600);

/// The founding members, as this node's data directory lists them.
pub struct FoundingMembers {
    node: u64,
    /// Ordered by id; none if the node joins an existing cluster.
    pub members: Vec<pb::Member>,
    bootstrapped: AtomicBool,
}

impl FoundingMembers {
    /// The founders that a data directory lists.
    pub fn of(data_directory: &DataDirectoryRecord) -> Arc<FoundingMembers> {
        let member = |(node, address): (&NodeId, &String)| pb::Member {
            node: node.0,
            address: address.clone(),
            arbiter: data_directory.arbiters().contains(node),
        };
        let members = match data_directory.joins_existing_cluster() {
            true => Vec::new(),
            false => data_directory.members().iter().map(member).collect(),
        };
        let bootstrapped = AtomicBool::new(data_directory.is_initialized());
        Arc::new(FoundingMembers { node: data_directory.node().0, members, bootstrapped })
    }

    /// Whether this node has begun the log, or has received it.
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

impl MemberStartup {
    /// Begins the log with the members at the first start of a data directory, and never again. A node that joins waits
    /// for the leader's log.
    pub(super) async fn initialize(
        &mut self,
        raft: &Raft,
        log: &LogHealth,
        identity: &HandshakeIdentity,
        (links, identities): (&PeerLinks, &PeerIdentities),
    ) -> Result<(), StartError> {
        let fatal = |error: &dyn std::fmt::Display| StartError::Raft(error.to_string());
        let has_log = raft.is_initialized().await.map_err(|e| fatal(&e))?;
        if self.data_directory.is_initialized() {
            return match has_log {
                true => Ok(()),
                false => Err(StartError::LogMissing(self.data_directory.cluster_id())),
            };
        }
        if self.data_directory.joins_existing_cluster() {
            return Ok(());
        }
        if !has_log {
            check_for_conflicting_founders(&identity.roster.members(), links, identities).await?;
            let peer = |member: &pb::Member| {
                (member.node, PeerNode { addr: member.address.clone(), arbiter: member.arbiter })
            };
            let members: BTreeMap<u64, PeerNode> =
                identity.founders.members.iter().map(peer).collect();
            match raft.initialize(members).await {
                Ok(()) => {}
                // Another founder was faster: its log has reached this node.
                Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => return Err(fatal(&error)),
            }
        }
        // Raft returns before the log is durable. From here on, a data directory without a log is refused.
        log.flush().await.map_err(|error| fatal(&error))?;
        self.data_directory.set_initialized().await?;
        identity.founders.bootstrapped.store(true, Ordering::Release);
        Ok(())
    }
}

/// Gives nodes with a different list the chance to object before this node begins.
///
/// # Errors
/// Another node lists different founders.
async fn check_for_conflicting_founders(
    members: &[MemberInfo],
    links: &PeerLinks,
    identities: &PeerIdentities,
) -> Result<(), StartError> {
    // Nodes that cannot be reached are not waited for: the others are enough to begin.
    links.unreachable_members(members).await;
    if members.len() == 1 {
        sleep(SINGLE_FOUNDER_WAIT).await;
    }
    match identities.turned_away().now_or_never() {
        Some(reason) => Err(StartError::Rejected(reason)),
        None => Ok(()),
    }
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
