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

use super::Roster;
use super::plan::{Plan, View, heirs, newcomer};
use crate::command::Command;
use crate::members::{ChangeStep, MemberChange};
use crate::outcome::{Outcome, Refusal};
use crate::peer::{PeerReply, PeerRequest};
use crate::raft::leadership_transfer;
use crate::raft::network::{Body, Links, question_to, reply_from};
use crate::raft::storage::type_config::{PeerNode, TypeConfig};
use crate::raft::submit::submitter::Submitter;
use crate::sometimes;

/// How long a change of Raft's membership is waited for. After that, the next request shows how far it has come.
const CHANGE_LIMIT: Duration = Duration::from_secs(5);
/// How long a drained node may take to record its own end. The caller of a step waits for two seconds, and should get a
/// result.
const RETIRE_LIMIT: Duration = Duration::from_millis(1200);
/// A node counts as present if it has replied to the leader within this time.
const HEARD_LATELY: Duration = Duration::from_secs(2);
const PROBE_LIMIT: Duration = Duration::from_millis(1200);

/// The leader's side of membership changes. Every node has one, which does nothing while the node does not lead.
pub struct MemberChanges {
    pub submitter: Arc<Submitter>,
    pub roster: Arc<Roster>,
    pub links: Arc<Links>,
    busy: Arc<Mutex<()>>,
}

/// The result of a step. An error ends the step early.
type Step<T = ChangeStep> = Result<T, ChangeStep>;

impl MemberChanges {
    /// No change is under way.
    pub fn new(
        submitter: Arc<Submitter>,
        roster: Arc<Roster>,
        links: Arc<Links>,
    ) -> Arc<MemberChanges> {
        Arc::new(MemberChanges { submitter, roster, links, busy: Arc::default() })
    }

    /// Takes the next step of a change; none if this node does not lead.
    pub async fn step(self: &Arc<Self>, change: MemberChange) -> Option<ChangeStep> {
        self.submitter.raft.as_leader().ok()?;
        let Some(one_at_a_time) = self.begin() else {
            let text = "another step of a membership change is being carried out";
            return Some(ChangeStep::UnderWay(text.to_owned()));
        };
        let this = self.clone();
        let task = tokio::spawn(async move {
            let _one_at_a_time = one_at_a_time;
            this.take(change).await
        });
        // A task without a result was ended together with its node.
        let step = task.await.ok()?;
        Some(step.unwrap_or_else(|stopped| stopped))
    }

    /// Keeps other steps from running; none while a step is carried out.
    pub(super) fn begin(&self) -> Option<OwnedMutexGuard<()>> {
        self.busy.clone().try_lock_owned().ok()
    }

    async fn take(&self, change: MemberChange) -> Step {
        // A leader's reply must consider everything that was committed before it led.
        if self.submitter.read_index(CHANGE_LIMIT).await.is_err() {
            return Ok(under_way("no quorum follows the leader at the moment"));
        }
        let plan = self.view(newcomer(&change)).plan(&change);
        if !matches!(plan, Plan::Say(_)) {
            tracing::info!(?change, ?plan, "changing the members of the cluster");
        }
        match plan {
            Plan::Say(step) => Ok(step),
            Plan::Settle => self.settle().await,
            Plan::HandOver => Ok(self.hand_over().await),
            Plan::Admit { node, address } => self.admit(node, address).await,
            Plan::Promote { node } => {
                let promoted = ChangeMembers::AddVoterIds(BTreeSet::from([node.0]));
                self.change(promoted, true).await?;
                Ok(under_way(&format!("node {} votes", node.0)))
            }
            Plan::Demote { node } => {
                self.change(ChangeMembers::RemoveVoters(BTreeSet::from([node.0])), true).await?;
                Ok(under_way(&format!("node {} does not vote any more", node.0)))
            }
            Plan::Retire { old, new } => self.retire(old, new).await,
        }
    }

    /// What this node knows about the members, for a change that adds `newcomer`.
    pub(super) fn view(&self, newcomer: Option<NodeId>) -> View {
        let metrics = self.submitter.raft.metrics().borrow_watched().clone();
        self.roster.learn(&metrics.membership_config);
        let matched = newcomer.and_then(|node| *metrics.replication.as_ref()?.get(&node.0)?);
        let last = metrics.last_log_index.unwrap_or(0);
        let heard = metrics.heartbeat.iter().flatten();
        let heard =
            heard.filter(|(_, at)| at.as_ref().is_some_and(|at| at.elapsed() < HEARD_LATELY));
        View {
            me: self.submitter.node,
            members: self.roster.members(),
            is_joint: metrics.membership_config.membership().get_joint_config().len() > 1,
            state: self.submitter.replica.state(),
            heard: heard.map(|(node, _)| NodeId(*node)).collect(),
            lag: matched.map(|matched| last.saturating_sub(matched.index())),
        }
    }

    /// Ends a joint configuration that another leader has left behind.
    pub(super) async fn settle(&self) -> Step {
        sometimes!("leader_was_lost_during_a_change_of_members");
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), false).await?;
        Ok(under_way("finished a change that another leader had begun"))
    }

    async fn hand_over(&self) -> ChangeStep {
        let me = self.submitter.node;
        let heirs = heirs(&self.roster.members(), &self.submitter.replica.state(), me);
        let Some(heir) = heirs.first().map(|life| life.node) else {
            return ChangeStep::Refused(format!(
                "node {} leads, and no other live node can take over leadership: start one",
                me.0
            ));
        };
        // The next request shows whether the other node leads.
        let _ =
            timeout(CHANGE_LIMIT, leadership_transfer::begin(&self.submitter.raft, heir.0)).await;
        under_way(&format!("node {} leads and hands over to node {}", me.0, heir.0))
    }

    async fn admit(&self, node: NodeId, address: String) -> Step {
        let probe = timeout(PROBE_LIMIT, self.links.probe(node.0, &address)).await;
        let welcome = probe.unwrap_or_else(|_| Err("no answer in time".to_owned()));
        let welcome = welcome.map_err(|why| {
            ChangeStep::Refused(format!(
                "no node {0} waits to be added at {address}: {why}. First create its data \
                 directory with «holdfast cluster init --join», and start «holdfast serve» there",
                node.0
            ))
        })?;
        if !welcome.waiting {
            return Err(ChangeStep::Refused(format!(
                "node {} at {address} does not wait to be added: its data directory was created \
                 for a new cluster, or the node took part in this cluster before. Create a new \
                 data directory with «holdfast cluster init --join», with an id that was never \
                 used",
                node.0
            )));
        }
        let learner =
            BTreeMap::from([(node.0, PeerNode { addr: address, arbiter: welcome.arbiter })]);
        self.change(ChangeMembers::AddNodes(learner), true).await?;
        Ok(under_way(&format!("node {} receives the log", node.0)))
    }

    async fn retire(&self, old: NodeId, new: Option<NodeId>) -> Step {
        self.end_life(old).await?;
        let command = Command::RemoveNode { node: old };
        match self.submitter.submit(command, CHANGE_LIMIT).await {
            Ok(Outcome::Done) => {}
            Ok(Outcome::Refused(Refusal::NodeLives)) => return Err(lives_on(old)),
            Ok(Outcome::Refused(Refusal::InUse)) => {
                return Err(ChangeStep::Refused(format!(
                    "node {} is the last node that serves: no other node could finish its open \
                     operations. Start or add another node first",
                    old.0
                )));
            }
            Ok(other) => {
                return Err(ChangeStep::Refused(format!("the cluster refuses: {other:?}")));
            }
            Err(error) => return Ok(under_way(&error.to_string())),
        }
        self.exclude(old, new).await?;
        Ok(match new {
            None => ChangeStep::Done(format!("node {} is not a member any more", old.0)),
            Some(new) => under_way(&format!("node {} votes in place of node {}", new.0, old.0)),
        })
    }

    /// Removes a node whose end is in the log from Raft's membership. `new` votes from then on.
    pub(super) async fn exclude(&self, old: NodeId, new: Option<NodeId>) -> Step<()> {
        let votes = self.roster.members().iter().any(|m| m.node == old && m.votes);
        let old = BTreeSet::from([old.0]);
        let change = match votes {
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
        self.change(change, false).await
    }

    /// Makes sure that the node's life has ended. If not, the node must be drained, and is asked to end it.
    async fn end_life(&self, node: NodeId) -> Step<()> {
        let state = self.submitter.replica.state();
        let Some(record) = state.node(node) else { return Ok(()) };
        if record.has_ended() {
            return Ok(());
        }
        let life = record.life(node);
        let question = question_to(self.incarnation(), RETIRE_LIMIT, &PeerRequest::Retire);
        let link = self.links.get(node.0).ok_or_else(|| lives_on(node))?;
        let answer = match link.call(Body::Ask(question), RETIRE_LIMIT).await {
            Ok(Body::Answer(answer)) => Some(reply_from(answer)),
            Ok(_) | Err(_) => None,
        };
        // A node that ends may not send its reply any more.
        if self.submitter.read_index(CHANGE_LIMIT).await.is_ok()
            && self.submitter.replica.state().has_ended(life)
        {
            return Ok(());
        }
        match answer {
            Some(PeerReply::NotNow) => Err(ChangeStep::Refused(super::plan::serves(
                node,
                state.node_sessions(life).count(),
                state.node_opens(life).count(),
            ))),
            _ => Err(lives_on(node)),
        }
    }

    fn incarnation(&self) -> u64 {
        self.submitter.replica.life().map_or(0, |life| life.incarnation.0)
    }

    async fn change(&self, change: ChangeMembers<u64, PeerNode>, retain: bool) -> Step<()> {
        let changed = self.submitter.raft.change_membership(change, retain);
        match timeout(CHANGE_LIMIT, changed).await {
            Ok(Ok(_)) => {
                self.view(None);
                Ok(())
            }
            Ok(Err(error)) => Err(explain(&error)),
            Err(_) => Err(under_way("the nodes have not agreed on the change yet")),
        }
    }
}

type ChangeError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// Explains an error. The next request shows whether the change happened all the same.
fn explain(error: &ChangeError) -> ChangeStep {
    match error {
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
        ) => under_way("another node has become the leader"),
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )) => under_way("an earlier change is not finished"),
        other => ChangeStep::Refused(format!("the members were not changed: {other}")),
    }
}

fn under_way(text: &str) -> ChangeStep {
    ChangeStep::UnderWay(text.to_owned())
}

/// The refusal to remove a node that is not known to have ended.
fn lives_on(node: NodeId) -> ChangeStep {
    ChangeStep::Refused(format!(
        "node {0} does not answer, and nothing proves that it has ended: stop it, or have it \
         fenced («holdfast node fence {0} --yes»)",
        node.0
    ))
}
