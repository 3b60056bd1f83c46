//! The leader's side: grants leases, and records when each incarnation last renewed.
//!
//! A lease is granted only while the leader's own quorum lease holds, and after its replica has applied what was
//! committed before its election. The records are the leader's alone. A new leader begins as if every incarnation had
//! just renewed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::NodeId;
use openraft::ReadPolicy;
use parking_lot::Mutex;

use super::expiry::NodeLeaseExpiry;
use super::progress::Progress;
use super::reports::{FenceRequester, FenceRequests, Voters};
use super::{LENGTH, RENEWAL, SUSPECT_AFTER};
use crate::command::{Command, NodeLife};
use crate::planted::{self, PlantedBug};
use crate::ports::Clock;
use crate::raft::network::pb;
use crate::raft::node_lease::incarnations;
use crate::raft::node_lease::incarnations::IncarnationStatus;
use crate::raft::submit::submitter::Submitter;
use crate::sometimes;
use crate::state::State;

/// How long a command of the leader's own may take.
const SUBMIT_LIMIT: Duration = Duration::from_secs(5);

/// The most time that other nodes get to reconnect after this node was without a quorum.
const RECONNECT_GRACE_MAX: Duration = Duration::from_secs(5);

/// How long after its missed renewals a fencer counts as gone.
const FENCER_GONE: Duration = Duration::from_secs(15);

/// The reply to a renewal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    NotLeading,
    Granted,
    Suspected,
    /// The incarnation was fenced, or only its node's next one can get a lease again.
    Ended,
    /// The node lags too far behind the log.
    Behind,
}

impl Verdict {
    /// Encodes a verdict.
    pub fn to_wire(self) -> pb::renewed::Verdict {
        match self {
            Verdict::NotLeading => pb::renewed::Verdict::NotLeading,
            Verdict::Granted => pb::renewed::Verdict::Granted,
            Verdict::Suspected => pb::renewed::Verdict::Suspected,
            Verdict::Ended => pb::renewed::Verdict::Ended,
            Verdict::Behind => pb::renewed::Verdict::Behind,
        }
    }

    /// Decodes a verdict. An unknown one grants nothing.
    pub fn from_wire(verdict: pb::renewed::Verdict) -> Verdict {
        match verdict {
            pb::renewed::Verdict::NotLeading => Verdict::NotLeading,
            pb::renewed::Verdict::Granted => Verdict::Granted,
            pb::renewed::Verdict::Suspected => Verdict::Suspected,
            pb::renewed::Verdict::Ended => Verdict::Ended,
            pb::renewed::Verdict::Behind => Verdict::Behind,
        }
    }
}

/// What a node reports about itself when it renews.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Condition {
    /// The node's log is fit to lead.
    pub fit: bool,
    /// How far the node has applied the log. An older version does not report that.
    pub applied: Option<u64>,
}

/// The leases that this node grants while it leads.
pub struct Lessor {
    submitter: Arc<Submitter>,
    clock: Arc<dyn Clock>,
    granted: Arc<NodeLeaseExpiry>,
    book: Mutex<Book>,
    /// Until when no node is suspected for missed renewals, and no report counts. It outlasts terms.
    grace_until: Mutex<Duration>,
}

#[derive(Default)]
struct Book {
    /// The term in which `suspect_at` was filled.
    term: Option<u64>,
    /// When each incarnation is to be suspected, unless it renews before.
    suspect_at: BTreeMap<NodeLife, Duration>,
    /// Incarnations that are to be fenced although they renew.
    requests: FenceRequests,
    /// Incarnations whose log is fit to lead, as their last renewal said.
    fit: BTreeSet<NodeLife>,
    /// Suspicions being cleared.
    clearing: BTreeSet<NodeLife>,
    /// How far every node must have applied the log.
    progress: Progress,
    /// Incarnations that had not applied that much at their last renewal.
    behind: BTreeSet<NodeLife>,
}

impl Lessor {
    /// No lease is granted yet.
    pub fn new(
        submitter: Arc<Submitter>,
        clock: Arc<dyn Clock>,
        granted: Arc<NodeLeaseExpiry>,
    ) -> Arc<Lessor> {
        Arc::new(Lessor {
            submitter,
            clock,
            granted,
            book: Mutex::default(),
            grace_until: Mutex::default(),
        })
    }

    /// Answers a renewal.
    pub async fn renew(self: &Arc<Self>, life: NodeLife, condition: Condition) -> Verdict {
        {
            let mut book = self.book.lock();
            match condition.fit {
                true => book.fit.insert(life),
                false => book.fit.remove(&life),
            };
        }
        let raft = &self.submitter.raft;
        let Ok(term) = raft.as_leader().map(|leader| leader.term()) else {
            return Verdict::NotLeading;
        };
        // The quorum lease is measured on a clock that stops if the host is paused. For other nodes, their own clocks
        // limit the error. For its own renewal, this node therefore asks the others.
        let policy = match life.node == self.submitter.node {
            true => ReadPolicy::ReadIndex,
            false => ReadPolicy::LeaseRead,
        };
        if raft.ensure_linearizable(policy).await.is_err() {
            return Verdict::NotLeading;
        }
        let state = self.submitter.replica.state();
        // Other nodes may own some of its volumes by now, so the node must begin a new life.
        if state.is_doomed(life) {
            return Verdict::Ended;
        }
        let standing = incarnations::status(&state, life);
        let goes_on =
            matches!(standing, Some(IncarnationStatus::Live | IncarnationStatus::Suspected { .. }));
        if goes_on && self.is_behind(life, condition.applied) {
            return Verdict::Behind;
        }
        match standing {
            Some(IncarnationStatus::Live) => {
                self.hear(life);
                match self.granted.grant(term, life, self.clock.boot()) {
                    true => Verdict::Granted,
                    false => Verdict::Suspected,
                }
            }
            // Its fencer has begun. Once cut off, the life could only return errors to its clients.
            Some(IncarnationStatus::Suspected { .. })
                if state.is_being_fenced(life) && !planted::is(PlantedBug::HeardWhileCutOff) =>
            {
                sometimes!("renews_while_it_is_cut_off");
                let abandoned = self.book.lock().is_abandoned(&state, life, self.clock.boot());
                match abandoned {
                    true => {
                        tracing::warn!(
                            ?life,
                            "the nodes that were fencing a node are gone: the fenced node has to \
                             restart"
                        );
                        Verdict::Ended
                    }
                    false => Verdict::Suspected,
                }
            }
            Some(IncarnationStatus::Suspected { .. }) => {
                self.hear(life);
                self.clear_suspicion(life);
                Verdict::Suspected
            }
            Some(IncarnationStatus::Ended) => Verdict::Ended,
            // Its join is not applied here yet.
            None => Verdict::NotLeading,
        }
    }

    /// Whether a renewal counts as missed because the node has not applied what it must have.
    fn is_behind(&self, life: NodeLife, applied: Option<u64>) -> bool {
        let mut book = self.book.lock();
        let behind = applied.is_some_and(|applied| book.progress.is_behind(applied));
        match behind {
            true if book.behind.insert(life) => {
                sometimes!("renews_but_does_not_follow_the_log");
                tracing::warn!(
                    ?life,
                    applied,
                    "a node renews its lease but does not apply the log"
                );
            }
            false if book.behind.remove(&life) => {
                tracing::info!(?life, "a node applies the log again");
            }
            _ => {}
        }
        behind
    }

    /// Records that this leader has applied the log up to `applied`.
    pub fn note_applied(&self, now: Duration, applied: u64) {
        self.book.lock().progress.note(now, applied);
    }

    /// Records that another node leads in `term`.
    pub fn see_leader(&self, term: u64, node: NodeId) {
        self.granted.see_leader(term, node, self.clock.boot());
    }

    /// Begins to watch the other nodes in a term in which this node leads. Each has as much time as after a renewal.
    /// The previous leader has less, because its silence began before the election.
    pub fn begin(&self, term: u64, lives: impl Iterator<Item = NodeLife>) {
        let mut book = self.book.lock();
        if book.term != Some(term) {
            book.term = Some(term);
            let now = self.clock.boot();
            self.granted.begin(term, now);
            let patience = |life| match self.granted.led_before(term, life) {
                true => RENEWAL * 2,
                false => SUSPECT_AFTER,
            };
            book.suspect_at = lives.map(|life| (life, now + patience(life))).collect();
        }
    }

    /// Forgets everything, because this node does not lead any more.
    pub fn end(&self) {
        *self.book.lock() = Book::default();
    }

    /// Whether `life` has missed its renewals at `now`. One that was never seen before gets a
    /// whole lease.
    pub fn is_overdue(&self, life: NodeLife, now: Duration) -> bool {
        let mut book = self.book.lock();
        let suspect_at = *book.suspect_at.entry(life).or_insert(now + LENGTH);
        book.requests.is_accepted(life) || suspect_at.max(*self.grace_until.lock()) <= now
    }

    /// Records that this node leads no quorum at `now`. If its own lease has ended, too, the whole network may be down.
    /// Nodes then come back one by one, as their connections are retried: the longer the outage, the later.
    pub fn note_not_leading(&self, now: Duration) {
        let deadline = self.submitter.lease.deadline();
        if !deadline.is_zero() && deadline < now {
            *self.grace_until.lock() = now + (now - deadline).min(RECONNECT_GRACE_MAX);
        }
    }

    /// Whether `life` said that its log is fit to lead.
    pub fn is_fit(&self, life: NodeLife) -> bool {
        self.book.lock().fit.contains(&life)
    }

    /// Whether `life` is to be fenced although it renews.
    pub fn is_stuck(&self, life: NodeLife) -> bool {
        self.book.lock().requests.is_accepted(life)
    }

    /// Postpones all suspicions by `by`, because this node itself was not running.
    pub fn excuse(&self, by: Duration) {
        let mut book = self.book.lock();
        book.suspect_at.values_mut().for_each(|at| *at += by);
        book.progress.excuse(by);
    }

    /// Postpones all suspicions to `at`, because this node itself could not be reached.
    pub fn excuse_until(&self, at: Duration) {
        for suspect_at in self.book.lock().suspect_at.values_mut() {
            *suspect_at = at.max(*suspect_at);
        }
    }

    /// Requires `life` to renew within `grace`.
    pub fn doubt(&self, life: NodeLife, grace: Duration) {
        let soon = self.clock.boot() + grace;
        let mut book = self.book.lock();
        if let Some(at) = book.suspect_at.get_mut(&life) {
            *at = soon.min(*at);
        }
    }

    /// Asks that `life` be suspected although it renews.
    pub fn request_fence(&self, life: NodeLife, by: FenceRequester) {
        let now = self.clock.boot();
        // The reporter may have counted an outage of the network as the other node's silence.
        if by == FenceRequester::Administrator || *self.grace_until.lock() <= now {
            self.book.lock().requests.add(life, by, now);
        }
    }

    /// Decides which of these requests are followed.
    pub fn decide_requests(&self, voters: impl FnOnce() -> Voters) {
        let accepted = self.book.lock().requests.decide(voters);
        for life in accepted {
            sometimes!("renews_and_is_to_be_fenced_all_the_same");
            tracing::warn!(
                ?life,
                "fencing a node although it renews its lease: it holds up other nodes, or an \
                 administrator asked for it"
            );
        }
    }

    /// Forgets incarnations that `keep` does not name, and reports that are too old at `now`.
    pub fn forget_others(&self, now: Duration, keep: impl Fn(NodeLife) -> bool) {
        self.granted.forget_others(now, &keep);
        let mut book = self.book.lock();
        book.suspect_at.retain(|life, _| keep(*life));
        book.fit.retain(|life| keep(*life));
        book.behind.retain(|life| keep(*life));
        book.requests.expire(now, keep);
    }

    fn hear(&self, life: NodeLife) {
        let at = self.clock.boot() + SUSPECT_AFTER;
        self.book.lock().suspect_at.insert(life, at);
    }

    fn clear_suspicion(self: &Arc<Self>, life: NodeLife) {
        {
            let mut book = self.book.lock();
            if book.requests.is_accepted(life) || !book.clearing.insert(life) {
                return;
            }
        }
        let grants = self.clone();
        tokio::spawn(async move {
            let command = Command::ClearSuspicion { life };
            let outcome = grants.submitter.submit(command, SUBMIT_LIMIT).await;
            tracing::info!(?life, ?outcome, "a suspected node renews its lease again");
            grants.book.lock().clearing.remove(&life);
        });
    }
}

impl Book {
    /// Whether no node is left that could report the result of cutting `life` off: all of its fencers have ended, or
    /// have been silent for long. `life` may itself be the only node that could fence them.
    fn is_abandoned(&self, state: &State, life: NodeLife, now: Duration) -> bool {
        let long_ago = |at: &Duration| *at + FENCER_GONE <= now;
        let is_silent = |fencer: NodeLife| self.suspect_at.get(&fencer).is_some_and(long_ago);
        let is_gone = |fencer: &NodeId| {
            let record = state.node(*fencer);
            record.is_none_or(|record| record.has_ended() || is_silent(record.life(*fencer)))
        };
        state.node(life.node).is_some_and(|record| record.fencers.iter().all(is_gone))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::Incarnation;

    use super::*;
    use crate::command::{FenceProof, NodeIdentity, SubmitId};
    use crate::outcome::Outcome;
    use crate::state::Entry;

    /// The life of a node that joined at the index that is its number.
    fn life(node: u64) -> NodeLife {
        NodeLife { node: NodeId(node), incarnation: Incarnation(node) }
    }

    fn apply(state: &mut State, index: u64, command: Command) {
        let submit = SubmitId { node: NodeId(index), incarnation: Incarnation(0), sequence: index };
        let outcome = state.apply(index, &Entry { elapsed_nanos: 0, submit, command }).outcome;
        assert!(!matches!(outcome, Outcome::Refused(_)), "{index}: {outcome:?}");
    }

    #[test]
    fn a_node_restarts_when_all_of_its_fencers_are_gone() {
        let mut state = State::default();
        for node in 1..=3 {
            let identity = NodeIdentity::default();
            let proof = FenceProof::Rejoined;
            apply(&mut state, node, Command::JoinNode { node: NodeId(node), identity, proof });
        }
        for fencer in 1..=2 {
            let fencer = NodeId(fencer);
            let command = Command::NoteFencing { life: life(3), fencer, under_way: true };
            apply(&mut state, 3 + fencer.0, command);
        }
        let secs = Duration::from_secs;
        let mut book = Book::default();
        assert!(!book.is_abandoned(&state, life(3), secs(100)), "they are new to this leader");
        book.suspect_at = BTreeMap::from([(life(1), secs(10)), (life(2), secs(20))]);
        assert!(!book.is_abandoned(&state, life(3), secs(20) + FENCER_GONE - secs(1)));
        assert!(book.is_abandoned(&state, life(3), secs(20) + FENCER_GONE));

        let proof = FenceProof::Rejoined;
        let volumes = Vec::new();
        apply(&mut state, 6, Command::FenceNode { life: life(2), proof, volumes });
        assert!(book.is_abandoned(&state, life(3), secs(10) + FENCER_GONE));
        assert!(!book.is_abandoned(&state, life(3), secs(10)), "the other may be about to say it");
    }
}
