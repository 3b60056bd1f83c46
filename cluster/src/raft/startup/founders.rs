//! Begins the log of a new cluster. Prevents founders with different lists of members from beginning two clusters on
//! the same storage.
//!
//! Each founder begins the log by itself, and each list could have a quorum of its own. Therefore founders send in
//! every handshake which members they list, and whether they have bootstrapped. If two lists differ, the founder that
//! has not bootstrapped exits and reports why. Once both have bootstrapped, only the log counts.
//!
//! Before a node begins, it contacts the members that it lists. It cannot contact nodes that list it but that it does
//! not list. These keep trying to reach it, so a node that needs no other to begin waits for that long. Two cases are
//! not detected: founders that were out of reach while the others began, and lists that name no node of each other.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use holdfast_proto::types::NodeId;
use openraft::errors::{InitializeError, RaftError};
use tokio::time::sleep;

use super::context::MemberStartup;
use super::data_directory::DataDirectoryRecord;
use super::error::StartError;
use crate::members::MemberInfo;
use crate::raft::log_health::LogHealth;
use crate::raft::network::{HandshakeIdentity, PeerLinks, pb};
use crate::raft::peers::founders::FoundingMembers;
use crate::raft::peers::identities::PeerIdentities;
use crate::raft::storage::Raft;
use crate::raft::type_config::PeerNode;

/// How long a single founder waits for others to contact it: longer than a node pauses between two attempts.
const SINGLE_FOUNDER_WAIT: Duration = Duration::from_millis(600);

/// The founders that a data directory lists.
pub(super) fn founding_members(data_directory: &DataDirectoryRecord) -> FoundingMembers {
    let member = |(node, address): (&NodeId, &String)| pb::Member {
        node: node.0,
        address: address.clone(),
        arbiter: data_directory.arbiters().contains(node),
    };
    let members = match data_directory.joins_existing_cluster() {
        true => Vec::new(),
        false => data_directory.members().iter().map(member).collect(),
    };
    FoundingMembers::new(data_directory.node().0, members, data_directory.is_initialized())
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
        // A log that another founder has sent may not be durable yet. From here on, a data directory without a log is refused.
        log.flush().await.map_err(|error| fatal(&error))?;
        self.data_directory.set_founded(self.config.identity.supported_version()).await?;
        identity.founders.set_bootstrapped();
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
    match identities.wait_rejected().now_or_never() {
        Some(reason) => Err(StartError::Rejected(reason)),
        None => Ok(()),
    }
}
