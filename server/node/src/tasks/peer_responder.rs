//! Answers requests of other nodes.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use holdfast_cluster::command::{Command, EndHow, NodeLife, OpenRef};
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_cluster::sometimes;
use holdfast_proto::types::SessionId;
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::info;

use crate::active_work::WorkItem;
use crate::caching::break_wait;
use crate::doctor::Benches;
use crate::doctor::answering;
use crate::ports::{PeerHandler, PeerReply, PeerRequest};
use crate::request::submit;
use crate::session::{end_open, end_session};
use crate::{Node, duties, service, storage_health};

/// How long a withdrawal may take before the answer is "not now".
const WITHDRAW_WAIT: Duration = Duration::from_secs(1);

/// How long the answer waits for clients to be able to connect again.
const LISTEN_WAIT: Duration = Duration::from_millis(500);
/// How often this node checks why an answer takes so long. Shorter than the timeout of the node
/// that asks.
const STORAGE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Answers requests for one node. Before the node serves, and after its end, every answer is "not
/// now".
#[derive(Default)]
pub struct PeerResponder {
    node: Mutex<Weak<Node>>,
    /// Examinations by `holdfast doctor` in which this node takes part.
    benches: Benches,
}

impl PeerResponder {
    /// Answers for `node` from now on.
    pub fn serve(&self, node: &Arc<Node>) {
        *self.node.lock() = Arc::downgrade(node);
    }
}

#[async_trait]
impl PeerHandler for PeerResponder {
    async fn handle(&self, _from: NodeLife, request: PeerRequest) -> PeerReply {
        let node = self.node.lock().upgrade();
        let Some(node) = node else { return PeerReply::NotNow };
        match request {
            PeerRequest::Barrier { file, index } => {
                if !planted::is(PlantedBug::BarrierBeforeApplied) {
                    node.cluster.wait_applied(index).await;
                }
                let drained = node.gate.drain_file(file, index).map(|()| PeerReply::Done);
                unless_waiting_for_storage(&node, None, drained).await
            }
            PeerRequest::Release { open, session } => {
                unless_waiting_for_storage(&node, Some(session), release(&node, open, session))
                    .await
            }
            PeerRequest::CloseOpen { open, session } => {
                unless_waiting_for_storage(&node, Some(session), close(&node, open, session)).await
            }
            PeerRequest::EndSession { session } => {
                unless_waiting_for_storage(&node, Some(session), end(&node, session)).await
            }
            PeerRequest::BreakTold { client_guid, key, epoch, index } => {
                if !planted::is(PlantedBug::BreakToldBeforeApplied) {
                    node.cluster.wait_applied(index).await;
                }
                let told = node.breaks.wait_told(&node, client_guid, key, epoch);
                // A client whose socket takes nothing must not make this node look dead.
                match timeout(break_wait::SEND_TIMEOUT, told).await {
                    Ok(()) => PeerReply::Done,
                    Err(_) => PeerReply::NotNow,
                }
            }
            PeerRequest::Withdraw => match service::withdraw(&node, WITHDRAW_WAIT).await {
                true => PeerReply::Done,
                false => PeerReply::NotNow,
            },
            PeerRequest::ServeAgain => {
                info!("this node serves clients again");
                node.service.resume();
                // If the node cannot listen, its status says so.
                let _ = timeout(LISTEN_WAIT, service::listening(&node)).await;
                PeerReply::Done
            }
            PeerRequest::Retire => match service::retire(&node).await {
                true => PeerReply::Done,
                false => PeerReply::NotNow,
            },
            PeerRequest::GiveBack { dir } => match node.cluster.give_back(dir).await {
                Ok(()) => PeerReply::Done,
                Err(_) if storage_health::is_worth_waiting_for(&node) => PeerReply::NotNow,
                // The return waits for storage steps. Silence has this node fenced.
                Err(_) => std::future::pending().await,
            },
            PeerRequest::Examine(question) => {
                answering::answer(&node, &self.benches, &question).await
            }
        }
    }
}

/// Returns the answer, or "not now" while this node waits for its storage. It stays silent, and is
/// fenced, only if that helps. Work that was begun goes on.
async fn unless_waiting_for_storage(
    node: &Node,
    session: Option<SessionId>,
    answer: impl Future<Output = PeerReply>,
) -> PeerReply {
    let mut answer = pin!(answer);
    let waits_for_storage = || {
        storage_health::has_waited_for(node, storage_health::SLOW)
            || session.is_some_and(|session| node.syncs.hold_up(session, node.clock.boot()))
    };
    loop {
        match timeout(STORAGE_POLL_INTERVAL, &mut answer).await {
            Ok(reply) => return reply,
            Err(_) if waits_for_storage() && storage_health::is_worth_waiting_for(node) => {
                return PeerReply::NotNow;
            }
            Err(_) => {}
        }
    }
}

/// Ends a session whose client has logged on again.
async fn end(node: &Arc<Node>, session: SessionId) -> PeerReply {
    if let Some(session) = node.sessions.get(session) {
        end_session(node, &session, EndHow::ConnectionLost).await;
        return PeerReply::Done;
    }
    let life = node.cluster.life();
    if node.cluster.state().session(session).is_none_or(|record| record.life != life) {
        return PeerReply::Done;
    }
    // The session is in the log but in no table: its logon was never answered.
    let how = EndHow::ConnectionLost;
    match node.cluster.submit(Command::EndSession { session, how }).await {
        Ok(_) => PeerReply::Done,
        Err(_) => PeerReply::NotNow,
    }
}

/// Closes an open for good, because its application continues at another client or an administrator
/// requests it.
async fn close(node: &Arc<Node>, open: OpenRef, session: SessionId) -> PeerReply {
    // A repeated request waits for what the first one began.
    let ending = node.active_work.claim(WorkItem::End(open)).await;
    let bound = (node.cluster.life(), session);
    match node.cluster.state().open(open.open) {
        Some(found) if found.generation < open.generation => return PeerReply::NotNow,
        Some(found) if found.open_ref() == open && found.bound_to() == Some(bound) => {}
        Some(_) | None => return PeerReply::Done,
    }
    if node.active_work.contains(WorkItem::Open(open)) {
        // The open is being added to the session's table, or removed from it.
        return PeerReply::NotNow;
    }
    let held = node.active_work.claim(WorkItem::Open(open)).await;
    let closing = tokio::spawn({
        let node = Arc::clone(node);
        async move {
            end_open(&node, node.sessions.get(session).as_deref(), open).await;
            info!(open = %open.open, "closed an open at the request of another node");
            drop((held, ending));
        }
    });
    match closing.await {
        Ok(()) => PeerReply::Done,
        Err(_) => PeerReply::NotNow,
    }
}

/// Releases an open if its client's connection is gone, or if the client never got the response to
/// its CREATE.
async fn release(node: &Arc<Node>, open: OpenRef, session: SessionId) -> PeerReply {
    if let Some(local) = node.sessions.get(session) {
        if local.connection().is_none() {
            // The session is ending, and its end releases the open.
            end_session(node, &local, EndHow::ConnectionLost).await;
            return PeerReply::Done;
        }
        if local.file_open(open).is_some() {
            return match submit::tell_if_used(node, open).await {
                Ok(()) => PeerReply::ConnectionAlive,
                Err(_) => PeerReply::NotNow,
            };
        }
    }
    if node.active_work.contains(WorkItem::Open(open)) {
        // The open is being added to the session's table, or removed from it.
        return PeerReply::NotNow;
    }
    let bound = (node.cluster.life(), session);
    match node.cluster.state().open(open.open) {
        Some(found) if found.generation < open.generation => return PeerReply::NotNow,
        Some(found) if found.open_ref() == open && found.bound_to() == Some(bound) => {}
        // The request is out of date.
        Some(_) | None => return PeerReply::Done,
    }
    sometimes!("open_without_a_session_is_released");
    // No session has the open, but the state binds it to one. This node stopped waiting for the
    // log's reply, or it could not serve the open.
    match duties::release(node, open).await {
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
        let _syncing = node.syncs.begin(session, node.clock.boot());
        let asked = |session| {
            timeout(
                STORAGE_POLL_INTERVAL * 3,
                unless_waiting_for_storage(&node, Some(session), pending()),
            )
        };
        assert_eq!(asked(session).await, Ok(PeerReply::NotNow));
        assert!(asked(SessionId(8)).await.is_err());
        testing::move_clocks(Duration::from_secs(120));
        assert!(asked(session).await.is_err());
    }
}
