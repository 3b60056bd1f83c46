//! How a running node starts its incarnation: a new node is made a member first, and every node joins.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_proto::types::{FileKey, Incarnation, NodeId, VolumeId};
use tokio::time::{Instant, sleep};

use super::context::{MemberStartup, StartupServices};
use super::error::StartError;
use crate::command::{
    ClusterCommand, Command, FenceProof, NodeIdentity, NodeIncarnation, SubmitId,
};
use crate::handle::SubmitError;
use crate::outcome::{CommandRefusal, Outcome};
use crate::peer::{PeerReply, PeerRequest};
use crate::raft::incarnations;
use crate::raft::log_health::LogHealth;
use crate::raft::network::peer_requests;
use crate::raft::network::{PeerLinks, decode_reply, encode_request};
use crate::raft::node_lease::timing::TIMED_FENCING_DELAY;
use crate::raft::peers::identities::PeerIdentityError;
use crate::raft::peers::roster::MemberRoster;
use crate::raft::storage::Raft;
use crate::state::limits;

/// How long one attempt to join may take; attempts go on until there is a quorum.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the others have to fence this node's previous incarnation, if the end of its process is no proof. They need
/// a second or two. After all nodes were stopped, no other node can do it.
const FENCE_BY_PEERS_TIMEOUT: Duration = Duration::from_secs(5);
/// A node may join if it reaches the end of the log within this time, so that it renews before it is missed.
const CAUGHT_UP_READ_TIME_MAX: Duration = Duration::from_millis(250);
/// How often the state is checked for the end of the previous incarnation.
const STATE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after a fencer of this node's own brought no proof.
const FENCE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long another node may take to show that it serves.
const PEER_REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node waits for its storage before it reports that, and the pause between two reports.
const VOLUME_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a node without a quorum logs which members are missing.
const MISSING_MEMBERS_LOG_INTERVAL: Duration = Duration::from_secs(5);
/// How often a node that waits to be made a member checks whether it is one.
const ADMISSION_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl MemberStartup {
    /// Waits until the node is a member and has a log, which from then on must be there.
    pub(super) async fn wait_for_admission(
        &mut self,
        raft: &Raft,
        log: &LogHealth,
    ) -> Result<(), StartError> {
        let fatal = |error: &dyn std::fmt::Display| StartError::Raft(error.to_string());
        if self.data_directory.is_initialized() {
            return Ok(());
        }
        // A node that has never served only looks for its volumes, so an administrator may learn of a missing one now.
        self.ports.storage.begin();
        let node = self.config.node.0;
        let address = self.config.member_address();
        tracing::info!(
            "waiting to be added to the cluster: run `holdfast node add {node} --address \
             {address}` on one of its nodes"
        );
        while !raft.is_initialized().await.map_err(|error| fatal(&error))? {
            sleep(ADMISSION_POLL_INTERVAL).await;
        }
        log.flush().await.map_err(|error| fatal(&error))?;
        self.data_directory.set_initialized().await?;
        Ok(())
    }

    /// Joins the cluster, and repeats that until the join is applied here.
    pub(super) async fn join(
        &self,
        services: &StartupServices,
    ) -> Result<(NodeIncarnation, u32), StartError> {
        let replica = &services.submitter.replica;
        while !incarnations::is_bootstrapped(&replica.state()) {
            sleep(Duration::from_millis(20)).await;
        }
        let node = self.config.node;
        if self.is_arbiter() {
            tracing::info!(node = node.0, "this node votes as an arbiter");
            return Ok((NodeIncarnation { node, number: Incarnation(0) }, 0));
        }
        if replica.state().is_removed(node) {
            return Err(PeerIdentityError::Removed(node.0).into());
        }
        if let Some(max_delay) = self.ports.storage.max_rejoin_delay() {
            self.readmit(services, max_delay).await?;
        }
        self.wait_for_storage(services).await;
        self.catch_up(services).await?;
        let mut id = self.join_id();
        let identity = self.identity();
        let mut command = Command::Cluster(ClusterCommand::JoinNode {
            node,
            identity,
            proof: FenceProof::Rejoined,
        });
        loop {
            match services.submitter.submit_as(id, command.clone(), JOIN_TIMEOUT).await {
                Ok(Outcome::Joined { incarnation: number, session_prefix }) => {
                    tracing::info!(node = node.0, "this node has joined the cluster");
                    return Ok((NodeIncarnation { node, number }, session_prefix));
                }
                // This process holds the data directory. That does not show what the storage still has to carry out for
                // the earlier process.
                Ok(Outcome::Refused(CommandRefusal::NodeLives)) => {
                    let proof = self.wait_for_previous_incarnation_end(services).await;
                    let identity = self.identity();
                    command = Command::Cluster(ClusterCommand::JoinNode { node, identity, proof });
                    id = self.join_id();
                }
                Ok(Outcome::Refused(CommandRefusal::OtherDirectory)) => {
                    return Err(PeerIdentityError::LostDirectory(node.0).into());
                }
                Ok(Outcome::Refused(CommandRefusal::Removed)) => {
                    return Err(PeerIdentityError::Removed(node.0).into());
                }
                Ok(Outcome::Refused(CommandRefusal::OldVersion)) => {
                    return Err(StartError::Rejected(version_too_old_message(node)));
                }
                Ok(Outcome::Refused(refusal)) => return Err(StartError::JoinRefused(refusal)),
                Ok(other) => {
                    return Err(StartError::Raft(format!(
                        "unexpected outcome of the join: {other:?}"
                    )));
                }
                Err(SubmitError::Unknown) => {
                    tracing::info!("waiting for a quorum to join the cluster")
                }
                Err(SubmitError::Ended) => return Err(StartError::Closed),
            }
        }
    }

    /// Waits until the node has all of its volumes, because any incarnation may be given storage steps of other nodes.
    /// Meanwhile the node votes, and the log records what it waits for.
    async fn wait_for_storage(&self, services: &StartupServices) {
        let mut next_report = Instant::now() + VOLUME_REPORT_INTERVAL;
        loop {
            let mut troubles = self.ports.storage.volume_troubles();
            if troubles.is_empty() {
                services.only_votes.store(false, Ordering::Release);
                return;
            }
            if Instant::now() >= next_report {
                services.only_votes.store(true, Ordering::Release);
                limits::truncate_volume_troubles(&mut troubles);
                let state = services.submitter.replica.state();
                let has_changed = state
                    .node(self.config.node)
                    .is_some_and(|record| record.has_ended() && record.volume_troubles != troubles);
                if has_changed {
                    let command = Command::Cluster(ClusterCommand::ReportVolumes { troubles });
                    let outcome = services
                        .submitter
                        .submit_as(self.join_id(), command, VOLUME_REPORT_INTERVAL)
                        .await;
                    tracing::debug!(?outcome, "reported the volumes that this node waits for");
                }
                next_report = Instant::now() + VOLUME_REPORT_INTERVAL;
            }
            sleep(STATE_POLL_INTERVAL).await;
        }
    }

    /// Follows the log until it lags only a little. For the others, an incarnation begins when its join is committed.
    /// For the node itself, it begins when the node has applied the join. A node that lags far behind would be
    /// suspected before it could renew.
    async fn catch_up(&self, services: &StartupServices) -> Result<(), StartError> {
        loop {
            let started_at = Instant::now();
            match services.submitter.read_index(JOIN_TIMEOUT).await {
                Ok(()) if started_at.elapsed() < CAUGHT_UP_READ_TIME_MAX => return Ok(()),
                Ok(()) => tracing::info!(
                    took = ?started_at.elapsed(),
                    "this node has caught up with the cluster"
                ),
                Err(SubmitError::Unknown) => {
                    tracing::info!("waiting for a quorum, or still catching up with the cluster")
                }
                Err(SubmitError::Ended) => return Err(StartError::Closed),
            }
        }
    }

    /// Logs repeatedly which members are missing for a quorum.
    pub(super) async fn log_missing_members(&self, roster: &MemberRoster, links: &PeerLinks) -> ! {
        loop {
            sleep(MISSING_MEMBERS_LOG_INTERVAL).await;
            for (member, reason) in links.unreachable_members(&roster.members()).await {
                tracing::warn!(
                    "waiting for a quorum: node {} at {} does not answer: {reason}. Start it, or \
                     repair the network to it",
                    member.node,
                    member.address
                );
            }
        }
    }

    fn identity(&self) -> NodeIdentity {
        NodeIdentity {
            storage_clients: self.ports.storage.storage_clients(),
            ..self.config.identity.clone()
        }
    }

    /// Before the join, ids belong to no incarnation. Each attempt that gets a reply is followed by one with a new id.
    fn join_id(&self) -> SubmitId {
        let sequence = self.ports.random.next_u64() >> 1;
        SubmitId { node: self.config.node, incarnation: Incarnation(0), sequence }
    }

    /// Waits until another node has fenced this node's previous incarnation. This one does so only if that cannot hit
    /// itself, or no other node runs that could. Returns the proof for the join.
    pub(super) async fn wait_for_previous_incarnation_end(
        &self,
        services: &StartupServices,
    ) -> FenceProof {
        let node = self.config.node;
        let replica = &services.submitter.replica;
        tracing::info!(node = node.0, "waiting until this node's previous process is fenced");
        let peers_timeout = match services.member_changes.roster.members().len() {
            0 | 1 => Duration::ZERO,
            _ => FENCE_BY_PEERS_TIMEOUT,
        };
        let mut exit_reported_for = None;
        let started_at = Instant::now();
        let peers_deadline = started_at + peers_timeout;
        loop {
            let state = replica.state();
            let Some((incarnation, record)) =
                state.node(node).map(|record| (record.node_incarnation(node), record))
            else {
                return FenceProof::Rejoined;
            };
            if record.has_ended() {
                return FenceProof::Rejoined;
            }
            if exit_reported_for.replace(incarnation) != Some(incarnation) {
                // Enough for volumes where the end of the process is a proof.
                self.submit_proof(services, incarnation, FenceProof::Rejoined, Vec::new()).await;
                continue;
            }
            // The earlier process has been gone for as long as this one runs.
            if started_at.elapsed() >= TIMED_FENCING_DELAY
                && state.can_be_fenced_by_time(incarnation)
            {
                return FenceProof::LeaseExpired;
            }
            // A command that cuts the host off, or turns it off, would hit this incarnation, too.
            let fencer = &self.ports.fencer;
            let spares_this_node = fencer.has_rebooted_since(&record.identity)
                || fencer.spares_successor(&record.identity);
            if !spares_this_node && Instant::now() < peers_deadline {
                sleep(STATE_POLL_INTERVAL).await;
                continue;
            }
            if !spares_this_node && self.is_another_node_serving(services).await {
                sleep(STATE_POLL_INTERVAL).await;
                continue;
            }
            match self.fence_previous_incarnation(services, incarnation, &record.identity).await {
                Some(proof) => return proof,
                None => sleep(FENCE_RETRY_INTERVAL).await,
            }
        }
    }

    /// True if the incarnation of another node answers. After all nodes were stopped, the log still shows their
    /// incarnations as live.
    async fn is_another_node_serving(&self, services: &StartupServices) -> bool {
        // Every version passes an empty barrier at once, but only while it serves.
        let request = PeerRequest::Barrier { file: FileKey::default(), index: 0 };
        let state = services.submitter.replica.state();
        for (node, record) in state.nodes() {
            if node == self.config.node || record.has_ended() {
                continue;
            }
            let message = encode_request(0, PEER_REPLY_TIMEOUT, &request);
            let reply =
                peer_requests::send(&services.submitter.links, node.0, message, PEER_REPLY_TIMEOUT)
                    .await;
            if reply.is_ok_and(|reply| decode_reply(reply) == PeerReply::Done) {
                return true;
            }
        }
        false
    }

    /// Fences each group of volumes. The last proof is returned for the join, so that both are one entry. Those before
    /// it are submitted as they come. None: a proof is missing.
    async fn fence_previous_incarnation(
        &self,
        services: &StartupServices,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
    ) -> Option<FenceProof> {
        let held_volumes = services.submitter.replica.state().volumes_used_by(incarnation);
        let fencer = &self.ports.fencer;
        let groups = fencer.volume_groups(&held_volumes);
        let mut missing_proofs = groups.len();
        let mut proofs: FuturesUnordered<_> =
            groups
                .iter()
                .map(|volumes| async move {
                    (volumes, fencer.fence(incarnation, identity, volumes).await)
                })
                .collect();
        while let Some((volumes, proof)) = proofs.next().await {
            match proof {
                Ok(proof) if missing_proofs == 1 => return Some(proof),
                Ok(proof) => {
                    missing_proofs -= 1;
                    let volumes = proof.covered_volumes(volumes);
                    self.submit_proof(services, incarnation, proof, volumes).await;
                }
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "cannot fence this node's previous process yet: the node joins once that succeeds"
                    );
                }
            }
        }
        None
    }

    pub(super) async fn submit_proof(
        &self,
        services: &StartupServices,
        incarnation: NodeIncarnation,
        proof: FenceProof,
        volumes: Vec<VolumeId>,
    ) {
        let command = Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, volumes });
        let outcome = services.submitter.submit_as(self.join_id(), command, JOIN_TIMEOUT).await;
        tracing::debug!(
            ?incarnation,
            ?outcome,
            "submitted a proof that this node's earlier incarnation has ended"
        );
    }
}

/// The message about a node whose program is older than the others'.
fn version_too_old_message(node: NodeId) -> String {
    format!(
        "the other nodes run a newer Holdfast, and use features that node {node} does not have: update Holdfast on its host"
    )
}
