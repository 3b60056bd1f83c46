//! Gives a new cluster the state machine version of its founders' program.
//!
//! Every log begins with the first version, and the leader activates a newer one only while all members are connected,
//! to protect a member that may return with an older program. A new cluster has nothing to protect: a founder that
//! has never run can be updated before it starts. So each founder activates its version before it serves, unless a
//! member is known to be older.

use std::time::Duration;

use futures::future::join_all;

use super::context::MemberStartup;
use super::error::StartError;
use crate::command::{ClusterCommand, Command};
use crate::handle::SubmitError;
use crate::outcome::{CommandRefusal, Outcome};
use crate::raft::member::ClusterMember;
use crate::raft::version_barrier::OLDEST_SERVED;
use crate::version;

/// How long one attempt may take; attempts go on until there is a quorum.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(10);

impl MemberStartup {
    /// Returns once the cluster has left the first version, or cannot leave it now. Does nothing on an arbiter, which
    /// has no incarnation to submit with.
    pub(super) async fn activate_founding_version(
        &self,
        node: &ClusterMember,
    ) -> Result<(), StartError> {
        let Some(founding_version) = self.data_directory.founding_version() else { return Ok(()) };
        // A program may have been replaced by an older one before the cluster had a quorum.
        let own_version = founding_version.min(self.config.identity.supported_version());
        let is_pending = || node.replica.state().version() == version::FIRST;
        while !node.is_arbiter() && is_pending() {
            let version = common_version(node, own_version).await;
            if version < OLDEST_SERVED {
                break;
            }
            let command = Command::Cluster(ClusterCommand::ActivateVersion { version });
            match node.submitter.submit(command, ACTIVATION_TIMEOUT).await {
                Ok(Outcome::Done) => tracing::info!(version, "the new cluster has its version"),
                // A node with an older program has joined meanwhile.
                Ok(Outcome::Refused(CommandRefusal::OldVersion)) => {}
                Err(SubmitError::Unknown) => tracing::info!("waiting for a quorum"),
                Ok(Outcome::Refused(refusal)) => return Err(StartError::JoinRefused(refusal)),
                Ok(other) => {
                    let text = format!("unexpected outcome of activating a version: {other:?}");
                    return Err(StartError::Raft(text));
                }
                Err(SubmitError::Ended) => return Err(StartError::Closed),
            }
        }
        Ok(())
    }
}

/// The newest version that this node, every node that has joined, and every member that replies now support.
async fn common_version(node: &ClusterMember, own_version: u32) -> u32 {
    let members = node.roster.members();
    let others = members.iter().filter(|member| member.node != node.incarnation.node);
    let replied = join_all(others.map(|member| node.links.machine_version_of(member))).await;
    let state = node.replica.state();
    let joined = state.nodes().map(|(_, record)| record.identity.supported_version());
    version::newest_up_to(replied.into_iter().flatten().chain(joined).fold(own_version, u32::min))
}
