//! Finishes what the log has decided for this node although no task works on it.
//!
//! A command whose submit timed out may still be applied later. Its session, intent, duty or open then
//! belongs to this node, but no request waits for it. Other clients would wait as long as the node
//! lives, because only its end gives the work to another node.
//!
//! The reconciler therefore regularly compares the replicated state with this node's tables. It finishes
//! whatever no task has worked on in two successive scans. An open that its client can request
//! again gets more time, and so does an intent whose request has not given up.
//!
//! On an overloaded node a request can get its turn seconds after the decision, so that the reconciler
//! comes first. The request must cope with that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::{EndHow, OpenRef};
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{Intent, Open, State};
use holdfast_proto::types::SessionId;
use tracing::{info, warn};

use crate::active_work::WorkItem;
use crate::session::{end_session, end_unserved_session};
use crate::{Node, duties};

/// Pause between two scans.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// Number of successive scans that have to find an item before it is finished.
const SCANS_BEFORE_ACTION: u32 = 2;
/// Number of scans for an open that its client can request again. The client has given up by then.
const SCANS_BEFORE_CLIENTS_OPEN: u32 = 15;
/// Number of scans for an intent of a session in which no CREATE has given up. Its request is most likely only late.
const SCANS_BEFORE_AWAITED_INTENT: u32 = 15;

/// Scans regularly, as long as the node lives.
pub async fn watch(node: Arc<Node>) {
    let mut leftovers = Reconciler::default();
    loop {
        tokio::time::sleep(SCAN_INTERVAL).await;
        leftovers.scan(&node);
    }
}

/// What the last scan found, and how many successive scans have found it.
#[derive(Default)]
pub struct Reconciler {
    found: BTreeMap<WorkItem, u32>,
}

impl Reconciler {
    /// Runs one scan. Finishes what enough scans have found.
    pub fn scan(&mut self, node: &Arc<Node>) {
        node.gate.forget_seals();
        end_refused_sessions(node);
        let before = std::mem::take(&mut self.found);
        for (matter, enough) in unattended(node) {
            let looks = before.get(&matter).map_or(1, |looks| looks + 1);
            if looks >= enough {
                info!(?matter, "finishing an operation that no other task finishes");
                tokio::spawn(finish(Arc::clone(node), matter));
            }
            self.found.insert(matter, looks);
        }
    }
}

/// Ends the sessions of users who were disabled or removed, and closes what they have open. Their requests are refused
/// already, but others would wait for files that they keep open.
fn end_refused_sessions(node: &Arc<Node>) {
    let state = node.cluster.state();
    for session in node.sessions.all() {
        if !session.is_closing() && session.is_refused(&state) {
            info!(session = %session.id, user = %session.user, "ending a session: the user may not log on any more");
            let node = Arc::clone(node);
            tokio::spawn(async move { end_session(&node, &session, EndHow::Closed).await });
        }
    }
}

/// Items that no task works on, and how many scans have to find each.
fn unattended(node: &Node) -> Vec<(WorkItem, u32)> {
    let state = node.cluster.state();
    let life = node.cluster.life();
    let intents = state.intents().filter(|(_, intent)| intent.owner == life);
    let duties = state.duties().filter(|record| record.owner == life);
    let sessions = node.active_work.unanswered(|id| node.sessions.get(id).is_some());
    let scans_for = |intent: &Intent| {
        let session = node.sessions.get(intent.terms.session);
        let is_served = session.is_some_and(|session| !session.is_closing());
        let is_awaited = is_served && !intent.orphaned && !sessions.contains(&intent.terms.session);
        if is_awaited { SCANS_BEFORE_AWAITED_INTENT } else { SCANS_BEFORE_ACTION }
    };
    let mut found: Vec<_> =
        intents.map(|(id, intent)| (WorkItem::Intent(id), scans_for(intent))).collect();
    found.extend(duties.map(|record| (WorkItem::Duty(record.duty.id), SCANS_BEFORE_ACTION)));
    let unserved = state
        .sessions()
        .filter(|(id, session)| session.life == life && node.sessions.get(*id).is_none());
    found.extend(unserved.map(|(id, _)| (WorkItem::Session(id), SCANS_BEFORE_ACTION)));
    for session in sessions {
        found.extend(unknown_opens(node, &state, session));
    }
    found.retain(|(matter, _)| !node.active_work.contains(*matter));
    found
}

/// Opens that the log has given to a session but that its table does not contain. A session that is
/// ending settles its opens itself.
fn unknown_opens(node: &Node, state: &State, id: SessionId) -> Vec<(WorkItem, u32)> {
    let Some(session) = node.sessions.get(id).filter(|session| !session.is_closing()) else {
        return Vec::new();
    };
    let known: BTreeSet<OpenRef> = session.file_opens().iter().map(|local| local.open).collect();
    let opens = state.session_opens(id).filter_map(|open| state.open(open));
    let unknown = opens.filter(|open| !known.contains(&open.open_ref()));
    let looks = |open: &Open| {
        if open.is_findable() { SCANS_BEFORE_CLIENTS_OPEN } else { SCANS_BEFORE_ACTION }
    };
    unknown.map(|open| (WorkItem::Open(open.open_ref()), looks(open))).collect()
}

async fn finish(node: Arc<Node>, matter: WorkItem) {
    sometimes!("decided_for_a_request_that_gave_up");
    match matter {
        WorkItem::Intent(intent) => duties::resolve_intent(&node, intent).await,
        WorkItem::Session(id) => end_unserved_session(node, id).await,
        WorkItem::Duty(id) => {
            let duty = node.cluster.state().duty(id).map(|record| record.duty.clone());
            if let Some(duty) = duty {
                // The result is recorded in the log, where waiting requests read it.
                let _ = duties::run(&node, &duty).await;
            }
        }
        WorkItem::Open(open) | WorkItem::End(open) => {
            let _held = node.active_work.claim(matter).await;
            close_or_detach(&node, open).await;
        }
    }
}

/// Releases a durable open for which its client can ask again, so that it waits for the client.
/// Closes any other.
async fn close_or_detach(node: &Arc<Node>, open: OpenRef) {
    let state = node.cluster.state();
    let Some(found) = state.open_at(open) else { return };
    let Some((_, session)) = found.bound_to() else { return };
    if node.sessions.get(session).is_some_and(|session| session.file_open(open).is_some()) {
        // The client has asked for the open since the scan.
        return;
    }
    let waits = found.timeout_millis().is_some() && found.is_findable();
    drop(state);
    if !waits {
        duties::close_unanswered(node, open).await;
    } else if let Err(error) = duties::release(node, open).await {
        warn!(
            %error, open = %open.open,
            "cannot release an open whose client gave up: trying again later"
        );
    }
}
