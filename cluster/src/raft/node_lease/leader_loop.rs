//! The leader's periodic work: it advances replicated time, and watches the other nodes.
//!
//! The leader founds the cluster once, proposes ticks while the state has deadlines, and suspects nodes that do not
//! renew their leases. A suspicion names a fencer: a live node on the same host, the leader itself if possible. If the
//! fencer brings no proof, the next one is named.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_proto::types::NodeId;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::lessor::Lessor;
use super::reports::Voters;
use super::timed::TimedEnds;
use super::{FENCER_PATIENCE, RENEWAL, SUSPECT_AFTER};
use crate::command::{Command, NodeLife};
use crate::log_time::LogTime;
use crate::members::Member;
use crate::outcome::Outcome;
use crate::ports::Clock;
use crate::raft::membership::Roster;
use crate::raft::network::LinkEvent;
use crate::raft::node_lease::incarnations;
use crate::raft::node_lease::incarnations::IncarnationStatus;
use crate::raft::submit::submitter::Submitter;
use crate::shared_ticks;
use crate::sometimes;
use crate::state::{NodeStatus, State};

/// Interval of the leader's rounds.
const ROUND: Duration = Duration::from_millis(50);
/// How long Raft may take to say whether a quorum follows the leader.
const ANSWER: Duration = Duration::from_millis(200);
/// Interval of ticks while a deadline is near.
const TICK: Duration = Duration::from_millis(100);
/// Interval of ticks while the next deadline is too far away for a single entry to reach it.
const FAR_TICK: Duration = Duration::from_millis(250);
const FAR_MILLIS: u64 = LogTime::STEP_MAX_NANOS / 1_000_000;
// Must hold even if Raft replies late: time beyond the largest step between two entries is lost.
const _: () =
    assert!(FAR_TICK.as_millis() + ROUND.as_millis() + ANSWER.as_millis() <= FAR_MILLIS as u128);
/// If a round is this late, this node itself stood still.
const STOOD_STILL: Duration = Duration::from_millis(200);
const SUBMIT_LIMIT: Duration = Duration::from_secs(5);

/// The leader's periodic work. Every node has one instance, which is idle while the node does not lead.
pub struct LeaderLoop {
    pub submitter: Arc<Submitter>,
    pub grants: Arc<Lessor>,
    pub clock: Arc<dyn Clock>,
    /// The command that founds the cluster.
    pub founding: Command,
    /// The newest version of the state machine that this node supports.
    pub known_version: u32,
    pub roster: Arc<Roster>,
    pub under_way: Arc<UnderWay>,
}

/// Commands of the leader's own that have no outcome yet.
#[derive(Default)]
pub struct UnderWay {
    founding: AtomicBool,
    ticking: AtomicBool,
    beginning: AtomicBool,
    /// Suspicions: how many fencers were named, and when the last one.
    suspicions: Mutex<BTreeMap<NodeLife, (usize, Duration)>>,
    timed: Arc<TimedEnds>,
}

impl LeaderLoop {
    /// Runs until the node closes.
    pub async fn run(self) {
        let mut before = self.clock.boot();
        let mut ticked = Duration::ZERO;
        let mut alone_since = None;
        loop {
            shared_ticks::sleep(ROUND).await;
            let now = self.clock.boot();
            let late = now.saturating_sub(before + ROUND);
            before = now;
            let Ok(leader) = self.submitter.raft.as_leader() else {
                self.grants.end();
                self.grants.note_not_leading(now);
                self.under_way.suspicions.lock().clear();
                alone_since = None;
                let (leader, term) = {
                    let metrics = self.submitter.raft.metrics();
                    let metrics = metrics.borrow_watched();
                    (metrics.current_leader, metrics.current_term)
                };
                if let Some(leader) = leader.filter(|leader| *leader != self.submitter.node.0) {
                    self.grants.see_leader(term, NodeId(leader));
                }
                continue;
            };
            let state = self.submitter.replica.state();
            self.submitter.proposer.note_leading(leader.term());
            self.grants.begin(leader.term(), incarnations::all(&state).map(|(life, _)| life));
            if late > STOOD_STILL {
                self.grants.excuse(late);
            }
            self.grants.note_applied(now, self.submitter.replica.applied());
            self.found(&state);
            // After all nodes were stopped, this node's own join extends the deadlines. Until then, no time passes.
            let joined = self.submitter.replica.life().is_some();
            let pause = state.next_deadline().map(|next| pause_before(next, state.time()));
            let is_due = pause.is_some_and(|pause| now.saturating_sub(ticked) >= pause);
            if joined && is_due && self.tick() {
                ticked = now;
            }
            if !self.is_followed().await {
                alone_since.get_or_insert(now);
                self.grants.note_not_leading(now);
                continue;
            }
            if let Some(since) = alone_since.take() {
                self.is_heard_again(since);
            }
            self.watch(&state, now);
            self.begin_version(&state);
        }
    }

    /// Whether a quorum has followed this leader lately. Does not wait until committed entries are applied here:
    /// otherwise a busy leader would suspect no node.
    async fn is_followed(&self) -> bool {
        let followed = self.submitter.raft.get_read_linearizer(ReadPolicy::LeaseRead);
        matches!(timeout(ANSWER, followed).await, Ok(Ok(_)))
    }

    /// Called when a quorum follows this leader again. A leader that could not be reached must not suspect the others
    /// for that. After a short moment, no more than one renewal can have been lost.
    fn is_heard_again(&self, alone_since: Duration) {
        let now = self.clock.boot();
        let alone = now.saturating_sub(alone_since);
        if alone <= RENEWAL {
            return self.grants.excuse(alone);
        }
        sometimes!("leader_is_followed_again");
        tracing::info!(?alone, "a quorum follows this leader again");
        self.grants.excuse_until(now + SUSPECT_AFTER);
    }

    /// The first leader founds the cluster.
    fn found(&self, state: &State) {
        if incarnations::is_founded(state) || self.under_way.founding.swap(true, Ordering::AcqRel) {
            return;
        }
        let submitter = self.submitter.clone();
        let under_way = self.under_way.clone();
        let founding = self.founding.clone();
        tokio::spawn(async move {
            let outcome = submitter.submit(founding, SUBMIT_LIMIT).await;
            tracing::info!(?outcome, "founded the cluster");
            under_way.founding.store(false, Ordering::Release);
        });
    }

    /// Begins the newest version of the state machine that all members support. All must be connected, because a member
    /// that is away may come back with its old program.
    fn begin_version(&self, state: &State) {
        if state.version() >= self.known_version {
            return;
        }
        let known_by = |member: &Member| match member.node == self.submitter.node {
            true => Some(self.known_version),
            false => self.submitter.links.get(member.node.0)?.machine_version(),
        };
        let members = self.roster.members();
        let all = members.iter().map(known_by).collect::<Option<Vec<u32>>>();
        let known = all.and_then(|versions| versions.into_iter().min());
        let of_lives = state.nodes().map(|(_, record)| record.identity.known_version()).min();
        let Some(version) = known.min(of_lives).filter(|known| *known > state.version()) else {
            return;
        };
        if self.under_way.beginning.swap(true, Ordering::AcqRel) {
            return;
        }
        let submitter = self.submitter.clone();
        let under_way = self.under_way.clone();
        tokio::spawn(async move {
            let outcome = submitter.submit(Command::BeginVersion { version }, SUBMIT_LIMIT).await;
            sometimes!("another_version_begins", matches!(outcome, Ok(Outcome::Done)));
            tracing::info!(
                version,
                ?outcome,
                "submitted the switch to a version of the state machine that all members support"
            );
            under_way.beginning.store(false, Ordering::Release);
        });
    }

    /// Proposes a tick. False while an earlier one is under way.
    fn tick(&self) -> bool {
        if self.under_way.ticking.swap(true, Ordering::AcqRel) {
            return false;
        }
        let submitter = self.submitter.clone();
        let under_way = self.under_way.clone();
        tokio::spawn(async move {
            if let Err(error) = submitter.submit(Command::Tick, SUBMIT_LIMIT).await {
                tracing::debug!(%error, "cannot submit the leader's time to the log");
            }
            under_way.ticking.store(false, Ordering::Release);
        });
        true
    }

    /// The voters, and those of them that a majority can rely on.
    fn voters(&self, state: &State) -> Voters {
        let is_connected = |node: NodeId| {
            let link = self.submitter.links.get(node.0);
            node == self.submitter.node || link.is_some_and(|link| link.machine_version().is_some())
        };
        let works = |member: &&Member| match state.node(member.node) {
            // A node that waits for its storage votes without a life.
            Some(record) if record.has_ended() => {
                !record.volume_troubles.is_empty() && is_connected(member.node)
            }
            Some(record) => record.status == NodeStatus::Live && is_connected(member.node),
            None => member.arbiter && is_connected(member.node),
        };
        let mut members = self.roster.members();
        members.retain(|member| member.votes);
        let working = members.iter().filter(works).map(|member| member.node).collect();
        Voters { total: members.len(), working }
    }

    fn watch(&self, state: &State, now: Duration) {
        self.grants.decide_requests(|| self.voters(state));
        for (life, standing) in incarnations::all(state) {
            match standing {
                // This node renews its lease at itself, so only a report counts against it. An earlier life of this
                // node is watched like any other.
                IncarnationStatus::Live if Some(life) == self.submitter.replica.life() => {
                    if self.grants.is_stuck(life) {
                        self.suspect(state, life, now);
                    }
                }
                IncarnationStatus::Live if self.grants.is_overdue(life, now) => {
                    self.suspect(state, life, now);
                }
                IncarnationStatus::Suspected { .. } => {
                    self.suspect(state, life, now);
                    self.under_way.timed.propose(&self.submitter, state, life);
                }
                IncarnationStatus::Live => {
                    self.under_way.suspicions.lock().remove(&life);
                }
                IncarnationStatus::Ended => {}
            }
        }
        let known = |life| {
            matches!(
                incarnations::status(state, life),
                Some(IncarnationStatus::Live | IncarnationStatus::Suspected { .. })
            )
        };
        self.grants.forget_others(now, known);
        self.under_way.suspicions.lock().retain(|life, _| known(*life));
    }

    /// Suspects a life and names a fencer: each time another one, if the last has brought no proof.
    fn suspect(&self, state: &State, life: NodeLife, now: Duration) {
        let attempt = {
            let mut suspicions = self.under_way.suspicions.lock();
            let (attempts, at) = suspicions.entry(life).or_insert((0, Duration::ZERO));
            if *attempts > 0 && now.saturating_sub(*at) < FENCER_PATIENCE {
                return;
            }
            *attempts += 1;
            *at = now;
            *attempts - 1
        };
        let fencers = fencers(state, life, self.submitter.node, self.submitter.replica.life());
        if fencers.is_empty() {
            return;
        }
        sometimes!("second_fencer_is_named", attempt > 0);
        let fencer = fencers[attempt % fencers.len()];
        let submitter = self.submitter.clone();
        tokio::spawn(async move {
            let command = Command::SuspectNode { life, fencer };
            let outcome = submitter.submit(command, FENCER_PATIENCE).await;
            tracing::warn!(?life, %fencer, ?outcome, "suspecting a node: it has to be fenced");
        });
    }
}

/// How long after a tick the next one is due. Rare ticks never reach the deadline, so it is met as precisely as with
/// frequent ticks alone.
fn pause_before(deadline: LogTime, now: LogTime) -> Duration {
    match deadline.millis_since(now) > FAR_MILLIS {
        true => FAR_TICK,
        false => TICK,
    }
}

/// The nodes that may bring the proof, best first: those on the same host, then the other live ones. Among equals, this
/// node is first.
fn fencers(state: &State, victim: NodeLife, me: NodeId, own_life: Option<NodeLife>) -> Vec<NodeId> {
    let host =
        |node: NodeId| incarnations::identity_of_node(state, node).map(|id| id.boot_id.clone());
    let victims_host = host(victim.node);
    let mut fencers: Vec<NodeId> = incarnations::all(state)
        .filter(|(life, standing)| {
            *standing == IncarnationStatus::Live && life.node != victim.node && life.node != me
        })
        .map(|(life, _)| life.node)
        .collect();
    // An arbiter has no life, nor has a node that has not joined yet. They fence no other node.
    if victim.node != me && own_life.is_some() {
        fencers.insert(0, me);
    }
    // A stable sort: this node stays first among its equals.
    fencers.sort_by_key(|node| host(*node) != victims_host);
    fencers
}

/// Shortens the time until a node is suspected if its stream broke: it must renew soon.
pub async fn doubt_the_lost(
    grants: Arc<Lessor>,
    submitter: Arc<Submitter>,
    mut events: tokio::sync::mpsc::UnboundedReceiver<LinkEvent>,
) {
    while let Some(LinkEvent::Lost { peer }) = events.recv().await {
        let state = submitter.replica.state();
        for (life, _) in incarnations::all(&state).filter(|(life, _)| life.node == NodeId(peer)) {
            grants.doubt(life, RENEWAL * 2);
        }
    }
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
                now = now.plus_millis(pause_before(deadline, now).as_millis() as u64);
                ticks += 1;
            }
            assert!(now.millis_since(deadline) < TICK.as_millis() as u64, "{wait}: {now:?}");
            assert!(ticks <= wait / 250 + 5, "{wait}: {ticks} ticks");
        }
    }
}
