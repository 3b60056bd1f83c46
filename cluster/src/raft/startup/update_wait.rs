//! How a starting node passes the [`version_barrier`].
//!
//! 1. The node only votes until every voter runs a program that supports the oldest served version.
//! 2. It joins, which records its program in the log. Once all nodes have, the leader activates the version.
//!
//! Meanwhile, an administrator can remove a member that never returns.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use holdfast_proto::types::NodeId;
use tokio::time::sleep;

use super::context::{MemberStartup, StartupServices};
use super::error::StartError;
use crate::members::MemberInfo;
use crate::raft::member::ClusterMember;
use crate::raft::version_barrier::{self, OLDEST_SERVED};
use crate::state::ClusterState;
use crate::version;

/// How often the programs of the members are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What another member's handshake says about its program.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MemberProgram {
    Updated,
    Older,
    Unreachable,
}

impl MemberStartup {
    /// Returns once no member runs an older program, or may return with one. `voter` is this node without an incarnation.
    pub(super) async fn wait_for_updated_programs(
        &self,
        services: &StartupServices,
        voter: Arc<ClusterMember>,
    ) {
        while version_barrier::is_closed(&voter.replica.state()) {
            let is_founding = self.is_founding(&voter.replica.state());
            let is_missing = |(member, program): &(MemberInfo, MemberProgram)| match program {
                MemberProgram::Updated => false,
                MemberProgram::Older => true,
                MemberProgram::Unreachable => member.is_voter && !is_founding,
            };
            let programs = self.programs_of_others(&voter).await;
            let missing = programs.into_iter().filter(is_missing).map(|(member, _)| member.node);
            let missing: Vec<NodeId> = missing.collect();
            if missing.is_empty() {
                break;
            }
            services.only_votes.store(true, Ordering::Release);
            self.report_missing(&voter, missing);
            sleep(POLL_INTERVAL).await;
        }
        services.only_votes.store(false, Ordering::Release);
        self.view.set_missing_updates(Vec::new());
    }

    /// Returns once the barrier is open, which needs the join of every node.
    ///
    /// # Errors
    /// A member has returned with an older program. That one would serve, and wait for this incarnation, which therefore
    /// ends. Or the node cannot go on.
    pub(super) async fn wait_for_activation(
        &self,
        node: &Arc<ClusterMember>,
    ) -> Result<(), StartError> {
        // The founders activate their version without an arbiter.
        if node.is_arbiter() && self.is_founding(&node.replica.state()) {
            return Ok(());
        }
        while version_barrier::is_closed(&node.replica.state()) {
            tokio::select! {
                biased;
                fatal = node.halted() => return Err(StartError::Raft(fatal)),
                reason = node.wait_rejected() => return Err(StartError::Rejected(reason)),
                () = sleep(POLL_INTERVAL) => {}
            }
            let programs = self.programs_of_others(node).await;
            let older = programs.iter().find(|(_, program)| *program == MemberProgram::Older);
            if let Some((member, _)) = older {
                if let Err(error) = node.leave().await {
                    tracing::warn!(%error, "cannot leave the cluster");
                }
                return Err(StartError::OlderMember(member.node.0));
            }
            let state = node.replica.state();
            let is_missing = |(member, program): &(MemberInfo, MemberProgram)| {
                let recorded = state.node(member.node).map(|record| &record.identity);
                *program == MemberProgram::Unreachable
                    || recorded.is_some_and(|identity| identity.supported_version() < OLDEST_SERVED)
            };
            let missing = programs.into_iter().filter(is_missing).map(|(member, _)| member.node);
            self.report_missing(node, missing.collect());
        }
        self.view.set_missing_updates(Vec::new());
        Ok(())
    }

    /// True while this program founds a cluster, whose log begins with the first version. Founders that have never run have
    /// no data to protect.
    fn is_founding(&self, state: &ClusterState) -> bool {
        self.data_directory.founding_version().is_some() && state.version() == version::FIRST
    }

    async fn programs_of_others(&self, node: &ClusterMember) -> Vec<(MemberInfo, MemberProgram)> {
        let is_founding = self.is_founding(&node.replica.state());
        let program_of = async |member: MemberInfo| {
            let version = match is_founding {
                // A founder has just contacted the others, and does not wait for absent ones.
                true => node.links.get(member.node.0).and_then(|link| link.machine_version()),
                false => node.links.machine_version_of(&member).await,
            };
            let program = match version {
                Some(OLDEST_SERVED..) => MemberProgram::Updated,
                Some(_) => MemberProgram::Older,
                None => MemberProgram::Unreachable,
            };
            (member, program)
        };
        let mut others = node.roster.members();
        others.retain(|member| member.node != self.config.node);
        join_all(others.into_iter().map(program_of)).await
    }

    /// Shows the missing members in the status, and logs them if they have changed.
    fn report_missing(&self, node: &Arc<ClusterMember>, missing: Vec<NodeId>) {
        // The replica may only have lagged behind the activation.
        if !version_barrier::is_closed(&node.replica.state()) {
            return;
        }
        if !missing.is_empty() && missing != self.view.missing_updates() {
            let ids: Vec<u64> = missing.iter().map(|node| node.0).collect();
            tracing::warn!("{}", version_barrier::explain(self.config.node.0, &ids));
        }
        self.view.set_waiting_member(node.clone());
        self.view.set_missing_updates(missing);
    }
}
