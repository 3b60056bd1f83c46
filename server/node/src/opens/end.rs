//! Ends sessions and tree connects: seals their opens, drains them, records the end in the log, and
//! releases them.
//!
//! This order makes takeovers safe. No other node gets one of the opens before the log records
//! their end, and the log records it only after their I/O has drained.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_cluster::command::{Command, OpenRef, SessionEndReason};
use holdfast_cluster::outcome::Outcome;
use holdfast_proto::types::{CompletionFilter, OpenId, SessionId};
use tracing::info;

use crate::active_work::WorkItem;
use crate::connection::Connection;
use crate::limits;
use crate::opens::teardown;
use crate::request::submit::submit_until_decided;
use crate::session::{LocalOpen, Session};
use crate::{Node, takeover};

/// Ends a session of this node. Returns once the end is in the log, or is left to the end of this
/// incarnation. The end goes on even if the caller stops waiting. Later callers wait for the first
/// one.
pub async fn end_session(node: &Arc<Node>, session: &Arc<Session>, how: SessionEndReason) {
    if session.begin_closing() {
        tokio::spawn(run_session_end(Arc::clone(node), Arc::clone(session), how));
    }
    session.wait_ended().await;
}

/// Ends the sessions of a closed connection, and forgets it.
pub async fn end_connection(node: &Arc<Node>, connection: &Connection) {
    for session in connection.sessions() {
        // [MS-SMB2] 3.3.7.1: a session continues as long as it has another connection.
        if session.remove_channel(connection) {
            end_session(node, &session, SessionEndReason::ConnectionLost).await;
        }
    }
    node.remove_connection(connection.id);
}

/// Ends a session that may be in the log although no table has it: its logon or its handover has failed.
pub async fn end_unserved_session(node: Arc<Node>, session: SessionId) {
    submit_end(&node, Command::EndSession { session, reason: SessionEndReason::ConnectionLost })
        .await;
}

/// The caller must have been the first to begin closing the session.
pub(crate) async fn run_session_end(
    node: Arc<Node>,
    session: Arc<Session>,
    reason: SessionEndReason,
) {
    let node = &node;
    let session = &session;
    for connection in session.connections() {
        connection.remove_session(session.id);
    }
    let opens = session.file_opens();
    let unsynced = teardown::seal_and_sync(node, &opens).await;
    drain_unregistered_opens(node, session).await;
    session.drained.store(true, Ordering::Relaxed);
    wait_for_closes(node, session.id).await;
    // The end of the session must not close or prolong opens that it has never reclaimed.
    takeover::end(node, session).await;
    for chunk in unsynced.chunks(limits::CLOSES_PER_ENTRY_MAX) {
        if !close_unsynced_opens(node, session.id, chunk).await {
            // One open with an abandoned storage step fails the whole command. That open ends with its
            // delegation, but the others could be reclaimed after this node has left.
            for open in chunk {
                close_unsynced_opens(node, session.id, &[*open]).await;
            }
        }
    }
    let outcome = submit_end(node, Command::EndSession { session: session.id, reason }).await;
    release_opens(node, opens, outcome).await;
    session.clear();
    node.sessions.remove(session.id);
    session.ended.raise();
    info!(session = %session.id, user = %session.user, how = ?reason, "session ended");
}

/// Waits until the log has decided the CLOSE requests in progress. Their opens have left the session's table, so only they
/// can report what was changed through these opens.
async fn wait_for_closes(node: &Node, session: SessionId) {
    for open in granted_opens(node, session) {
        drop(node.active_work.claim(WorkItem::Close(open)).await);
    }
}

/// The opens that the cluster's state has for a session.
fn granted_opens(node: &Node, session: SessionId) -> Vec<OpenRef> {
    let state = node.cluster.state();
    let opens = state.session_opens(session).filter_map(|open| state.open(open));
    opens.map(|open| open.open_ref()).collect()
}

/// Closes opens whose writes may be lost. False if the command has failed because this incarnation ends.
async fn close_unsynced_opens(node: &Arc<Node>, session: SessionId, opens: &[OpenId]) -> bool {
    let outcome = submit_end(node, Command::CloseOpens { session, opens: opens.to_vec() }).await;
    let is_decided = outcome.is_some();
    release_opens(node, Vec::new(), outcome).await;
    is_decided
}

/// Seals and drains opens that the log has given to the session but that are not in its table yet.
/// The end of the session in the log releases them, too. An open that is granted later finds the
/// session closing, and no operation uses it.
pub(crate) async fn drain_unregistered_opens(node: &Node, session: &Session) {
    let granted = granted_opens(node, session.id);
    granted.iter().for_each(|open| node.gate.seal(*open));
    for open in granted {
        node.gate.drain_open(open).await;
    }
}

/// Ends a tree connect and closes all its opens, even persistent ones ([MS-SMB2] 3.3.5.8). False if
/// the tree connect is gone already.
pub async fn end_tree(node: &Arc<Node>, session: &Arc<Session>, tree: u32) -> bool {
    // The tree connect is removed first. A CREATE in progress then finds it gone and closes its own
    // open, so that the list below is complete.
    if session.remove_tree(tree).is_none() {
        return false;
    }
    let opens = session.opens_of_tree(tree);
    if opens.is_empty() {
        session.remove_opens_of_tree(tree);
        return true;
    }
    teardown::seal_and_sync(node, &opens).await;
    for chunk in opens.chunks(limits::CLOSES_PER_ENTRY_MAX) {
        let ids = chunk.iter().map(|open| open.open_ref.open).collect();
        let outcome =
            submit_end(node, Command::CloseOpens { session: session.id, opens: ids }).await;
        release_opens(node, chunk.to_vec(), outcome).await;
    }
    session.remove_opens_of_tree(tree);
    true
}

/// Closes one open without a request of its client ([MS-SMB2] 3.3.4.17). If its CREATE never got a
/// response, the session does not have the open in its table.
pub async fn end_open(node: &Arc<Node>, session: Option<&Session>, open: OpenRef) {
    let local = session.and_then(|session| session.file_open(open));
    match &local {
        // Data that may be lost is only logged: no request waits for the result.
        Some(local) => drop(teardown::seal_and_sync(node, std::slice::from_ref(local)).await),
        None => {
            node.gate.seal_and_drain(open).await;
        }
    }
    let watches = node.watches.detach(local.as_slice());
    // Without the local open it is unknown what was written through it.
    let unchanged = local.as_ref().is_some_and(|local| !local.descriptor.is_listing_stale());
    let changed = local.as_ref().map_or(CompletionFilter::NONE, |local| local.descriptor.changes());
    let outcome = submit_end(
        node,
        Command::CloseOpen { open, abandoned: false, empty_at: None, unchanged, changed },
    )
    .await;
    watches.complete().await;
    if let (Some(session), Some(local)) = (session, &local) {
        session.remove_open(local.volatile);
    }
    let duties = match outcome {
        Some(Outcome::Closed { duty }) => Vec::from_iter(duty),
        // The end of the session, or a CLOSE, came first.
        Some(_) | None => Vec::new(),
    };
    teardown::release(node, Vec::from_iter(local), &[], duties).await;
}

/// An end must not get lost because there is no leader.
async fn submit_end(node: &Node, command: Command) -> Option<Outcome> {
    submit_until_decided(node, command, "the end of an open").await
}

async fn release_opens(node: &Arc<Node>, opens: Vec<Arc<LocalOpen>>, outcome: Option<Outcome>) {
    let (detached, duties) = match outcome {
        Some(Outcome::OpensEnded { detached, duties }) => (detached, duties),
        // The state does not contain the session any more, so the command has changed nothing.
        Some(_) | None => (Vec::new(), Vec::new()),
    };
    teardown::release(node, opens, &detached, duties).await;
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::SubmitId;
    use holdfast_cluster::encoding::encode_entry;
    use holdfast_cluster::state::CommandEntry;
    use holdfast_proto::types::{Incarnation, NodeId};

    use super::*;

    #[test]
    fn the_opens_that_one_entry_closes_fit_into_it() {
        let opens = vec![OpenId(u64::MAX); limits::CLOSES_PER_ENTRY_MAX];
        let incarnation = Incarnation(u64::MAX);
        let entry = CommandEntry {
            elapsed_nanos: u64::MAX,
            submit: SubmitId { node: NodeId(u64::MAX), incarnation, sequence: u64::MAX },
            command: Command::CloseOpens { session: SessionId(u64::MAX), opens },
        };
        assert!(encode_entry(&entry).len() < 128 * 1024);
    }
}
