//! A node that has joined: the [`Cluster`] that the server works with, and the node's services to
//! its peers.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_proto::types::{FileKey, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use super::log_health::LogHealth;
use super::network::acceptor::Services;
use super::network::{Body, Links, change_to, pb, question_to, reply_from, step_from, step_to};
use super::node_lease::RENEWAL;
use super::node_lease::fencing::Fencing;
use super::node_lease::lessor::{Condition, Lessor};
use super::node_lease::reports::FenceRequester;
use super::replica::Replica;
use super::shutdown::Shutdown;
use super::{Raft, leadership_transfer};
use crate::change::ChangeFeed;
use crate::command::{Command, DutyId, NodeLife, SubmitId};
use crate::durations::Durations;
use crate::handle::{Cluster, NodeLease, SubmitError};
use crate::members::{ChangeStep, Member, MemberChange};
use crate::outcome::{Outcome, Refusal};
use crate::peer::{PeerHandler, PeerReply, PeerRequest, PeerSilent};
use crate::raft::membership::folder_identity::FolderIdentities;
use crate::raft::membership::{MemberChanges, Roster, heirs};
use crate::raft::submit::proposer::Proposed;
use crate::raft::submit::questions;
use crate::raft::submit::read_batches::ReadBatches;
use crate::raft::submit::submitter::{Answer, Submitter};
use crate::shared_ticks;
use crate::state::State;

/// How long a submit or a read index is repeated without a result.
const SUBMIT_LIMIT: Duration = Duration::from_secs(10);
/// How long an orderly leave may take.
const LEAVE_LIMIT: Duration = Duration::from_secs(5);
/// How long one step of a change of the members is waited for.
const CHANGE_LIMIT: Duration = Duration::from_secs(5);
/// How long another node has to take over leadership.
const HAND_OVER_LIMIT: Duration = Duration::from_millis(500);

/// A node of the cluster.
pub struct Node {
    pub(super) life: NodeLife,
    pub(super) session_prefix: u32,
    pub(super) raft: Raft,
    pub(super) replica: Arc<Replica>,
    pub(super) submitter: Arc<Submitter>,
    pub(super) reads: ReadBatches,
    pub(super) log: Arc<LogHealth>,
    pub(super) links: Arc<Links>,
    pub(super) roster: Arc<Roster>,
    pub(super) changes: Arc<MemberChanges>,
    pub(super) known: Arc<FolderIdentities>,
    pub(super) peer_handler: Arc<dyn PeerHandler>,
    pub(super) grants: Arc<Lessor>,
    pub(super) fencing: Arc<Fencing>,
    pub(super) closing: Arc<Shutdown>,
}

impl Node {
    /// Ends this incarnation in order. The caller has sealed its gate and drained: what this node
    /// owned may be taken over at once.
    ///
    /// # Errors
    /// No leader has accepted it in time. The other nodes must then fence this one.
    pub async fn leave(&self) -> Result<(), SubmitError> {
        if self.is_arbiter() {
            self.hand_over().await;
            return Ok(());
        }
        let command = Command::LeaveNode { life: self.life };
        let left = self.submitter.submit(command, LEAVE_LIMIT).await.map(drop);
        self.hand_over().await;
        left
    }

    /// Stops everything that runs for this node, and returns when the log is closed.
    pub async fn shutdown(&self) {
        self.submitter.lease.set_connected(false);
        self.closing.close();
        self.fencing.close();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
    }

    /// True if this node is an arbiter: it votes and keeps the log, but serves no clients and has no life in the state.
    pub fn is_arbiter(&self) -> bool {
        self.life.incarnation.0 == 0
    }

    /// Resolves once the others turn this node away, with the reason: it was removed.
    pub async fn turned_away(&self) -> String {
        self.known.turned_away().await
    }

    /// Resolves if this node cannot go on, with the reason: its log or machine failed.
    pub async fn halted(&self) -> String {
        halted(self.raft.clone(), self.log.clone()).await
    }

    /// What is wrong with this node's log, for administrators. It ends by itself with its cause.
    pub fn log_trouble(&self) -> Option<String> {
        self.log.trouble()
    }

    /// How long commands of this node took until they were applied here.
    pub fn commits(&self) -> Arc<Durations> {
        self.submitter.commits.clone()
    }

    /// How long the syncs of this node's log took.
    pub fn syncs(&self) -> Arc<Durations> {
        self.log.syncs()
    }

    /// The members that do not reply to this node now, and why, for administrators.
    pub async fn unreached(&self) -> Vec<(Member, String)> {
        self.links.unreached(&self.roster.members()).await
    }

    /// The node that seems to lead.
    pub async fn leader(&self) -> Option<NodeId> {
        self.raft.current_leader().await.map(NodeId)
    }

    /// Saves a snapshot soon, whatever the policy says.
    ///
    /// # Errors
    /// Raft has stopped.
    pub async fn snapshot_soon(&self) -> Result<(), String> {
        self.raft.trigger().snapshot().await.map_err(|fatal| fatal.to_string())
    }

    /// Asks the leader to have a node fenced that renews its lease.
    fn request_fence(&self, life: NodeLife, by: FenceRequester) {
        let submitter = self.submitter.clone();
        let grants = self.grants.clone();
        tokio::spawn(async move {
            let wire = pb::Life { node: life.node.0, incarnation: life.incarnation.0 };
            let ordered = by == FenceRequester::Administrator;
            let reported = submitter
                .ask_leader(
                    Instant::now() + LEAVE_LIMIT,
                    async |life| grants.request_fence(life, by),
                    life,
                    Body::Stuck(pb::Stuck { life: Some(wire), ordered }),
                )
                .await;
            if reported.is_none() {
                tracing::debug!(?life, "cannot report a stuck node to the leader");
            }
        });
    }

    /// Ends this incarnation if the others turn it away: it was removed while it was out of reach.
    pub(super) async fn watch_turned_away(self: Arc<Self>) {
        let why = self.known.turned_away().await;
        tracing::error!(why, "the cluster refuses this node: it stops serving clients");
        self.submitter.lease.set_fenced();
        self.submitter.lease.set_connected(false);
    }

    /// Closes the node if Raft stops by itself.
    pub(super) async fn watch_raft(self: Arc<Self>) {
        let why = self.halted().await;
        tracing::error!(why, "the Raft log or Raft itself has failed: this node stops");
        self.submitter.lease.set_connected(false);
        self.fencing.close();
        self.closing.close();
    }
}

/// Resolves once the log has failed or Raft has stopped, with the reason.
pub(super) async fn halted(raft: Raft, log: Arc<LogHealth>) -> String {
    let metrics = raft.metrics();
    let stopped = async {
        loop {
            if let Err(fatal) = &metrics.borrow_watched().running_state {
                return fatal.to_string();
            }
            shared_ticks::sleep(RENEWAL).await;
        }
    };
    tokio::select! {
        biased;
        failure = log.failed() => format!(
            "the log failed: {failure}. Acknowledged changes are safe. What else the disk holds is \
             unknown, so this process does not write to it again: repair the disk, then start the \
             node"
        ),
        fatal = stopped => fatal,
    }
}

#[async_trait]
impl Cluster for Node {
    fn life(&self) -> NodeLife {
        self.life
    }

    fn session_prefix(&self) -> u32 {
        self.session_prefix
    }

    fn state(&self) -> Arc<State> {
        self.replica.state()
    }

    fn applied(&self) -> u64 {
        self.replica.applied()
    }

    async fn submit(&self, command: Command) -> Result<Outcome, SubmitError> {
        let outcome = self.decide(command, SUBMIT_LIMIT).await?;
        let ended = || !self.replica.state().counts(self.life);
        if outcome == Outcome::Refused(Refusal::NodeGone) && ended() {
            self.submitter.lease.set_fenced();
            self.submitter.lease.set_connected(false);
            return Err(SubmitError::Ended);
        }
        Ok(outcome)
    }

    async fn settled(&self, wait: SubmitId) -> Result<Outcome, SubmitError> {
        loop {
            // Registered before the state is read, so that no settlement is missed.
            let settled = self.replica.await_settled(wait);
            if let Some(known) = known_end(&self.replica.state(), wait) {
                drop(settled);
                self.replica.forget_settled(wait);
                return known.ok_or(SubmitError::Unknown);
            }
            tokio::select! {
                biased;
                outcome = settled => {
                    if let Ok(outcome) = outcome {
                        return Ok(outcome);
                    }
                }
                () = self.closing.closed() => return Err(SubmitError::Ended),
            }
        }
    }

    async fn allows_transient(&self, command: &Command) -> Result<bool, SubmitError> {
        self.decide_transient(command, SUBMIT_LIMIT).await
    }

    fn may_end_later(&self, duty: DutyId) -> bool {
        self.replica.with_local(|local| local.may_end_later(duty)) == Some(true)
    }

    async fn give_back(&self, dir: FileKey) -> Result<(), SubmitError> {
        self.return_directory(dir).await
    }

    async fn read_index(&self) -> Result<(), SubmitError> {
        self.submitter.read_index(SUBMIT_LIMIT).await
    }

    async fn wait_applied(&self, index: u64) {
        self.replica.wait_applied(index).await;
    }

    async fn ask(
        &self,
        peer: NodeId,
        request: PeerRequest,
        limit: Duration,
    ) -> Result<PeerReply, PeerSilent> {
        if peer == self.life.node {
            let answer = self.peer_handler.handle(self.life, request);
            return timeout(limit, answer).await.map_err(|_| PeerSilent(peer));
        }
        let question = question_to(self.life.incarnation.0, limit, &request);
        let answered = async {
            match request {
                // An examination is about the path between these two nodes.
                PeerRequest::Examine(_) => {
                    questions::ask_directly(&self.links, peer.0, question, limit).await
                }
                _ => questions::ask(&self.links, peer.0, question, limit).await,
            }
        };
        // An arbiter has no life.
        let asked = self.replica.state().node(peer).map(|record| record.life(peer));
        let ended = async {
            match asked {
                Some(life) => self.replica.ended(life).await,
                None => std::future::pending().await,
            }
        };
        let answer = tokio::select! {
            biased;
            answer = answered => answer,
            // A life that has ended sends no reply any more.
            () = ended => return Err(PeerSilent(peer)),
        };
        answer.map(reply_from).map_err(|error| {
            tracing::debug!(%peer, %error, "a node did not reply to a request");
            PeerSilent(peer)
        })
    }

    fn report_stuck(&self, life: NodeLife) {
        // Without a lease, this node may be the one that is cut off.
        if self.submitter.lease.holds(self.submitter.clock.boot()) {
            self.request_fence(life, FenceRequester::Node(self.life.node));
        }
    }

    fn order_fence(&self, life: NodeLife) {
        self.request_fence(life, FenceRequester::Administrator);
    }

    async fn hand_over(&self) {
        let heirs = heirs(&self.roster.members(), &self.replica.state(), self.life.node);
        for heir in heirs {
            if self.raft.as_leader().is_err() {
                return;
            }
            if let Err(fatal) = leadership_transfer::begin(&self.raft, heir.node.0).await {
                tracing::warn!(%fatal, "cannot hand leadership over: Raft has stopped");
                return;
            }
            let until = Instant::now() + HAND_OVER_LIMIT;
            while self.raft.as_leader().is_ok() && Instant::now() < until {
                sleep(Duration::from_millis(10)).await;
            }
        }
    }

    fn members(&self) -> Vec<Member> {
        self.roster.members()
    }

    async fn change_members(&self, change: MemberChange) -> Option<ChangeStep> {
        let asked = self.submitter.ask_leader(
            Instant::now() + CHANGE_LIMIT,
            async |change| self.changes.step(change).await,
            change.clone(),
            Body::ChangeMembers(change_to(&change)),
        );
        match asked.await? {
            Answer::Own(step) => step,
            Answer::Peer(Body::MembersChanged(changed)) => step_from(changed),
            Answer::Peer(_) => None,
        }
    }

    fn changes(&self) -> &ChangeFeed {
        &self.replica.changes
    }

    fn node_lease(&self) -> &Arc<NodeLease> {
        &self.submitter.lease
    }
}

/// How a wait has ended, as far as that is remembered; none while it goes on.
fn known_end(state: &State, wait: SubmitId) -> Option<Option<Outcome>> {
    match state.outcome_of(wait) {
        Some(Outcome::Waiting(_)) => None,
        // Newer outcomes have displaced its record, but the request still waits.
        None if state.wait(wait).is_some() => None,
        known => Some(known.cloned()),
    }
}

/// The services that a node offers its peers.
pub(super) struct PeerServices {
    pub submitter: Arc<Submitter>,
    pub grants: Arc<Lessor>,
    pub fencing: Arc<Fencing>,
    pub changes: Arc<MemberChanges>,
    pub peer_handler: Arc<dyn PeerHandler>,
}

#[async_trait]
impl Services for PeerServices {
    async fn propose(&self, entry: Bytes) -> pb::Submitted {
        match self.submitter.proposer.propose_encoded(&entry).await {
            Proposed::Committed(index) => pb::Submitted { index, leader: 0 },
            Proposed::NotTaken { leader } => {
                pb::Submitted { index: 0, leader: leader.unwrap_or(0) }
            }
            Proposed::Lost => pb::Submitted { index: 0, leader: 0 },
        }
    }

    async fn read_index(&self) -> pb::ReadAt {
        let index = self.submitter.own_read_index().await.unwrap_or(0);
        pb::ReadAt { index, leader: 0 }
    }

    async fn renew(&self, life: NodeLife, condition: Condition) -> pb::Renewed {
        let verdict = self.grants.renew(life, condition).await;
        pb::Renewed { verdict: verdict.to_wire().into(), ..pb::Renewed::default() }
    }

    fn heard_from_boot(&self, node: u64, boot_id: String) {
        self.fencing.heard_from_boot(NodeId(node), boot_id);
    }

    fn stuck(&self, life: NodeLife, by: FenceRequester) {
        self.grants.request_fence(life, by);
    }

    async fn change_members(&self, change: MemberChange) -> pb::MembersChanged {
        step_to(self.changes.step(change).await)
    }

    async fn pass_on(&self, from: u64, passed: pb::PassOn) -> Result<pb::Answer, String> {
        questions::pass_on(&self.submitter.links, from, passed).await
    }

    async fn ask(&self, from: NodeLife, request: PeerRequest) -> PeerReply {
        self.peer_handler.handle(from, request).await
    }
}
