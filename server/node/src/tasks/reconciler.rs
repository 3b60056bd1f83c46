//! Finishes what the log has decided for this node although no task works on it.
//!
//! A command whose submit timed out may still be applied later. Its session, intent, duty or open
//! then belongs to this node, but no request waits for it. Other clients would wait as long as the
//! incarnation lasts, because only its end gives the work to another node.
//!
//! The reconciler therefore regularly compares the replicated state with this node's tables. It
//! finishes whatever no task has worked on in two successive scans. An open that its client can
//! request again gets more time, and so does an intent whose request has not given up.
//!
//! On an overloaded node a request can get its turn seconds after the decision, so that the
//! reconciler comes first. The request must cope with that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{OpenRef, SessionEndReason};
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{ClusterState, Intent, Open};
use holdfast_cluster::task;
use holdfast_proto::types::SessionId;
use tracing::{info, warn};

use crate::active_work::WorkItem;
use crate::opens::cached_writes;
use crate::opens::end::{end_session, end_unserved_session};
use crate::{Node, duties, takeover};

/// Pause between two scans.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// Number of successive scans that have to find an item before it is finished.
const SCANS_BEFORE_ACTION: u32 = 2;
/// Number of scans for an open that its client can request again. The client has given up by then.
const SCANS_BEFORE_REPLAYABLE_OPEN: u32 = 15;
/// Number of scans for an intent of a session in which no CREATE has given up. Its request is most
/// likely only late.
const SCANS_BEFORE_AWAITED_INTENT: u32 = 15;

/// Scans regularly, as long as the incarnation lasts.
pub async fn run(node: Arc<Node>) {
    let mut reconciler = WorkReconciler::default();
    loop {
        tokio::time::sleep(SCAN_INTERVAL).await;
        reconciler.scan(&node);
    }
}

/// What the last scan found, and how many successive scans have found it.
#[derive(Default)]
pub struct WorkReconciler {
    scan_counts: BTreeMap<WorkItem, u32>,
}

impl WorkReconciler {
    /// Runs one scan. Finishes what enough scans have found.
    pub fn scan(&mut self, node: &Arc<Node>) {
        node.gate.prune_seals();
        end_revoked_sessions(node);
        takeover::resume_unattended(node);
        cached_writes::start_due_syncs(node);
        let before = std::mem::take(&mut self.scan_counts);
        for (item, scans_required) in unattended_items(node) {
            let scans = before.get(&item).map_or(1, |scans| scans + 1);
            if scans >= scans_required {
                info!(matter = ?item, "finishing an operation that no other task finishes");
                task::spawn(finish(Arc::clone(node), item));
            }
            self.scan_counts.insert(item, scans);
        }
    }
}

/// Ends the sessions of users who were disabled or removed, and closes what they have open. Their
/// requests are refused already, but others would wait for files that they keep open.
fn end_revoked_sessions(node: &Arc<Node>) {
    let state = node.cluster.state();
    for session in node.sessions.all() {
        if !session.is_closing() && session.is_account_revoked(&state) {
            info!(session = %session.id, user = %session.user, "ending a session: the user may not log on any more");
            let node = Arc::clone(node);
            task::spawn(
                async move { end_session(&node, &session, SessionEndReason::Closed).await },
            );
        }
    }
}

/// Items that no task works on, and how many scans have to find each.
fn unattended_items(node: &Node) -> Vec<(WorkItem, u32)> {
    let state = node.cluster.state();
    let incarnation = node.cluster.incarnation();
    let intents = state.intents().filter(|(_, intent)| intent.owner == incarnation);
    let duties = state.duties().filter(|record| record.owner == incarnation);
    let sessions =
        node.active_work.sessions_with_unknown_opens(|id| node.sessions.get(id).is_some());
    let scans_for = |intent: &Intent| {
        let session = node.sessions.get(intent.terms.session);
        let is_served = session.is_some_and(|session| !session.is_closing());
        let is_awaited = is_served && !intent.orphaned && !sessions.contains(&intent.terms.session);
        if is_awaited { SCANS_BEFORE_AWAITED_INTENT } else { SCANS_BEFORE_ACTION }
    };
    let mut items: Vec<_> =
        intents.map(|(id, intent)| (WorkItem::Intent(id), scans_for(intent))).collect();
    items.extend(duties.map(|record| (WorkItem::Duty(record.duty.id), SCANS_BEFORE_ACTION)));
    let unserved = state.sessions().filter(|(id, session)| {
        session.incarnation == incarnation && node.sessions.get(*id).is_none()
    });
    items.extend(unserved.map(|(id, _)| (WorkItem::Session(id), SCANS_BEFORE_ACTION)));
    for session in sessions {
        items.extend(unknown_opens(node, &state, session));
    }
    items.retain(|(item, _)| !node.active_work.contains(*item));
    items
}

/// Opens that the log has given to a session but that its table does not contain. A session that is
/// ending settles its opens itself.
fn unknown_opens(node: &Node, state: &ClusterState, id: SessionId) -> Vec<(WorkItem, u32)> {
    let Some(session) = node.sessions.get(id).filter(|session| !session.is_closing()) else {
        return Vec::new();
    };
    let known: BTreeSet<OpenRef> =
        session.file_opens().iter().map(|local| local.open_ref).collect();
    let opens = state.session_opens(id).filter_map(|open| state.open(open));
    let unknown = opens.filter(|open| !known.contains(&open.open_ref()));
    let scans_required = |open: &Open| {
        if open.is_recoverable_without_response() {
            SCANS_BEFORE_REPLAYABLE_OPEN
        } else {
            SCANS_BEFORE_ACTION
        }
    };
    unknown.map(|open| (WorkItem::Open(open.open_ref()), scans_required(open))).collect()
}

async fn finish(node: Arc<Node>, item: WorkItem) {
    sometimes!("decided_for_a_request_that_gave_up");
    match item {
        WorkItem::Intent(intent) => duties::resolve_intent(&node, intent).await,
        WorkItem::Session(id) => end_unserved_session(node, id).await,
        WorkItem::Duty(id) => {
            let duty = node.cluster.state().duty(id).map(|record| record.duty.clone());
            if let Some(duty) = duty {
                // The result is recorded in the log, where waiting requests read it.
                let _ = duties::run(&node, &duty).await;
            }
        }
        WorkItem::Open(open) | WorkItem::Close(open) | WorkItem::End(open) => {
            let _work_guard = node.active_work.claim(item).await;
            close_or_detach(&node, open).await;
        }
    }
}

/// Releases a durable open that its client can reclaim, so that it waits for the client. Closes any
/// other.
async fn close_or_detach(node: &Arc<Node>, open: OpenRef) {
    let state = node.cluster.state();
    let Some(record) = state.open_by_ref(open) else { return };
    let Some((_, session)) = record.bound_to() else { return };
    if node.sessions.get(session).is_some_and(|session| session.file_open(open).is_some()) {
        // The client has reclaimed the open since the scan.
        return;
    }
    let can_be_reclaimed =
        record.timeout_millis().is_some() && record.is_recoverable_without_response();
    drop(state);
    if !can_be_reclaimed {
        duties::close_undelivered_open(node, open).await;
    } else if let Err(error) = duties::release_unserved_open(node, open).await {
        warn!(
            %error, open = %open.open,
            "cannot release an open whose client gave up: trying again later"
        );
    }
}
