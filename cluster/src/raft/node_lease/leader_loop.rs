//! The leader's periodic work: it advances replicated time, and watches the other nodes.
//!
//! The leader bootstraps the cluster once, proposes ticks while the state has deadlines, and suspects nodes that do not
//! renew their leases. A suspicion names a fencer: preferably a live node on the same host, and among equals the leader
//! itself. If the fencer submits no proof in time, the next one is named.
//!
//! A *tick* is a log entry that only advances replicated time, so that deadlines expire while no other entries arrive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_proto::types::NodeId;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::fence_requests::VoterSummary;
use super::grantor::LeaseGrantor;
use super::timed_fencing::TimedFencing;
use super::timing::{FENCER_TIMEOUT, RENEWAL_INTERVAL, SUSPECT_AFTER};
use crate::command::{ClusterCommand, Command, NodeIncarnation};
use crate::log_time::LogTime;
use crate::members::MemberInfo;
use crate::outcome::Outcome;
use crate::ports::Clock;
use crate::raft::incarnations;
use crate::raft::incarnations::IncarnationStatus;
use crate::raft::peers::roster::MemberRoster;
use crate::raft::submit::submitter::CommandSubmitter;
use crate::shared_ticks;
use crate::sometimes;
use crate::state::{ClusterState, NodeStatus};
use crate::task;

/// Interval between iterations of the loop.
const LOOP_INTERVAL: Duration = Duration::from_millis(50);
/// How long Raft may take to say whether a quorum follows the leader.
const QUORUM_CHECK_TIMEOUT: Duration = Duration::from_millis(200);
/// Interval of ticks while a deadline is near.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of ticks while the next deadline is too far away for a single entry to reach it.
const FAR_TICK_INTERVAL: Duration = Duration::from_millis(250);
/// The most that one entry advances replicated time. A deadline that is further away counts as far.
const FAR_DEADLINE_MILLIS: u64 = LogTime::STEP_MAX_NANOS / 1_000_000;
// Must hold even if Raft replies late: time beyond the largest step between two entries is lost.
const _: () = assert!(
    FAR_TICK_INTERVAL.as_millis() + LOOP_INTERVAL.as_millis() + QUORUM_CHECK_TIMEOUT.as_millis()
        <= FAR_DEADLINE_MILLIS as u128
);
/// If an iteration is this late, this node itself was stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(200);
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The leader's periodic work. Every node has one instance, which is idle while the node does not lead.
pub struct LeaderLoop {
    pub submitter: Arc<CommandSubmitter>,
    pub grantor: Arc<LeaseGrantor>,
    pub clock: Arc<dyn Clock>,
    /// The command that bootstraps the cluster.
    pub bootstrap_command: Command,
    /// The newest version of the state machine that this node supports.
    pub supported_version: u32,
    pub roster: Arc<MemberRoster>,
    pub in_flight: Arc<InFlightCommands>,
}

/// The commands of the leader loop that have no outcome yet. Each kind is submitted once at a time.
#[derive(Default)]
pub struct InFlightCommands {
    bootstrap: AtomicBool,
    tick: AtomicBool,
    version_upgrade: AtomicBool,
    /// The fencers that were named for each suspected incarnation.
    suspicions: Mutex<BTreeMap<NodeIncarnation, FencerRotation>>,
    timed_fencing: Arc<TimedFencing>,
}

/// The fencers that this leader has named for one suspected incarnation.
#[derive(Default)]
struct FencerRotation {
    /// How many fencers were named.
    attempts: usize,
    /// When the last one was named, on the boot clock.
    named_at: Duration,
}

impl LeaderLoop {
    /// Runs until the node closes.
    pub async fn run(self) {
        let mut previous_iteration_at = self.clock.boot();
        let mut last_tick_at = Duration::ZERO;
        let mut without_quorum_since = None;
        loop {
            shared_ticks::sleep(LOOP_INTERVAL).await;
            let now = self.clock.boot();
            let lateness = now.saturating_sub(previous_iteration_at + LOOP_INTERVAL);
            previous_iteration_at = now;
            let Ok(leader) = self.submitter.raft.as_leader() else {
                self.grantor.end_term();
                self.grantor.record_no_quorum(now);
                self.in_flight.suspicions.lock().clear();
                without_quorum_since = None;
                let (leader, term) = {
                    let metrics = self.submitter.raft.metrics();
                    let metrics = metrics.borrow_watched();
                    (metrics.current_leader, metrics.current_term)
                };
                if let Some(leader) = leader.filter(|leader| *leader != self.submitter.node.0) {
                    self.grantor.record_other_leader(term, NodeId(leader));
                }
                continue;
            };
            let state = self.submitter.replica.state();
            self.submitter.proposer.start_term(leader.term());
            self.grantor.start_term(
                leader.term(),
                incarnations::all(&state).map(|(incarnation, _)| incarnation),
            );
            if lateness > STALL_THRESHOLD {
                self.grantor.postpone_suspicions_by(lateness);
            }
            self.grantor.record_applied(now, self.submitter.replica.applied_index());
            self.bootstrap_if_needed(&state);
            // After all nodes were stopped, this node's own join extends the deadlines. Until then, no time passes.
            let joined = self.submitter.replica.incarnation().is_some();
            let pause = state.next_deadline().map(|next| tick_interval(next, state.time()));
            let is_due = pause.is_some_and(|pause| now.saturating_sub(last_tick_at) >= pause);
            if joined && state.has_lost_sessions() {
                self.submit_periodic(Command::EndLostSessions { session: None });
            } else if joined && is_due && self.submit_periodic(Command::Tick) {
                last_tick_at = now;
            }
            if !self.has_quorum().await {
                without_quorum_since.get_or_insert(now);
                self.grantor.record_no_quorum(now);
                continue;
            }
            if let Some(since) = without_quorum_since.take() {
                self.on_quorum_regained(since);
            }
            self.check_incarnations(&state, now);
            self.upgrade_version_if_possible(&state);
        }
    }

    /// Whether a quorum has followed this leader lately. Does not wait until committed entries are applied here:
    /// otherwise a busy leader would suspect no node.
    async fn has_quorum(&self) -> bool {
        let followed = self.submitter.raft.get_read_linearizer(ReadPolicy::LeaseRead);
        matches!(timeout(QUORUM_CHECK_TIMEOUT, followed).await, Ok(Ok(_)))
    }

    /// Called when a quorum follows this leader again. A leader that could not be reached must not suspect the others
    /// for that. After a short moment, no more than one renewal can have been lost.
    fn on_quorum_regained(&self, without_quorum_since: Duration) {
        let now = self.clock.boot();
        let without_quorum = now.saturating_sub(without_quorum_since);
        if without_quorum <= RENEWAL_INTERVAL {
            return self.grantor.postpone_suspicions_by(without_quorum);
        }
        sometimes!("leader_is_followed_again");
        tracing::info!(?without_quorum, "the cluster has a quorum again");
        self.grantor.postpone_suspicions_until(now + SUSPECT_AFTER);
    }

    /// Submits the bootstrap command, unless the state has applied one.
    fn bootstrap_if_needed(&self, state: &ClusterState) {
        if incarnations::is_bootstrapped(state)
            || self.in_flight.bootstrap.swap(true, Ordering::AcqRel)
        {
            return;
        }
        let submitter = self.submitter.clone();
        let in_flight = self.in_flight.clone();
        let command = self.bootstrap_command.clone();
        task::spawn(async move {
            let submitted = submitter.submit(command, SUBMIT_TIMEOUT).await;
            match submitted {
                Ok(Outcome::Done) => tracing::info!("created the cluster"),
                outcome => tracing::debug!(?outcome, "the cluster is not bootstrapped yet"),
            }
            in_flight.bootstrap.store(false, Ordering::Release);
        });
    }

    /// Activates the newest version of the state machine that all members support. All must be connected, because a
    /// disconnected member may come back with an older program.
    fn upgrade_version_if_possible(&self, state: &ClusterState) {
        if state.version() >= self.supported_version {
            return;
        }
        let version_of = |member: &MemberInfo| match member.node == self.submitter.node {
            true => Some(self.supported_version),
            false => self.submitter.links.get(member.node.0)?.machine_version(),
        };
        let members = self.roster.members();
        let all = members.iter().map(version_of).collect::<Option<Vec<u32>>>();
        let of_members = all.and_then(|versions| versions.into_iter().min());
        let of_incarnations =
            state.nodes().map(|(_, record)| record.identity.supported_version()).min();
        let common = of_members.min(of_incarnations).map(crate::version::newest_up_to);
        let Some(version) = common.filter(|version| *version > state.version()) else {
            return;
        };
        if self.in_flight.version_upgrade.swap(true, Ordering::AcqRel) {
            return;
        }
        let submitter = self.submitter.clone();
        let in_flight = self.in_flight.clone();
        task::spawn(async move {
            let outcome = submitter
                .submit(
                    Command::Cluster(ClusterCommand::ActivateVersion { version }),
                    SUBMIT_TIMEOUT,
                )
                .await;
            sometimes!("another_version_begins", matches!(outcome, Ok(Outcome::Done)));
            match outcome {
                Ok(Outcome::Done) => {
                    tracing::info!(version, "enabled the features that all nodes now support")
                }
                outcome => tracing::debug!(version, ?outcome, "the version is not active yet"),
            }
            in_flight.version_upgrade.store(false, Ordering::Release);
        });
    }

    /// Proposes a tick, or the next step of the end of a node. False while an earlier one is under way.
    fn submit_periodic(&self, command: Command) -> bool {
        if self.in_flight.tick.swap(true, Ordering::AcqRel) {
            return false;
        }
        let submitter = self.submitter.clone();
        let in_flight = self.in_flight.clone();
        task::spawn(async move {
            if let Err(error) = submitter.submit(command, SUBMIT_TIMEOUT).await {
                tracing::debug!(%error, "cannot submit the leader's periodic entry to the log");
            }
            in_flight.tick.store(false, Ordering::Release);
        });
        true
    }

    /// The voters, and those of them that a majority can rely on.
    fn voters(&self, state: &ClusterState) -> VoterSummary {
        // A link has the peer's version only while its stream is up.
        let is_connected = |node: NodeId| {
            let link = self.submitter.links.get(node.0);
            node == self.submitter.node || link.is_some_and(|link| link.machine_version().is_some())
        };
        let is_working = |member: &&MemberInfo| match state.node(member.node) {
            // A node that waits for its storage votes without an incarnation.
            Some(record) if record.has_ended() => {
                !record.volume_troubles.is_empty() && is_connected(member.node)
            }
            Some(record) => record.status == NodeStatus::Live && is_connected(member.node),
            None => member.is_arbiter && is_connected(member.node),
        };
        let mut members = self.roster.members();
        members.retain(|member| member.is_voter);
        let working = members.iter().filter(is_working).map(|member| member.node).collect();
        VoterSummary { total: members.len(), working }
    }

    /// Suspects the incarnations that are overdue or whose fence was requested. For those that are suspected already,
    /// names the next fencer when it is due, and proposes timed fencing.
    fn check_incarnations(&self, state: &ClusterState, now: Duration) {
        self.grantor.decide_fence_requests(|| self.voters(state));
        for (incarnation, status) in incarnations::all(state) {
            match status {
                // This node renews its lease at itself, so only a report counts against it. A previous incarnation of
                // this node is watched like any other.
                IncarnationStatus::Live
                    if Some(incarnation) == self.submitter.replica.incarnation() =>
                {
                    if self.grantor.has_accepted_fence_request(incarnation) {
                        self.suspect(state, incarnation, now);
                    }
                }
                IncarnationStatus::Live if self.grantor.is_overdue(incarnation, now) => {
                    self.suspect(state, incarnation, now);
                }
                IncarnationStatus::Suspected { .. } => {
                    self.suspect(state, incarnation, now);
                    self.in_flight.timed_fencing.propose(&self.submitter, state, incarnation);
                }
                IncarnationStatus::Live => {
                    self.in_flight.suspicions.lock().remove(&incarnation);
                }
                IncarnationStatus::Ended => {}
            }
        }
        let is_live_or_suspected =
            |incarnation| incarnations::is_live_or_suspected(state, incarnation);
        self.grantor.retain(now, is_live_or_suspected);
        self.in_flight
            .suspicions
            .lock()
            .retain(|incarnation, _| is_live_or_suspected(*incarnation));
    }

    /// Suspects an incarnation and names a fencer. Names the next one if the last has had [`FENCER_TIMEOUT`] to submit
    /// a proof.
    fn suspect(&self, state: &ClusterState, incarnation: NodeIncarnation, now: Duration) {
        let attempt = {
            let mut suspicions = self.in_flight.suspicions.lock();
            let FencerRotation { attempts, named_at } = suspicions.entry(incarnation).or_default();
            if *attempts > 0 && now.saturating_sub(*named_at) < FENCER_TIMEOUT {
                return;
            }
            *attempts += 1;
            *named_at = now;
            *attempts - 1
        };
        let fencers =
            fencers(state, incarnation, self.submitter.node, self.submitter.replica.incarnation());
        if fencers.is_empty() {
            return;
        }
        sometimes!("second_fencer_is_named", attempt > 0);
        let fencer = fencers[attempt % fencers.len()];
        let submitter = self.submitter.clone();
        task::spawn(async move {
            let command = Command::Cluster(ClusterCommand::SuspectNode { incarnation, fencer });
            let outcome = submitter.submit(command, FENCER_TIMEOUT).await;
            tracing::debug!(?incarnation, %fencer, ?outcome, "submitted a suspicion");
            tracing::warn!(
                node = incarnation.node.0,
                fenced_by = fencer.0,
                "a node is considered lost: requesting its fencing"
            );
        });
    }
}

/// How long after a tick the next one is due. Rare ticks never reach the deadline, so it is met as precisely as with
/// frequent ticks alone.
fn tick_interval(deadline: LogTime, now: LogTime) -> Duration {
    match deadline.millis_since(now) > FAR_DEADLINE_MILLIS {
        true => FAR_TICK_INTERVAL,
        false => TICK_INTERVAL,
    }
}

/// The candidate fencers of `target`, best first: live nodes on the same host, then the other live nodes. Among equals,
/// this node is first.
fn fencers(
    state: &ClusterState,
    target: NodeIncarnation,
    own_id: NodeId,
    own_incarnation: Option<NodeIncarnation>,
) -> Vec<NodeId> {
    let host =
        |node: NodeId| incarnations::identity_of_node(state, node).map(|id| id.boot_id.clone());
    let target_host = host(target.node);
    let mut fencers: Vec<NodeId> = incarnations::all(state)
        .filter(|(incarnation, status)| {
            *status == IncarnationStatus::Live
                && incarnation.node != target.node
                && incarnation.node != own_id
        })
        .map(|(incarnation, _)| incarnation.node)
        .collect();
    // An arbiter has no incarnation, nor has a node that has not joined yet. Neither fences other nodes.
    if target.node != own_id && own_incarnation.is_some() {
        fencers.insert(0, own_id);
    }
    // A stable sort: this node stays first among its equals.
    fencers.sort_by_key(|node| host(*node) != target_host);
    fencers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_are_met_with_few_ticks() {
        for wait in (0..10_000).step_by(7) {
            let deadline = LogTime::ZERO.plus_millis(wait);
            let mut now = LogTime::ZERO;
            let mut ticks = 0;
            while now < deadline {
                now = now.plus_millis(tick_interval(deadline, now).as_millis() as u64);
                ticks += 1;
            }
            assert!(
                now.millis_since(deadline) < TICK_INTERVAL.as_millis() as u64,
                "{wait}: {now:?}"
            );
            assert!(ticks <= wait / 250 + 5, "{wait}: {ticks} ticks");
        }
    }
}
