//! This node's contact with every other member.
//!
//! The log shows whether a server renews its lease. It shows nothing about an arbiter, or about the link between two
//! followers. Every member therefore sends every other one a request at intervals. The results only inform
//! administrators: no election, lease or fence depends on them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::peer::PeerReply;
use holdfast_cluster::shared_ticks;
use holdfast_cluster::state::NodeStatus;
use holdfast_doctor::peer_requests;
use holdfast_proto::pb::doctor::Serving;
use holdfast_proto::types::{Incarnation, NodeId};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::pb::{self, contact::State};
use crate::service::JoinedNode;
use crate::status::to_micros;

const REQUEST_INTERVAL: Duration = Duration::from_secs(2);
/// Long, because a request that times out resets its link, and a busy member must not lose that.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A member is lost if all requests have failed for this long, which outlasts its restart.
const LOST_AFTER: Duration = Duration::from_secs(10);
/// An older reply is no evidence. A silent member is found lost before its last reply is this old.
const REPLY_AGE_MAX: Duration = Duration::from_secs(25);
/// How long an administrator's request waits for new replies.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// The results of the requests to other members.
#[derive(Default)]
pub struct MemberContacts(Mutex<ContactTable>);

pub(crate) type ContactTable = BTreeMap<NodeId, ContactRecord>;

/// What is known about one member. Times are on the boot clock.
#[derive(Clone, Default)]
pub(crate) struct ContactRecord {
    /// The member's latest incarnation in the log. An arbiter has none.
    incarnation: Option<Incarnation>,
    last_reply_at: Option<Duration>,
    /// The first reply since the last failure.
    reached_since: Option<Duration>,
    failures: Option<FailedRequests>,
    /// The newest version of the state machine that the member supported at its last reply.
    pub machine_version: Option<u32>,
    /// The report in the last reply. A node that is starting sends none.
    pub report: Option<Serving>,
}

/// The requests that have failed since the last reply.
#[derive(Clone)]
struct FailedRequests {
    first_at: Duration,
    last_at: Duration,
    reason: String,
}

impl ContactRecord {
    pub fn state(&self, now: Duration) -> State {
        let has_recent_reply = self.last_reply_at.is_some_and(|at| now <= at + REPLY_AGE_MAX);
        match &self.failures {
            // Elapsed time alone is no verdict: this node may have been the one that stood still.
            Some(failures) if failures.first_at + LOST_AFTER <= failures.last_at => State::Lost,
            Some(_) if has_recent_reply => State::Retrying,
            None if has_recent_reply => State::Reached,
            Some(_) | None => State::Unknown,
        }
    }

    pub fn has_replied_since(&self, time: Duration) -> bool {
        self.last_reply_at.is_some_and(|at| at >= time)
    }

    /// True if the member has replied for so long that all others have had the time to reach it, too.
    pub fn is_steady(&self, now: Duration) -> bool {
        self.state(now) == State::Reached
            && self.reached_since.is_some_and(|since| since + LOST_AFTER <= now)
    }

    /// `wall` is the time since the Unix epoch at `now`.
    pub fn to_proto(&self, now: Duration, wall: Duration) -> pb::Contact {
        let micros = |at: Option<Duration>| {
            to_micros(at.map(|at| wall.saturating_sub(now.saturating_sub(at))))
        };
        pb::Contact {
            state: self.state(now).into(),
            last_reply_micros: micros(self.last_reply_at),
            failing_since_micros: micros(self.failures.as_ref().map(|it| it.first_at)),
            why: self.failures.as_ref().map(|it| it.reason.clone()).unwrap_or_default(),
        }
    }

    fn record_reply(&mut self, reply: &PeerReply, machine_version: Option<u32>, now: Duration) {
        self.last_reply_at = Some(now);
        self.reached_since.get_or_insert(now);
        self.failures = None;
        self.machine_version = machine_version.or(self.machine_version);
        self.report = match reply {
            PeerReply::Examined(encoded) => peer_requests::decode_serving(encoded),
            _ => None,
        };
    }

    fn record_failure(&mut self, reason: String, sent_at: Duration, now: Duration) {
        // Requests overlap, and a later one may have succeeded.
        if self.last_reply_at.is_some_and(|at| at > sent_at) {
            return;
        }
        let first_at = self.failures.as_ref().map_or(now, |failures| failures.first_at);
        self.failures = Some(FailedRequests { first_at, last_at: now, reason });
        self.reached_since = None;
    }

    /// What was found out about an earlier incarnation does not count against a new one.
    fn follow_incarnation(&mut self, incarnation: Option<Incarnation>) {
        if self.incarnation != incarnation {
            self.incarnation = incarnation;
            self.failures = None;
            self.report = None;
        }
    }
}

impl MemberContacts {
    pub(crate) fn table(&self) -> ContactTable {
        self.0.lock().clone()
    }
}

/// Sends the periodic requests. Runs until the process exits, and must be started after the join.
pub async fn monitor_members(joined: Arc<OnceLock<JoinedNode>>) {
    while let Some(joined) = joined.get() {
        contact_members(joined, |_, _| true).await;
        shared_ticks::sleep(REQUEST_INTERVAL).await;
    }
}

/// Sends requests now, so that a member which has just stopped or returned is shown as such. A slow one keeps its state.
pub(crate) async fn refresh(joined: &JoinedNode) {
    let state = joined.cluster.state();
    let now = joined.node.clock.boot();
    // Waiting for a host that is known to be off would delay every status.
    let may_reply = |node, record: &ContactRecord| {
        record.state(now) != State::Lost
            || state.node(node).is_none_or(|node| node.status == NodeStatus::Live)
    };
    // The periodic requests judge the members that have not replied by then.
    let _ = timeout(REFRESH_TIMEOUT, contact_members(joined, may_reply)).await;
}

/// The voters other than this node that are in `state`.
pub(crate) fn voters_in_state(joined: &JoinedNode, state: State) -> BTreeSet<NodeId> {
    let now = joined.node.clock.boot();
    let voters = joined.cluster.voters();
    let table = joined.contacts.0.lock();
    voters.into_iter().filter(|id| table.get(id).is_some_and(|it| it.state(now) == state)).collect()
}

async fn contact_members(
    joined: &JoinedNode,
    is_selected: impl Fn(NodeId, &ContactRecord) -> bool,
) {
    let own_id = joined.cluster.incarnation().node;
    let mut members: Vec<NodeId> = joined.cluster.members().iter().map(|it| it.node).collect();
    {
        let state = joined.cluster.state();
        let mut table = joined.contacts.0.lock();
        members.retain(|id| *id != own_id);
        table.retain(|id, _| members.contains(id));
        members.retain(|id| {
            let record = table.entry(*id).or_default();
            record.follow_incarnation(state.node(*id).map(|node| node.incarnation));
            is_selected(*id, record)
        });
    }
    join_all(members.into_iter().map(|member| contact_member(joined, member))).await;
}

async fn contact_member(joined: &JoinedNode, member: NodeId) {
    let sent_at = joined.node.clock.boot();
    let request = peer_requests::serving_request().into();
    let result = joined.view.examine_member(member, request, REQUEST_TIMEOUT).await;
    let now = joined.node.clock.boot();
    if let Some(record) = joined.contacts.0.lock().get_mut(&member) {
        match result {
            Ok((reply, machine_version)) => record.record_reply(&reply, machine_version, now),
            Err(reason) => record.record_failure(reason, sent_at, now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn reached_at(seconds: u64) -> ContactRecord {
        let mut record = ContactRecord::default();
        record.record_reply(&PeerReply::NotNow, Some(23), at(seconds));
        record
    }

    fn fail(record: &mut ContactRecord, seconds: u64) -> State {
        record.record_failure("refused".to_owned(), at(seconds), at(seconds));
        record.state(at(seconds))
    }

    #[test]
    fn only_a_recent_reply_is_evidence() {
        assert_eq!(ContactRecord::default().state(at(100)), State::Unknown);
        assert_eq!(fail(&mut ContactRecord::default(), 100), State::Unknown);
        assert_eq!(reached_at(100).state(at(110)), State::Reached);
        assert_eq!(reached_at(100).state(at(130)), State::Unknown);
    }

    #[test]
    fn a_member_is_lost_after_lasting_failures_and_back_with_its_first_reply() {
        let mut record = reached_at(100);
        assert_eq!(fail(&mut record, 102), State::Retrying);
        assert_eq!(record.state(at(120)), State::Retrying, "no request was sent meanwhile");
        assert_eq!(fail(&mut record, 112), State::Lost);
        let contact = record.to_proto(at(113), at(1_013));
        assert_eq!(contact.last_reply_micros, 1_000_000_000);
        assert_eq!(contact.failing_since_micros, 1_002_000_000);
        assert_eq!(record.machine_version, Some(23));
        record.record_reply(&PeerReply::NotNow, Some(24), at(114));
        assert_eq!(record.state(at(114)), State::Reached);
        assert!(!record.is_steady(at(114)) && record.is_steady(at(124)));
    }

    #[test]
    fn failures_of_overtaken_requests_and_earlier_incarnations_do_not_count() {
        let mut record = reached_at(100);
        record.record_failure("timed out".to_owned(), at(98), at(103));
        assert_eq!(record.state(at(103)), State::Reached);
        fail(&mut record, 130);
        assert_eq!(fail(&mut record, 140), State::Lost);
        record.follow_incarnation(Some(Incarnation(7)));
        assert_eq!(fail(&mut record, 141), State::Unknown);
    }
}
