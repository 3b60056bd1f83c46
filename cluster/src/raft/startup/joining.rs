//! How a running node begins its life in the cluster: a new one is made a member first, and every node joins.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_proto::types::{FileKey, Incarnation, NodeId, VolumeId};
use tokio::time::{Instant, sleep};

use super::start::{Parts, StartError, Starting};
use crate::command::{Command, FenceProof, NodeIdentity, NodeLife, SubmitId};
use crate::handle::SubmitError;
use crate::outcome::{Outcome, Refusal};
use crate::peer::{PeerReply, PeerRequest};
use crate::raft::Raft;
use crate::raft::log_health::LogHealth;
use crate::raft::membership::Roster;
use crate::raft::membership::folder_identity::{forgot, removed};
use crate::raft::network::{Links, question_to, reply_from};
use crate::raft::node_lease::{TIMED, incarnations};
use crate::raft::submit::questions;
use crate::state::limits;
use crate::version;

/// How long one attempt to join may take; attempts go on until there is a quorum.
const JOIN_LIMIT: Duration = Duration::from_secs(10);
/// How long the others have to fence this node's earlier life, if the end of its process is no proof. They need a
/// second or two. After all nodes were stopped, no other node can do it.
const OTHERS_FENCE: Duration = Duration::from_secs(5);
/// A node may join if it reaches the end of the log within this time, so that it renews before it is missed.
const CLOSE: Duration = Duration::from_millis(250);
/// How often the state is checked for the end of the earlier life.
const STATE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after a fencer of this node's own brought no proof.
const FENCE_AGAIN: Duration = Duration::from_secs(1);
/// How long another node may take to show that it serves.
const PEER_ANSWER: Duration = Duration::from_secs(1);
/// How long a node waits for its storage before it reports that, and the pause between two reports.
const REPORT_PAUSE: Duration = Duration::from_secs(1);
/// How often a node without a quorum logs which members are missing.
const SAY_AGAIN: Duration = Duration::from_secs(5);
/// How often a node that waits to be made a member checks whether it is one.
const WAIT_ROUND: Duration = Duration::from_millis(50);

impl Starting {
    /// Waits until the node is a member and has a log, which from then on must be there.
    pub(super) async fn be_brought_in(
        &mut self,
        raft: &Raft,
        log: &LogHealth,
    ) -> Result<(), StartError> {
        let fatal = |error: &dyn std::fmt::Display| StartError::Raft(error.to_string());
        if self.folder.is_initialized() {
            return Ok(());
        }
        let node = self.config.node.0;
        let address = &self.config.identity.peer_address;
        tracing::info!(
            "waiting to be added to the cluster: run «holdfast node add {node} --address \
             {address}» on one of its nodes"
        );
        while !raft.is_initialized().await.map_err(|error| fatal(&error))? {
            sleep(WAIT_ROUND).await;
        }
        log.flush().await.map_err(|error| fatal(&error))?;
        self.folder.set_initialized().await?;
        Ok(())
    }

    /// Joins the cluster, and repeats that until the join is applied here.
    pub(super) async fn join(&self, parts: &Parts) -> Result<(NodeLife, u32), StartError> {
        let replica = &parts.submitter.replica;
        while !incarnations::is_founded(&replica.state()) {
            sleep(Duration::from_millis(20)).await;
        }
        let node = self.config.node;
        if self.is_arbiter() {
            tracing::info!(%node, "this node votes as an arbiter");
            return Ok((NodeLife { node, incarnation: Incarnation(0) }, 0));
        }
        if replica.state().is_removed(node) {
            return Err(StartError::TurnedAway(removed(node.0)));
        }
        if let Some(max_delay) = self.ports.storage.max_rejoin_delay() {
            self.readmit(parts, max_delay).await?;
        }
        self.wait_for_storage(parts).await;
        self.catch_up(parts).await?;
        let mut id = self.join_id();
        let identity = self.identity();
        let mut command = Command::JoinNode { node, identity, proof: FenceProof::Rejoined };
        loop {
            match parts.submitter.submit_as(id, command.clone(), JOIN_LIMIT).await {
                Ok(Outcome::Joined { incarnation, session_prefix }) => {
                    tracing::info!(%node, %incarnation, "this node has joined the cluster");
                    return Ok((NodeLife { node, incarnation }, session_prefix));
                }
                // This process holds the data directory. That does not show what the storage still has to carry out for
                // the earlier process.
                Ok(Outcome::Refused(Refusal::NodeLives)) => {
                    let proof = self.await_end_of_earlier_life(parts).await;
                    let identity = self.identity();
                    command = Command::JoinNode { node, identity, proof };
                    id = self.join_id();
                }
                Ok(Outcome::Refused(Refusal::OtherFolder)) => {
                    return Err(StartError::TurnedAway(forgot(node.0)));
                }
                Ok(Outcome::Refused(Refusal::Removed)) => {
                    return Err(StartError::TurnedAway(removed(node.0)));
                }
                Ok(Outcome::Refused(Refusal::OldVersion)) => {
                    return Err(StartError::TurnedAway(too_old(node)));
                }
                Ok(Outcome::Refused(refusal)) => return Err(StartError::JoinRefused(refusal)),
                Ok(other) => {
                    return Err(StartError::Raft(format!(
                        "unexpected outcome of the join: {other:?}"
                    )));
                }
                Err(SubmitError::Unknown) => tracing::info!(
                    %node,
                    "no quorum yet: this node continues to join"
                ),
                Err(SubmitError::Ended) => return Err(StartError::Closed),
            }
        }
    }

    /// Waits until the node has all of its volumes, because any life may be given storage steps of other nodes. Meanwhile
    /// the node votes, and the log records what it waits for.
    async fn wait_for_storage(&self, parts: &Parts) {
        let mut next_report = Instant::now() + REPORT_PAUSE;
        loop {
            let mut troubles = self.ports.storage.troubles();
            if troubles.is_empty() {
                parts.waits_for_storage.store(false, Ordering::Release);
                return;
            }
            if Instant::now() >= next_report {
                parts.waits_for_storage.store(true, Ordering::Release);
                limits::fit_volume_troubles(&mut troubles);
                let state = parts.submitter.replica.state();
                let is_news = state
                    .node(self.config.node)
                    .is_some_and(|record| record.has_ended() && record.volume_troubles != troubles);
                if is_news && state.version() >= version::VOLUME_HEALTH {
                    let command = Command::ReportVolumes { troubles };
                    let outcome =
                        parts.submitter.submit_as(self.join_id(), command, REPORT_PAUSE).await;
                    tracing::debug!(?outcome, "reported the volumes that this node waits for");
                }
                next_report = Instant::now() + REPORT_PAUSE;
            }
            sleep(STATE_POLL_INTERVAL).await;
        }
    }

    /// Follows the log until it lags only a little. For the others, a life begins when its join is committed. For the
    /// node itself, it begins when the node has applied the join. A node that lags far behind would be suspected before
    /// it could renew.
    async fn catch_up(&self, parts: &Parts) -> Result<(), StartError> {
        loop {
            let begun = Instant::now();
            match parts.submitter.read_index(JOIN_LIMIT).await {
                Ok(()) if begun.elapsed() < CLOSE => return Ok(()),
                Ok(()) => tracing::info!(
                    took = ?begun.elapsed(),
                    "this node has caught up with the log"
                ),
                Err(SubmitError::Unknown) => {
                    let applied = parts.submitter.replica.applied();
                    tracing::info!(
                        applied,
                        "no quorum yet, or this node is still far behind the log"
                    );
                }
                Err(SubmitError::Ended) => return Err(StartError::Closed),
            }
        }
    }

    /// Logs repeatedly which members are missing for a quorum.
    pub(super) async fn say_who_is_missing(&self, roster: &Roster, links: &Links) -> Infallible {
        loop {
            sleep(SAY_AGAIN).await;
            for (member, why) in links.unreached(&roster.members()).await {
                tracing::warn!(
                    "waiting for a quorum: node {} at {} does not answer: {why}. Start it, or \
                     repair the network to it",
                    member.node,
                    member.address
                );
            }
        }
    }

    fn identity(&self) -> NodeIdentity {
        NodeIdentity {
            storage_clients: self.ports.storage.clients(),
            ..self.config.identity.clone()
        }
    }

    /// Before the join, ids belong to no incarnation. Each attempt that gets a reply is followed by one with a new id.
    fn join_id(&self) -> SubmitId {
        let sequence = self.ports.random.next_u64() >> 1;
        SubmitId { node: self.config.node, incarnation: Incarnation(0), sequence }
    }

    /// Waits until another node has fenced this node's earlier life. This one does so only if that cannot hit itself, or
    /// no other node runs that could. Returns the proof for the join.
    pub(super) async fn await_end_of_earlier_life(&self, parts: &Parts) -> FenceProof {
        let node = self.config.node;
        let replica = &parts.submitter.replica;
        tracing::info!(%node, "waiting until this node's earlier incarnation is fenced");
        let others = match parts.changes.roster.members().len() {
            0 | 1 => Duration::ZERO,
            _ => OTHERS_FENCE,
        };
        let mut told = None;
        let begun = Instant::now();
        let others_until = begun + others;
        loop {
            let state = replica.state();
            let Some((life, record)) = state.node(node).map(|record| (record.life(node), record))
            else {
                return FenceProof::Rejoined;
            };
            if record.has_ended() {
                return FenceProof::Rejoined;
            }
            if told.replace(life) != Some(life) {
                // Enough for volumes where the end of the process is a proof.
                self.note_proof(parts, life, FenceProof::Rejoined, Vec::new()).await;
                continue;
            }
            // The earlier process has been gone for as long as this one runs.
            if begun.elapsed() >= TIMED && state.is_over_by_time(life) {
                return FenceProof::LeaseOver;
            }
            // A command that cuts the host off, or turns it off, would hit this life, too.
            let fencer = &self.ports.fencer;
            let is_harmless = fencer.has_rebooted_since(&record.identity)
                || fencer.spares_successor(&record.identity);
            if !is_harmless && Instant::now() < others_until {
                sleep(STATE_POLL_INTERVAL).await;
                continue;
            }
            if !is_harmless && self.is_another_node_serving(parts).await {
                sleep(STATE_POLL_INTERVAL).await;
                continue;
            }
            match self.fence_earlier_life(parts, life, &record.identity).await {
                Some(proof) => return proof,
                None => sleep(FENCE_AGAIN).await,
            }
        }
    }

    /// True if the life of another node answers. After all nodes were stopped, the log still shows their lives as live.
    async fn is_another_node_serving(&self, parts: &Parts) -> bool {
        // Every version passes an empty barrier at once, but only while it serves.
        let request = PeerRequest::Barrier { file: FileKey::default(), index: 0 };
        let state = parts.submitter.replica.state();
        for (node, record) in state.nodes() {
            if node == self.config.node || record.has_ended() {
                continue;
            }
            let question = question_to(0, PEER_ANSWER, &request);
            let answer =
                questions::ask(&parts.submitter.links, node.0, question, PEER_ANSWER).await;
            if answer.is_ok_and(|answer| reply_from(answer) == PeerReply::Done) {
                return true;
            }
        }
        false
    }

    /// Fences each group of volumes. The last proof is returned for the join, so that both are one entry. Those before
    /// it are submitted as they come. None: a proof is missing.
    async fn fence_earlier_life(
        &self,
        parts: &Parts,
        life: NodeLife,
        identity: &NodeIdentity,
    ) -> Option<FenceProof> {
        let held = parts.submitter.replica.state().volumes_held_by(life);
        let fencer = &self.ports.fencer;
        let groups = fencer.groups(&held);
        let mut missing = groups.len();
        let mut proofs: FuturesUnordered<_> = groups
            .iter()
            .map(|volumes| async move { (volumes, fencer.fence(life, identity, volumes).await) })
            .collect();
        while let Some((volumes, proof)) = proofs.next().await {
            match proof {
                Ok(proof) if missing == 1 => return Some(proof),
                Ok(proof) => {
                    missing -= 1;
                    let volumes = proof.about(volumes);
                    self.note_proof(parts, life, proof, volumes).await;
                }
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "cannot fence this node's earlier incarnation yet: the node joins after \
                         that"
                    );
                }
            }
        }
        None
    }

    pub(super) async fn note_proof(
        &self,
        parts: &Parts,
        life: NodeLife,
        proof: FenceProof,
        volumes: Vec<VolumeId>,
    ) {
        let command = Command::FenceNode { life, proof, volumes };
        let outcome = parts.submitter.submit_as(self.join_id(), command, JOIN_LIMIT).await;
        tracing::info!(
            ?life,
            ?outcome,
            "submitted a proof that this node's earlier incarnation has ended"
        );
    }
}

/// The message about a node whose program is older than the others'.
fn too_old(node: NodeId) -> String {
    format!(
        "the other nodes run a newer Holdfast, and use functions that node {node} does not have: \
         update its program, too"
    )
}
