//! Carries out the steps of a membership change, on the leader.
//!
//! Each step is a task of its own, which runs to its end even if its caller stops waiting. A half-changed membership
//! would be worse than a request without a reply. One step runs at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Instant};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

use super::plan::{
    MemberChangeError, MembershipAction, MembershipView, added_node, leadership_successors,
};
use crate::command::{ClusterCommand, Command};
use crate::members::{MemberChange, MemberChangeStatus};
use crate::outcome::{CommandRefusal, Outcome};
use crate::peer::{PeerReply, PeerRequest};
use crate::raft::leadership_transfer;
use crate::raft::network::{ConnectError, FrameBody, PeerLinks, decode_reply, encode_request};
use crate::raft::peers::roster::MemberRoster;
use crate::raft::submit::submitter::CommandSubmitter;
use crate::raft::type_config::{PeerNode, TypeConfig};
use crate::sometimes;
use crate::task;

/// How long a change of Raft's membership is waited for. After that, the next request shows how far it has come.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a drained node may take to record its own end. The caller of a step waits for two seconds, and should get a
/// result.
const RETIRE_TIMEOUT: Duration = Duration::from_millis(1200);
/// A node counts as present if it has replied to the leader within this time.
const HEARTBEAT_AGE_MAX: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1200);

/// The leader's side of membership changes. Every node has one, which does nothing while the node does not lead.
pub struct MemberChangeExecutor {
    pub submitter: Arc<CommandSubmitter>,
    pub roster: Arc<MemberRoster>,
    pub links: Arc<PeerLinks>,
    step_lock: Arc<Mutex<()>>,
}

/// The result of a step. An error ends the step early.
type StepResult<T = MemberChangeStatus> = Result<T, MemberChangeStatus>;

/// What becomes of the voters that a change of Raft's membership removes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RemovedVoters {
    BecomeLearners,
    LeaveCluster,
}

impl MemberChangeExecutor {
    /// No change is under way.
    pub fn new(
        submitter: Arc<CommandSubmitter>,
        roster: Arc<MemberRoster>,
        links: Arc<PeerLinks>,
    ) -> Arc<MemberChangeExecutor> {
        Arc::new(MemberChangeExecutor { submitter, roster, links, step_lock: Arc::default() })
    }

    /// Takes the next step of a change; none if this node does not lead.
    pub async fn step(self: &Arc<Self>, change: MemberChange) -> Option<MemberChangeStatus> {
        self.submitter.raft.as_leader().ok()?;
        let Some(guard) = self.try_lock_step() else {
            let text = "another step of a membership change is being carried out";
            return Some(MemberChangeStatus::InProgress(text.to_owned()));
        };
        let this = self.clone();
        let task = task::spawn(async move {
            let _guard = guard;
            this.execute_step(change).await
        });
        // A task without a result was ended together with its node.
        let step = task.await.ok()?;
        Some(step.unwrap_or_else(|status| status))
    }

    /// Keeps other steps from running; none while a step is carried out.
    pub(super) fn try_lock_step(&self) -> Option<OwnedMutexGuard<()>> {
        self.step_lock.clone().try_lock_owned().ok()
    }

    async fn execute_step(&self, change: MemberChange) -> StepResult {
        // A leader's reply must consider everything that was committed before it led.
        if self.submitter.read_index(CHANGE_TIMEOUT).await.is_err() {
            return Ok(in_progress("the cluster has no quorum at the moment"));
        }
        let plan = self.view(added_node(&change)).plan(&change);
        if !matches!(plan, MembershipAction::Report(_)) {
            tracing::info!("changing the members of the cluster: {change}");
            tracing::debug!(?plan, "the next step of the change");
        }
        match plan {
            MembershipAction::Report(step) => Ok(step),
            MembershipAction::FinishJointConfig => self.finish_joint_config().await,
            MembershipAction::TransferLeadership => Ok(self.transfer_leadership().await),
            MembershipAction::AddLearner { node, address } => self.add_learner(node, address).await,
            MembershipAction::Promote { node } => {
                let promoted = ChangeMembers::AddVoterIds(BTreeSet::from([node.0]));
                self.change_membership(promoted, RemovedVoters::BecomeLearners).await?;
                Ok(in_progress(&format!("node {} votes", node.0)))
            }
            MembershipAction::Demote { node } => {
                self.change_membership(
                    ChangeMembers::RemoveVoters(BTreeSet::from([node.0])),
                    RemovedVoters::BecomeLearners,
                )
                .await?;
                Ok(in_progress(&format!("node {} does not vote any more", node.0)))
            }
            MembershipAction::Retire { old, new } => self.retire(old, new).await,
        }
    }

    /// What this node knows about the members, for a change that adds `new_node`.
    pub(super) fn view(&self, new_node: Option<NodeId>) -> MembershipView {
        let metrics = self.submitter.raft.metrics().borrow_watched().clone();
        self.roster.update(&metrics.membership_config);
        let matched = new_node.and_then(|node| *metrics.replication.as_ref()?.get(&node.0)?);
        let last = metrics.last_log_index.unwrap_or(0);
        let responsive = metrics.heartbeat.iter().flatten();
        let responsive = responsive
            .filter(|(_, at)| at.as_ref().is_some_and(|at| at.elapsed() < HEARTBEAT_AGE_MAX));
        MembershipView {
            own_id: self.submitter.node,
            members: self.roster.members(),
            is_joint: metrics.membership_config.membership().get_joint_config().len() > 1,
            state: self.submitter.replica.state(),
            responsive: responsive.map(|(node, _)| NodeId(*node)).collect(),
            lag: matched.map(|matched| last.saturating_sub(matched.index())),
        }
    }

    /// Ends a joint configuration that another leader has left behind.
    pub(super) async fn finish_joint_config(&self) -> StepResult {
        sometimes!("leader_was_lost_during_a_change_of_members");
        self.change_membership(
            ChangeMembers::AddVoterIds(BTreeSet::new()),
            RemovedVoters::LeaveCluster,
        )
        .await?;
        Ok(in_progress("finished a change that another leader had begun"))
    }

    async fn transfer_leadership(&self) -> MemberChangeStatus {
        let me = self.submitter.node;
        let successors =
            leadership_successors(&self.roster.members(), &self.submitter.replica.state(), me);
        let Some(successor) = successors.first().map(|incarnation| incarnation.node) else {
            return MemberChangeStatus::Refused(format!(
                "node {} leads, and no other live node can take over leadership: start one",
                me.0
            ));
        };
        // The next request shows whether the other node leads.
        let _ = timeout(
            CHANGE_TIMEOUT,
            leadership_transfer::start_transfer(&self.submitter.raft, successor.0),
        )
        .await;
        in_progress(&format!("node {} leads and hands over to node {}", me.0, successor.0))
    }

    async fn add_learner(&self, node: NodeId, address: String) -> StepResult {
        let probe = timeout(PROBE_TIMEOUT, self.links.probe(node.0, &address)).await;
        let welcome = probe.unwrap_or_else(|_| Err(ConnectError::unanswered("no answer in time")));
        let welcome = welcome.map_err(|reason| {
            // The node may be starting, so the administrator's command asks again.
            let status = match reason.is_unanswered {
                true => MemberChangeStatus::InProgress,
                false => MemberChangeStatus::Refused,
            };
            status(format!(
                "no node {0} waits to be added at {address}: {reason}. First create its data \
                 directory with `holdfast cluster init --join`, and start `holdfast serve` there",
                node.0
            ))
        })?;
        if !welcome.waiting {
            return Err(MemberChangeStatus::Refused(format!(
                "node {} at {address} does not wait to be added: its data directory was created \
                 for a new cluster, or the node took part in this cluster before. Create a new \
                 data directory with `holdfast cluster init --join`, with an id that was never \
                 used",
                node.0
            )));
        }
        let learner =
            BTreeMap::from([(node.0, PeerNode { addr: address, arbiter: welcome.arbiter })]);
        self.change_membership(ChangeMembers::AddNodes(learner), RemovedVoters::BecomeLearners)
            .await?;
        Ok(in_progress(&format!("node {} receives the log", node.0)))
    }

    async fn retire(&self, old: NodeId, new: Option<NodeId>) -> StepResult {
        self.ensure_incarnation_ended(old).await?;
        let command = Command::Cluster(ClusterCommand::RemoveNode { node: old });
        match self.submitter.submit(command, CHANGE_TIMEOUT).await {
            Ok(Outcome::Done) => {}
            Ok(Outcome::Refused(CommandRefusal::NodeLives)) => return Err(not_proven_ended(old)),
            Ok(Outcome::Refused(CommandRefusal::InUse)) => {
                return Err(MemberChangeStatus::Refused(format!(
                    "node {} is the last node that serves: no other node could finish its open \
                     operations. Start or add another node first",
                    old.0
                )));
            }
            Ok(other) => {
                return Err(MemberChangeStatus::Refused(format!("the cluster refuses: {other:?}")));
            }
            Err(error) => return Ok(in_progress(&error.to_string())),
        }
        self.exclude(old, new).await?;
        Ok(match new {
            None => MemberChangeStatus::Done(format!("node {} is not a member any more", old.0)),
            Some(new) => in_progress(&format!("node {} votes in place of node {}", new.0, old.0)),
        })
    }

    /// Removes a node whose end is in the log from Raft's membership. `new` votes from then on.
    pub(super) async fn exclude(&self, old: NodeId, new: Option<NodeId>) -> StepResult<()> {
        let is_voter = self.roster.members().iter().any(|m| m.node == old && m.is_voter);
        let old = BTreeSet::from([old.0]);
        let change = match is_voter {
            true => ChangeMembers::RemoveVoters(old),
            false => ChangeMembers::RemoveNodes(old),
        };
        let change = match new {
            None => change,
            Some(new) => ChangeMembers::Batch(vec![
                ChangeMembers::AddVoterIds(BTreeSet::from([new.0])),
                change,
            ]),
        };
        self.change_membership(change, RemovedVoters::LeaveCluster).await
    }

    /// Makes sure that the node's incarnation has ended. If not, the node must be drained, and is asked to end it.
    async fn ensure_incarnation_ended(&self, node: NodeId) -> StepResult<()> {
        let state = self.submitter.replica.state();
        let Some(record) = state.node(node) else { return Ok(()) };
        if record.has_ended() {
            return Ok(());
        }
        let incarnation = record.node_incarnation(node);
        let request =
            encode_request(self.own_incarnation_number(), RETIRE_TIMEOUT, &PeerRequest::Retire);
        let link = self.links.get(node.0).ok_or_else(|| not_proven_ended(node))?;
        let reply = match link.call(FrameBody::Ask(request), RETIRE_TIMEOUT).await {
            Ok(FrameBody::Answer(reply)) => Some(decode_reply(reply)),
            Ok(_) | Err(_) => None,
        };
        // A node that ends may not send its reply any more.
        if self.submitter.read_index(CHANGE_TIMEOUT).await.is_ok()
            && self.submitter.replica.state().has_ended(incarnation)
        {
            return Ok(());
        }
        match reply {
            Some(PeerReply::NotNow) => {
                let sessions = state.node_sessions(incarnation).count();
                let opens = state.node_open_count(incarnation);
                Err(MemberChangeError::NotDrained { node: node.0, sessions, opens }.into())
            }
            _ => Err(not_proven_ended(node)),
        }
    }

    fn own_incarnation_number(&self) -> u64 {
        self.submitter.replica.incarnation().map_or(0, |incarnation| incarnation.number.0)
    }

    async fn change_membership(
        &self,
        change: ChangeMembers<u64, PeerNode>,
        removed_voters: RemovedVoters,
    ) -> StepResult<()> {
        let retain = removed_voters == RemovedVoters::BecomeLearners;
        let changed = self.submitter.raft.change_membership(change, retain);
        match timeout(CHANGE_TIMEOUT, changed).await {
            Ok(Ok(_)) => {
                self.view(None);
                Ok(())
            }
            Ok(Err(error)) => Err(status_of_error(&error)),
            Err(_) => Err(in_progress("the nodes have not agreed on the change yet")),
        }
    }
}

type ChangeError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// Explains an error. The next request shows whether the change happened all the same.
fn status_of_error(error: &ChangeError) -> MemberChangeStatus {
    match error {
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
        ) => in_progress("another node has become the leader"),
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )) => in_progress("an earlier change is not finished"),
        other => MemberChangeStatus::Refused(format!("the members were not changed: {other}")),
    }
}

fn in_progress(text: &str) -> MemberChangeStatus {
    MemberChangeStatus::InProgress(text.to_owned())
}

/// The refusal to remove a node that is not known to have ended.
fn not_proven_ended(node: NodeId) -> MemberChangeStatus {
    MemberChangeStatus::Refused(format!(
        "node {0} does not respond, and may still be running: stop it, or fence it \
         (`holdfast node fence {0} --yes`)",
        node.0
    ))
}
