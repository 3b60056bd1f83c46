//! The leader's side: grants leases, and records when each incarnation last renewed.
//!
//! A lease is granted only while a quorum follows this leader, and after its replica has applied all that was committed
//! before its election. The renewal times are not replicated: a new leader starts as if every incarnation had just
//! renewed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::NodeId;
use openraft::ReadPolicy;
use parking_lot::Mutex;

use super::expiry::GrantedLeases;
use super::fence_requests::{FenceRequests, VoterSummary};
use super::progress::ApplyRequirement;
use super::timing::{OWNER_RESTART_GRACE, RENEWAL_INTERVAL, SUSPECT_AFTER};
use crate::command::{ClusterCommand, Command, NodeIncarnation};
use crate::handle::NODE_LEASE_LENGTH;
use crate::outcome::Outcome;
use crate::ports::Clock;
use crate::raft::incarnations;
use crate::raft::incarnations::IncarnationStatus;
use crate::raft::network::{FenceRequester, RenewalHealth, RenewalVerdict};
use crate::raft::submit::submitter::CommandSubmitter;
use crate::sometimes;
use crate::state::ClusterState;
use crate::task;

/// Timeout of the commands that the grantor submits.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The most time that other nodes get to reconnect after this node was without a quorum.
const RECONNECT_GRACE_MAX: Duration = Duration::from_secs(5);

/// How long after its missed renewals a fencer counts as gone.
const FENCER_GONE_AFTER: Duration = Duration::from_secs(15);

/// The leases that this node grants while it leads.
pub struct LeaseGrantor {
    submitter: Arc<CommandSubmitter>,
    clock: Arc<dyn Clock>,
    granted_leases: Arc<GrantedLeases>,
    /// By how much the configuration delays every suspicion for missed renewals.
    suspicion_delay: Duration,
    term_state: Mutex<GrantorState>,
    /// Until when no node is suspected for missed renewals, and no report counts. It outlasts terms.
    grace_until: Mutex<Duration>,
    /// For each node, an incarnation whose process has ended, and until when its successor is awaited. It outlasts terms.
    expected_restarts: Mutex<BTreeMap<NodeId, (NodeIncarnation, Duration)>>,
}

#[derive(Default)]
struct GrantorState {
    /// The term in which `suspect_at` was filled.
    term: Option<u64>,
    /// When each incarnation is to be suspected, unless it renews before. The configured delay comes on top.
    suspect_at: BTreeMap<NodeIncarnation, Duration>,
    /// Incarnations that are to be fenced although they renew.
    fence_requests: FenceRequests,
    /// Incarnations whose log is fit to lead, as their last renewal said.
    fit_to_lead: BTreeSet<NodeIncarnation>,
    /// Incarnations for which a [`ClusterCommand::ClearSuspicion`] is in flight.
    clearing_suspicion: BTreeSet<NodeIncarnation>,
    /// How far every node must have applied the log.
    apply_requirement: ApplyRequirement,
    /// Incarnations that had not applied that much at their last renewal.
    lagging: BTreeSet<NodeIncarnation>,
}

impl LeaseGrantor {
    /// Creates a grantor that has granted no lease.
    pub fn new(
        submitter: Arc<CommandSubmitter>,
        clock: Arc<dyn Clock>,
        granted_leases: Arc<GrantedLeases>,
        suspect_after: Duration,
    ) -> Arc<LeaseGrantor> {
        Arc::new(LeaseGrantor {
            submitter,
            clock,
            granted_leases,
            suspicion_delay: suspect_after.saturating_sub(SUSPECT_AFTER),
            term_state: Mutex::default(),
            grace_until: Mutex::default(),
            expected_restarts: Mutex::default(),
        })
    }

    /// Decides whether `incarnation` gets a new lease.
    pub async fn renew(
        self: &Arc<Self>,
        incarnation: NodeIncarnation,
        health: RenewalHealth,
    ) -> RenewalVerdict {
        {
            let mut term_state = self.term_state.lock();
            match health.fit_to_lead {
                true => term_state.fit_to_lead.insert(incarnation),
                false => term_state.fit_to_lead.remove(&incarnation),
            };
        }
        let raft = &self.submitter.raft;
        let Ok(term) = raft.as_leader().map(|leader| leader.term()) else {
            return RenewalVerdict::NotLeading;
        };
        // Raft's leader lease is no proof of a quorum: followers may give it up early, and its clock stops if the host is paused.
        if raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_err() {
            return RenewalVerdict::NotLeading;
        }
        let state = self.submitter.replica.state();
        // Other nodes may have taken over some of its volumes, so the node must restart as a new incarnation.
        if state.is_partially_fenced(incarnation) {
            return RenewalVerdict::Ended;
        }
        let status = incarnations::status(&state, incarnation);
        let is_live_or_suspected =
            matches!(status, Some(IncarnationStatus::Live | IncarnationStatus::Suspected { .. }));
        // Such a node answers from an old state, and carries out nothing that others wait for.
        let is_behind = is_live_or_suspected && self.is_behind(incarnation, health.applied_index);
        if is_behind {
            return RenewalVerdict::Behind;
        }
        match status {
            Some(IncarnationStatus::Live) => {
                self.record_renewal(incarnation);
                match self.granted_leases.try_grant(term, incarnation, self.clock.boot()) {
                    true => RenewalVerdict::Granted,
                    false => RenewalVerdict::Suspected,
                }
            }
            // Fencing is in progress. With a lease but without its storage, the node could only return errors to
            // clients.
            Some(IncarnationStatus::Suspected { .. }) if state.is_being_fenced(incarnation) => {
                sometimes!("renews_while_it_is_cut_off");
                let all_fencers_gone =
                    self.term_state.lock().all_fencers_gone(&state, incarnation, self.clock.boot());
                match all_fencers_gone {
                    true => {
                        tracing::warn!(
                            node = incarnation.node.0,
                            "a node must restart: it may be partly fenced, and the nodes that were fencing it are gone"
                        );
                        RenewalVerdict::Ended
                    }
                    false => RenewalVerdict::Suspected,
                }
            }
            Some(IncarnationStatus::Suspected { .. }) => {
                self.record_renewal(incarnation);
                self.clear_suspicion(incarnation);
                RenewalVerdict::Suspected
            }
            Some(IncarnationStatus::Ended) => RenewalVerdict::Ended,
            // Its join is not applied here yet.
            None => RenewalVerdict::NotLeading,
        }
    }

    /// Whether a renewal counts as missed because the node has not applied what it must have.
    fn is_behind(&self, incarnation: NodeIncarnation, applied: Option<u64>) -> bool {
        let mut term_state = self.term_state.lock();
        let behind = applied.is_some_and(|applied| term_state.apply_requirement.is_behind(applied));
        match behind {
            true if term_state.lagging.insert(incarnation) => {
                sometimes!("renews_but_does_not_follow_the_log");
                tracing::warn!(
                    node = incarnation.node.0,
                    "a node is running but does not keep up with the cluster, and will be fenced unless it recovers. Check its disk and its network"
                );
            }
            false if term_state.lagging.remove(&incarnation) => {
                tracing::info!(node = incarnation.node.0, "a node keeps up with the cluster again");
            }
            _ => {}
        }
        behind
    }

    /// Records that this leader has applied the log up to `applied`. A few seconds later, nodes that have applied less
    /// get no lease.
    pub fn record_applied(&self, now: Duration, applied: u64) {
        self.term_state.lock().apply_requirement.record(now, applied);
    }

    /// Records that another node leads in `term`.
    pub fn record_other_leader(&self, term: u64, node: NodeId) {
        self.granted_leases.record_other_leader(term, node, self.clock.boot());
    }

    /// Begins to watch the other nodes in a term in which this node leads. Each has as much time as after a renewal.
    /// The previous leader has less, because its silence began before the election.
    pub fn start_term(&self, term: u64, incarnations: impl Iterator<Item = NodeIncarnation>) {
        let mut term_state = self.term_state.lock();
        if term_state.term != Some(term) {
            term_state.term = Some(term);
            let now = self.clock.boot();
            self.granted_leases.start_term(term, now);
            let timeout =
                |incarnation| match self.granted_leases.led_previous_term(term, incarnation) {
                    true => RENEWAL_INTERVAL * 2,
                    false => SUSPECT_AFTER,
                };
            term_state.suspect_at =
                incarnations.map(|incarnation| (incarnation, now + timeout(incarnation))).collect();
        }
    }

    /// Resets the state of the term, because this node no longer leads.
    pub fn end_term(&self) {
        *self.term_state.lock() = GrantorState::default();
    }

    /// Whether `incarnation` is to be suspected at `now`: it has missed its renewals, or a request to fence it was
    /// accepted. An incarnation that is seen for the first time gets one lease length to renew.
    pub fn is_overdue(&self, incarnation: NodeIncarnation, now: Duration) -> bool {
        let mut term_state = self.term_state.lock();
        let suspect_at =
            *term_state.suspect_at.entry(incarnation).or_insert(now + NODE_LEASE_LENGTH);
        let expected = self.expected_restarts.lock().get(&incarnation.node).copied();
        let is_restarting =
            expected.is_some_and(|(ended, until)| ended == incarnation && now < until);
        term_state.fence_requests.is_accepted(incarnation)
            || !is_restarting
                && suspect_at.max(*self.grace_until.lock()) + self.suspicion_delay <= now
    }

    /// Postpones the suspicion of an incarnation whose process has ended, but only once.
    pub fn expect_restart(&self, incarnation: NodeIncarnation) {
        let mut expected = self.expected_restarts.lock();
        if expected.get(&incarnation.node).is_none_or(|(ended, _)| *ended != incarnation) {
            expected
                .insert(incarnation.node, (incarnation, self.clock.boot() + OWNER_RESTART_GRACE));
        }
    }

    /// Records that this node leads no quorum at `now`. If its own lease has ended, too, the whole network may be down.
    /// Nodes then come back one by one, as their connections are retried: the longer the outage, the later. Suspicions
    /// are therefore suspended for as long again as the lease has been expired, up to [`RECONNECT_GRACE_MAX`].
    pub fn record_no_quorum(&self, now: Duration) {
        let deadline = self.submitter.lease.deadline();
        if !deadline.is_zero() && deadline < now {
            *self.grace_until.lock() = now + (now - deadline).min(RECONNECT_GRACE_MAX);
        }
    }

    /// Whether `incarnation` said that its log is fit to lead.
    pub fn is_fit_to_lead(&self, incarnation: NodeIncarnation) -> bool {
        self.term_state.lock().fit_to_lead.contains(&incarnation)
    }

    /// Whether `incarnation` is to be fenced although it renews.
    pub fn has_accepted_fence_request(&self, incarnation: NodeIncarnation) -> bool {
        self.term_state.lock().fence_requests.is_accepted(incarnation)
    }

    /// Postpones all suspicions by `delay`, because this node itself was not running.
    pub fn postpone_suspicions_by(&self, delay: Duration) {
        let mut term_state = self.term_state.lock();
        term_state.suspect_at.values_mut().for_each(|at| *at += delay);
        term_state.apply_requirement.postpone_by(delay);
    }

    /// Postpones all suspicions to `at`, because this node itself could not be reached.
    pub fn postpone_suspicions_until(&self, at: Duration) {
        for suspect_at in self.term_state.lock().suspect_at.values_mut() {
            *suspect_at = at.max(*suspect_at);
        }
    }

    /// Requires `incarnation` to renew within `grace`.
    pub fn require_renewal_within(&self, incarnation: NodeIncarnation, grace: Duration) {
        let deadline = self.clock.boot() + grace;
        let mut term_state = self.term_state.lock();
        if let Some(at) = term_state.suspect_at.get_mut(&incarnation) {
            *at = deadline.min(*at);
        }
    }

    /// Asks that `incarnation` be suspected although it renews.
    pub fn request_fence(&self, incarnation: NodeIncarnation, requester: FenceRequester) {
        let now = self.clock.boot();
        // The reporter may have counted an outage of the network as the other node's silence.
        if requester == FenceRequester::Administrator || *self.grace_until.lock() <= now {
            self.term_state.lock().fence_requests.add(incarnation, requester, now);
        }
    }

    /// Decides which of the requests from [`Self::request_fence`] are accepted.
    pub fn decide_fence_requests(&self, voters: impl FnOnce() -> VoterSummary) {
        let accepted = self.term_state.lock().fence_requests.decide(voters);
        for incarnation in accepted {
            sometimes!("renews_and_is_to_be_fenced_all_the_same");
            tracing::warn!(
                node = incarnation.node.0,
                "fencing a running node: it blocks other nodes, or an administrator has requested it"
            );
        }
    }

    /// Removes the incarnations for which `keep` is false, and the fence requests that have expired at `now`.
    pub fn retain(&self, now: Duration, keep: impl Fn(NodeIncarnation) -> bool) {
        self.granted_leases.retain(now, &keep);
        let mut term_state = self.term_state.lock();
        term_state.suspect_at.retain(|incarnation, _| keep(*incarnation));
        term_state.fit_to_lead.retain(|incarnation| keep(*incarnation));
        term_state.lagging.retain(|incarnation| keep(*incarnation));
        term_state.fence_requests.expire(now, keep);
    }

    fn record_renewal(&self, incarnation: NodeIncarnation) {
        let at = self.clock.boot() + SUSPECT_AFTER;
        self.term_state.lock().suspect_at.insert(incarnation, at);
    }

    /// Submits [`ClusterCommand::ClearSuspicion`] in the background, unless one is in flight or a request to fence
    /// `incarnation` was accepted.
    fn clear_suspicion(self: &Arc<Self>, incarnation: NodeIncarnation) {
        {
            let mut term_state = self.term_state.lock();
            if term_state.fence_requests.is_accepted(incarnation)
                || !term_state.clearing_suspicion.insert(incarnation)
            {
                return;
            }
        }
        let grantor = self.clone();
        task::spawn(async move {
            let command = Command::Cluster(ClusterCommand::ClearSuspicion { incarnation });
            let outcome = grantor.submitter.submit(command, SUBMIT_TIMEOUT).await;
            tracing::debug!(?incarnation, ?outcome, "submitted the end of a suspicion");
            if matches!(outcome, Ok(Outcome::Done)) {
                tracing::info!(
                    node = incarnation.node.0,
                    "a node responds again, and need not be fenced"
                );
            }
            grantor.term_state.lock().clearing_suspicion.remove(&incarnation);
        });
    }
}

impl GrantorState {
    /// Whether no node is left that could report the result of fencing `incarnation`: all of its fencers have ended, or
    /// have been silent for [`FENCER_GONE_AFTER`]. Waiting would not help, because `incarnation` may be the only node
    /// that could fence them.
    fn all_fencers_gone(
        &self,
        state: &ClusterState,
        incarnation: NodeIncarnation,
        now: Duration,
    ) -> bool {
        let long_ago = |at: &Duration| *at + FENCER_GONE_AFTER <= now;
        let is_silent =
            |fencer: NodeIncarnation| self.suspect_at.get(&fencer).is_some_and(long_ago);
        let is_gone = |fencer: &NodeId| {
            let record = state.node(*fencer);
            record.is_none_or(|record| {
                record.has_ended() || is_silent(record.node_incarnation(*fencer))
            })
        };
        state.node(incarnation.node).is_some_and(|record| record.fencers.iter().all(is_gone))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::Incarnation;

    use super::*;
    use crate::command::{FenceProof, NodeIdentity, SubmitId};
    use crate::state::CommandEntry;

    /// The incarnation of a node that joined at the index that is its number.
    fn incarnation(node: u64) -> NodeIncarnation {
        NodeIncarnation { node: NodeId(node), number: Incarnation(node) }
    }

    fn apply(state: &mut ClusterState, index: u64, command: Command) {
        let submit = SubmitId { node: NodeId(index), incarnation: Incarnation(0), sequence: index };
        let outcome =
            state.apply(index, &CommandEntry { elapsed_nanos: 0, submit, command }).outcome;
        assert!(!matches!(outcome, Outcome::Refused(_)), "{index}: {outcome:?}");
    }

    #[test]
    fn a_node_restarts_when_all_of_its_fencers_are_gone() {
        let mut state = ClusterState::default();
        for node in 1..=3 {
            let identity = NodeIdentity::default();
            let proof = FenceProof::Rejoined;
            apply(
                &mut state,
                node,
                Command::Cluster(ClusterCommand::JoinNode { node: NodeId(node), identity, proof }),
            );
        }
        for fencer in 1..=2 {
            let fencer = NodeId(fencer);
            let command = Command::Cluster(ClusterCommand::RecordFencing {
                incarnation: incarnation(3),
                fencer,
                in_progress: true,
            });
            apply(&mut state, 3 + fencer.0, command);
        }
        let secs = Duration::from_secs;
        let mut term_state = GrantorState::default();
        assert!(
            !term_state.all_fencers_gone(&state, incarnation(3), secs(100)),
            "they are new to this leader"
        );
        term_state.suspect_at =
            BTreeMap::from([(incarnation(1), secs(10)), (incarnation(2), secs(20))]);
        assert!(!term_state.all_fencers_gone(
            &state,
            incarnation(3),
            secs(20) + FENCER_GONE_AFTER - secs(1)
        ));
        assert!(term_state.all_fencers_gone(&state, incarnation(3), secs(20) + FENCER_GONE_AFTER));

        let proof = FenceProof::Rejoined;
        let volumes = Vec::new();
        apply(
            &mut state,
            6,
            Command::Cluster(ClusterCommand::FenceNode {
                incarnation: incarnation(2),
                proof,
                volumes,
            }),
        );
        assert!(term_state.all_fencers_gone(&state, incarnation(3), secs(10) + FENCER_GONE_AFTER));
        assert!(
            !term_state.all_fencers_gone(&state, incarnation(3), secs(10)),
            "the other may be about to say it"
        );
    }
}
