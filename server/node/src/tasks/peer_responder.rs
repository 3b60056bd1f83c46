//! Handles requests of other nodes.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use holdfast_cluster::command::{Command, NodeIncarnation, OpenRef, SessionEndReason};
use holdfast_cluster::sometimes;
use holdfast_cluster::task;
use holdfast_proto::types::SessionId;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tracing::info;

use crate::active_work::WorkItem;
use crate::caching::break_wait;
use crate::opens::end::{end_open, end_session};
use crate::ports::{PeerHandler, PeerReply, PeerRequest};
use crate::request::submit;
use crate::{Node, duties, handover, service, storage_health};

/// How long a withdrawal may take before the reply is "not now".
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the reply waits for clients to be able to connect again.
const LISTEN_TIMEOUT: Duration = Duration::from_millis(500);
/// How often this node checks why a reply takes so long. Shorter than the requester's timeout.
const STORAGE_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the end of a session waits for the log before the reply is "not now". Also shorter than the requester's timeout.
const LOG_WAIT_MAX: Duration = Duration::from_millis(500);

/// Replies to [`PeerRequest::Examine`], which carries the requests of the crates above this one.
#[async_trait]
pub trait ExaminationHandler: Send + Sync {
    async fn handle(&self, node: &Arc<Node>, request: Bytes) -> PeerReply;
}

/// Handles requests for one node. Before the node serves, and after its end, every reply is "not
/// now".
pub struct PeerResponder {
    node: Mutex<Weak<Node>>,
    examinations: Box<dyn ExaminationHandler>,
}

impl PeerResponder {
    pub fn new(examinations: impl ExaminationHandler + 'static) -> PeerResponder {
        PeerResponder { node: Mutex::default(), examinations: Box::new(examinations) }
    }

    /// Handles requests for `node` from now on.
    pub fn serve(&self, node: &Arc<Node>) {
        *self.node.lock() = Arc::downgrade(node);
    }
}

#[async_trait]
impl PeerHandler for PeerResponder {
    async fn handle(&self, from: NodeIncarnation, request: PeerRequest) -> PeerReply {
        let node = self.node.lock().upgrade();
        let Some(node) = node else { return PeerReply::NotNow };
        match request {
            PeerRequest::Barrier { file, index } => {
                node.cluster.wait_applied(index).await;
                let drained = node.gate.drain_file_for_peer(file, index).map(|()| PeerReply::Done);
                unless_busy(&node, None, drained).await
            }
            PeerRequest::Release { open, session } => {
                unless_busy(&node, Some(session), handle_release(&node, open, session)).await
            }
            PeerRequest::CloseOpen { open, session } => {
                unless_busy(&node, Some(session), handle_close_open(&node, open, session)).await
            }
            PeerRequest::EndSession { session } => {
                unless_busy(&node, Some(session), handle_end_session(&node, session)).await
            }
            PeerRequest::AwaitBreakSent { client_guid, key, epoch, index } => {
                node.cluster.wait_applied(index).await;
                let sent = node.break_sender.wait_until_sent(&node, client_guid, key, epoch);
                // A client whose socket accepts no data must not make this node look dead.
                match timeout(break_wait::SEND_TIMEOUT, sent).await {
                    Ok(()) => PeerReply::Done,
                    Err(_) => PeerReply::NotNow,
                }
            }
            PeerRequest::Withdraw => match service::withdraw(&node, WITHDRAW_TIMEOUT).await {
                true => PeerReply::Done,
                false => PeerReply::NotNow,
            },
            PeerRequest::ResumeServing => {
                info!("this node serves clients again");
                node.service.resume();
                // If the node cannot listen, its status shows that.
                let _ = timeout(LISTEN_TIMEOUT, service::wait_until_listening(&node)).await;
                PeerReply::Done
            }
            PeerRequest::Retire => match service::retire(&node).await {
                true => PeerReply::Done,
                false => PeerReply::NotNow,
            },
            PeerRequest::RecallDelegation { dir } => {
                match node.cluster.return_delegation(dir).await {
                    Ok(()) => PeerReply::Done,
                    Err(_) if storage_health::should_peers_keep_waiting(&*node) => {
                        PeerReply::NotNow
                    }
                    // The return waits for storage steps. Without a reply, the requester reports
                    // this node, which is then fenced.
                    Err(_) => std::future::pending().await,
                }
            }
            // The cluster answers these itself.
            PeerRequest::ClaimFile { .. }
            | PeerRequest::RecallClaim { .. }
            | PeerRequest::RecallSubtree { .. } => PeerReply::NotNow,
            PeerRequest::Examine(encoded) => self.examinations.handle(&node, encoded).await,
            PeerRequest::Handover(step) => handover::receive(&node, from, step).await,
        }
    }
}

/// Returns the reply, or "not now" while this node waits for its storage, or the end of `session` for the log. It stays
/// silent, and is fenced, only if that helps. Work that was begun goes on.
async fn unless_busy(
    node: &Node,
    session: Option<SessionId>,
    reply_future: impl Future<Output = PeerReply>,
) -> PeerReply {
    let mut reply_future = pin!(reply_future);
    let waits_for_storage = || {
        storage_health::has_operation_older_than(node, storage_health::SLOW_THRESHOLD)
            || session.is_some_and(|session| node.syncs.is_syncing(session, node.clock.boot()))
    };
    let started_at = Instant::now();
    // Thousands of sessions can end at once, and queue for the log.
    let waits_for_log = || {
        started_at.elapsed() >= LOG_WAIT_MAX
            && session.and_then(|id| node.sessions.get(id)).is_some_and(|it| it.is_drained())
    };
    loop {
        if let Ok(reply) = timeout(STORAGE_POLL_INTERVAL, &mut reply_future).await {
            return reply;
        }
        // The end of a session may also wait for a delegated step that fails again and again on a stalled storage.
        let is_busy = waits_for_storage() || waits_for_log();
        if is_busy && storage_health::should_peers_keep_waiting(node) {
            return PeerReply::NotNow;
        }
    }
}

/// Ends a session whose client has logged on again.
async fn handle_end_session(node: &Arc<Node>, session: SessionId) -> PeerReply {
    if let Some(session) = node.sessions.get(session) {
        end_session(node, &session, SessionEndReason::ConnectionLost).await;
        return PeerReply::Done;
    }
    let incarnation = node.cluster.incarnation();
    if node.cluster.state().session(session).is_none_or(|record| record.incarnation != incarnation)
    {
        return PeerReply::Done;
    }
    // The session is in the log but in no table: its logon never got a response.
    let reason = SessionEndReason::ConnectionLost;
    match node.cluster.submit(Command::EndSession { session, reason }).await {
        Ok(_) => PeerReply::Done,
        Err(_) => PeerReply::NotNow,
    }
}

/// Closes an open permanently, because its application continues at another client or an
/// administrator requests it.
async fn handle_close_open(node: &Arc<Node>, open: OpenRef, session: SessionId) -> PeerReply {
    // A repeated request waits for what the first one began.
    let end_guard = node.active_work.claim(WorkItem::End(open)).await;
    let bound = (node.cluster.incarnation(), session);
    match node.cluster.state().open(open.open) {
        Some(record) if record.generation < open.generation => return PeerReply::NotNow,
        Some(record) if record.open_ref() == open && record.bound_to() == Some(bound) => {}
        Some(_) | None => return PeerReply::Done,
    }
    if node.active_work.contains(WorkItem::Open(open)) {
        // The open is being added to the session's table, or removed from it.
        return PeerReply::NotNow;
    }
    let open_guard = node.active_work.claim(WorkItem::Open(open)).await;
    let closing = task::spawn({
        let node = Arc::clone(node);
        async move {
            end_open(&node, node.sessions.get(session).as_deref(), open).await;
            info!(open = %open.open, "closed an open at the request of another node");
            drop((open_guard, end_guard));
        }
    });
    match closing.await {
        Ok(()) => PeerReply::Done,
        Err(_) => PeerReply::NotNow,
    }
}

/// Releases an open if its client's connection is gone, or if the client never got the response to
/// its CREATE.
async fn handle_release(node: &Arc<Node>, open: OpenRef, session: SessionId) -> PeerReply {
    if let Some(local_session) = node.sessions.get(session) {
        if local_session.connection().is_none() {
            // The session is ending, and its end releases the open.
            end_session(node, &local_session, SessionEndReason::ConnectionLost).await;
            return PeerReply::Done;
        }
        if local_session.file_open(open).is_some() {
            return match submit::record_use_if_used(node, open).await {
                Ok(()) => PeerReply::ConnectionAlive,
                Err(_) => PeerReply::NotNow,
            };
        }
    }
    let is_claimed = |item| node.active_work.contains(item);
    if is_claimed(WorkItem::Open(open)) || is_claimed(WorkItem::Session(session)) {
        // The open is being added to the session's table or removed from it, or the session is being handed over.
        return PeerReply::NotNow;
    }
    let bound = (node.cluster.incarnation(), session);
    match node.cluster.state().open(open.open) {
        Some(record) if record.generation < open.generation => return PeerReply::NotNow,
        Some(record) if record.open_ref() == open && record.bound_to() == Some(bound) => {}
        // The request is out of date.
        Some(_) | None => return PeerReply::Done,
    }
    sometimes!("open_without_a_session_is_released");
    // No session has the open, but the state binds it to one. This node stopped waiting for the
    // log's reply, or it could not serve the open.
    match duties::release_unserved_open(node, open).await {
        Ok(()) => PeerReply::Done,
        Err(_) => PeerReply::NotNow,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::future::pending;

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn a_running_sync_is_reported_to_peers_for_a_limited_time() {
        let (node, _) = testing::node(BTreeMap::new());
        let session = SessionId(7);
        let _sync_guard = node.syncs.begin(session, node.clock.boot());
        let reply_for = |session| {
            timeout(STORAGE_POLL_INTERVAL * 3, unless_busy(&node, Some(session), pending()))
        };
        assert_eq!(reply_for(session).await, Ok(PeerReply::NotNow));
        assert!(reply_for(SessionId(8)).await.is_err());
        testing::advance_clocks(Duration::from_secs(120));
        assert!(reply_for(session).await.is_err());
    }
}
