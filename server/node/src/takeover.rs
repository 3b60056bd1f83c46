//! Moves the opens of a client that comes from another node, with a few log entries for all of them.
//!
//! The log binds the opens provisionally to the new session. This node reports which of them were reclaimed as soon as
//! another request waits for one, or the client has stopped reconnecting.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_cluster::command::{Command, OpenRef};
use holdfast_cluster::handle::SubmitError;
use holdfast_cluster::outcome::OpenGrant;
use holdfast_cluster::state::limits::TAKEOVER_OPENS;
use holdfast_cluster::state::{ClusterState, WaitTarget};
use holdfast_cluster::{sometimes, task};
use holdfast_proto::types::SessionId;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use crate::Node;
use crate::active_work::WorkItem;
use crate::request::submit::submit_until_decided;
use crate::request::{RequestContext, RequestFailure};
use crate::session::Session;

/// A takeover ends when its client has reclaimed nothing for this long.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// The time between two searches for idle takeovers, and the most that one search ends.
const IDLE_SCAN_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_ENDS_PER_SCAN: usize = 32;
/// Opens that this node's entries move at one time. Commands of other clients wait behind these entries.
const MOVING_OPENS_MAX: usize = TAKEOVER_OPENS;

/// What all takeovers of a node share.
pub struct NodeTakeovers {
    moving_opens: Semaphore,
    /// Ends do not queue behind beginnings, because other clients may wait for them.
    ending_opens: Semaphore,
    begun: Notify,
}

impl Default for NodeTakeovers {
    fn default() -> NodeTakeovers {
        NodeTakeovers {
            moving_opens: Semaphore::new(MOVING_OPENS_MAX),
            ending_opens: Semaphore::new(MOVING_OPENS_MAX),
            begun: Notify::new(),
        }
    }
}

/// Ends a session whose incarnation has ended, sooner than the leader would reach it.
pub async fn end_lost_session(node: &Node, session: SessionId) -> Result<(), SubmitError> {
    let opens = node.cluster.state().session_open_count(session);
    let _permit = acquire(&node.takeovers.moving_opens, opens).await;
    if node.cluster.state().session(session).is_some() {
        node.cluster.submit(Command::EndLostSessions { session: Some(session) }).await?;
    }
    Ok(())
}

/// Decides a reconnect by a takeover, which it begins if it is the first. None: the reconnect needs an entry of its own.
///
/// The open may be sealed or reclaimed already. The caller checks both, as for a grant from the log.
pub async fn reclaim(
    ctx: &RequestContext,
    reconnect: &Command,
) -> Result<Option<OpenGrant>, RequestFailure> {
    let node = &ctx.node;
    let mut progress = ctx.session.takeover.progress.lock().await;
    if !progress.shares.contains(&ctx.tree.share) {
        let opens = node.cluster.state().takeover_candidates(reconnect);
        if opens.len() > 1 {
            begin(ctx, &opens).await?;
            progress.shares.insert(ctx.tree.share);
            progress.last_reclaim_at = node.clock.boot();
        }
    }
    let grant = node.cluster.state().provisional_grant(reconnect);
    if grant.is_some() {
        sometimes!("reconnect_is_answered_from_the_replica");
        progress.last_reclaim_at = node.clock.boot();
    }
    Ok(grant)
}

/// A client that gives up waiting leaves the queue. Otherwise a long queue would move opens only for clients that are gone.
async fn begin(ctx: &RequestContext, opens: &[OpenRef]) -> Result<(), RequestFailure> {
    let node = &ctx.node;
    let session = ctx.session.id;
    for chunk in opens.chunks(TAKEOVER_OPENS) {
        let _permit = tokio::select! {
            biased;
            permit = acquire(&node.takeovers.moving_opens, chunk.len()) => permit,
            () = ctx.connection.wait_closed() => {
                return Err(RequestFailure::Disconnect("the client has given up its reconnect"));
            }
        };
        // If this is refused, each reconnect takes an entry of its own.
        node.cluster.submit(Command::BeginTakeover { session, opens: chunk.to_vec() }).await?;
        node.takeovers.begun.notify_one();
    }
    Ok(())
}

/// Waits for the turn of an entry about that many opens. The semaphores are never closed.
async fn acquire(limit: &Semaphore, opens: usize) -> Option<SemaphorePermit<'_>> {
    limit.acquire_many(opens.clamp(1, MOVING_OPENS_MAX) as u32).await.ok()
}

/// Wakes [`run`] for takeovers whose entry was applied after their request had given up.
pub fn resume_unattended(node: &Node) {
    if own_takeovers(node, &node.cluster.state()).next().is_some() {
        node.takeovers.begun.notify_one();
    }
}

fn own_takeovers(node: &Node, state: &ClusterState) -> impl Iterator<Item = Arc<Session>> {
    state.takeovers().filter_map(|id| node.sessions.get(id))
}

/// Ends takeovers that are contended or idle, as long as the incarnation lasts.
pub async fn run(node: &Arc<Node>) {
    loop {
        while own_takeovers(node, &node.cluster.state()).next().is_none() {
            node.takeovers.begun.notified().await;
        }
        tokio::select! {
            biased;
            () = tokio::time::sleep(IDLE_SCAN_INTERVAL) => {}
            () = end_contended_after_each_change(node) => {}
        }
        end_idle(node);
    }
}

/// Never returns. A request begins to wait for a provisional open only by a change of the state.
async fn end_contended_after_each_change(node: &Arc<Node>) {
    loop {
        let state_changed = node.cluster.state_changed().notified();
        end_contended(node);
        state_changed.await;
    }
}

fn end_contended(node: &Arc<Node>) {
    let state = node.cluster.state();
    for (_, wait) in state.waits() {
        if let WaitTarget::File(file) = wait.target
            && let Some(session) = state.takeover_of(file).and_then(|id| node.sessions.get(id))
        {
            end_in_background(node, session);
        }
    }
}

fn end_idle(node: &Arc<Node>) {
    let now = node.clock.boot();
    let is_idle = |session: &Arc<Session>| {
        session
            .takeover
            .progress
            .try_lock()
            .is_ok_and(|progress| now >= progress.last_reclaim_at + IDLE_MAX)
    };
    for session in
        own_takeovers(node, &node.cluster.state()).filter(is_idle).take(IDLE_ENDS_PER_SCAN)
    {
        end_in_background(node, session);
    }
}

fn end_in_background(node: &Arc<Node>, session: Arc<Session>) {
    if session.takeover.is_ending.swap(true, Ordering::AcqRel) {
        return;
    }
    let node = Arc::clone(node);
    task::spawn(async move {
        end(&node, &session).await;
        session.takeover.is_ending.store(false, Ordering::Release);
    });
}

/// Records which provisional opens the session has. One that a request is just working on stays provisional.
pub async fn end(node: &Node, session: &Session) {
    let opens: Vec<OpenRef> = node.cluster.state().provisional_opens(session.id).collect();
    for chunk in opens.chunks(TAKEOVER_OPENS) {
        let _permit = acquire(&node.takeovers.ending_opens, chunk.len()).await;
        let mut reclaimed = Vec::new();
        let mut unclaimed = Vec::new();
        for &open in chunk {
            let Some(_claim) = node.active_work.try_claim(WorkItem::Open(open)) else { continue };
            if session.file_open(open).is_some() {
                reclaimed.push(open);
            } else {
                // No I/O is in flight to be drained: that needs the claim, or the session's table.
                node.gate.seal(open);
                unclaimed.push(open);
            }
        }
        if !reclaimed.is_empty() || !unclaimed.is_empty() {
            submit_until_decided(
                node,
                Command::EndTakeover { reclaimed, unclaimed },
                "the end of a takeover",
            )
            .await;
        }
    }
}
