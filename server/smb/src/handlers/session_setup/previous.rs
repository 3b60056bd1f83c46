//! PreviousSessionId ([MS-SMB2] 3.3.5.5.3): before the response to a logon, the session that it
//! replaces has ended, its opens are detached in the log, and none of its creates, renames and
//! deletions is in progress. Only the session of a partially fenced node lingers.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::sometimes;
use holdfast_cluster::state::SessionRecord;
use holdfast_node::peers::peer_silence::PeerSilenceTracker;
use holdfast_node::ports::{PeerReply, PeerRequest};
use holdfast_node::request::{ConnectionContext, RequestFailure};
use holdfast_node::session::{LingeringSessions, LoggedOnUser};
use holdfast_node::{Node, limits, takeover};
use holdfast_proto::types::{FoldedName, SessionId};
use tracing::info;

use crate::handlers::session_steps::{self, END_TIMEOUT};

/// Timeout of one request to the session's node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before that request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

const _: () = assert!(END_TIMEOUT.as_secs() < limits::LOGON_TIME_MAX.as_secs());

/// True if the session belongs to this user. Users of the domain are compared by SID, because the
/// cluster may have a user of the same name.
fn belongs_to(session: &SessionRecord, user: &LoggedOnUser) -> bool {
    match (&session.domain_sid, user.domain_sid()) {
        (None, None) => FoldedName::new(&session.user) == FoldedName::new(&user.name),
        (session, user) => session.as_ref() == user,
    }
}

/// A client uses one dialect on all its connections. `LogOn` checks that, too, but would not see
/// the previous session any more.
fn check_dialect(context: &ConnectionContext) -> Result<(), RequestFailure> {
    let connection = &context.connection;
    let Some(negotiated) = connection.negotiated() else { return Ok(()) };
    let in_use = context.node.cluster.state().client_dialect(negotiated.client_guid);
    if in_use.is_none_or(|dialect| dialect == negotiated.dialect.0) {
        return Ok(());
    }
    info!(peer = %connection.peer, client = %negotiated.client_guid, dialect = %negotiated.dialect,
        "logon refused: the client has a session with another dialect");
    Err(CommandRefusal::OtherDialect.into())
}

/// Ends the session `previous`, on whichever node it is, if it belongs to the same user. The
/// session of another user is ignored, and so is the new session's own id. Returns the sessions that could not be ended yet.
pub(super) async fn end_previous_session(
    context: &ConnectionContext,
    user: &LoggedOnUser,
    new_session: SessionId,
    previous: SessionId,
) -> Result<Option<LingeringSessions>, RequestFailure> {
    if previous == SessionId(0) || previous == new_session {
        return Ok(None);
    }
    let node = &context.node;
    // The session may have been created on another node a moment ago.
    node.cluster.read_index().await?;
    check_dialect(context)?;
    let mut owners = sessions_on_lost_nodes(context, user);
    match end_session(node, user, new_session, previous).await? {
        PreviousSession::Gone => owners.remove(&previous),
        PreviousSession::Lingering(owner) => owners.insert(previous, owner),
    };
    Ok((!owners.is_empty()).then(|| LingeringSessions::new(owners, node.clock.boot())))
}

/// The user's sessions from this client that no node serves any more. A client that logs on several times during a partial
/// fence names only its latest session.
fn sessions_on_lost_nodes(
    context: &ConnectionContext,
    user: &LoggedOnUser,
) -> BTreeMap<SessionId, NodeIncarnation> {
    let state = context.node.cluster.state();
    state
        .client_sessions(context.connection.client_guid())
        .filter(|(_, owner)| !state.is_active(*owner))
        .filter(|(id, _)| state.session(*id).is_some_and(|record| belongs_to(record, user)))
        .collect()
}

/// What is left of the previous session when the logon is answered.
enum PreviousSession {
    /// Nothing that the new session has to wait for.
    Gone,
    /// Its opens on the volumes on which this incarnation is not fenced yet, and its storage steps.
    Lingering(NodeIncarnation),
}

async fn end_session(
    node: &Node,
    user: &LoggedOnUser,
    new_session: SessionId,
    previous: SessionId,
) -> Result<PreviousSession, RequestFailure> {
    let started_at = node.clock.boot();
    let mut last_reply_at = started_at;
    let mut silence = None;
    loop {
        let state = node.cluster.state();
        let Some(record) = state.session(previous) else {
            drop(state);
            return wait_for_storage_steps(node, previous, started_at).await;
        };
        let owner = record.incarnation;
        if !belongs_to(record, user) {
            return Ok(PreviousSession::Gone);
        }
        if state.is_partially_fenced(owner) {
            return Ok(PreviousSession::Lingering(owner));
        }
        drop(state);
        if node.cluster.state().has_ended(owner) {
            takeover::end_lost_session(node, previous).await?;
            continue;
        }
        // This node gets the same request: its storage may hang, too.
        let silence = silence.get_or_insert_with(|| PeerSilenceTracker::new(node, owner));
        let request = PeerRequest::EndSession { session: previous };
        // If the node does not reply at all, its fence ends the session.
        let reply = silence.request(node, request, REQUEST_TIMEOUT, "the end of a session").await;
        if reply.is_some() {
            last_reply_at = node.clock.boot();
        }
        if reply == Some(PeerReply::Done) {
            sometimes!("session_goes_on_another_node", owner != node.cluster.incarnation());
            info!(session = %new_session, previous = %previous, owner = %owner.node,
                "ended the previous session of a client that has logged on again");
            // The end is in the log by now, but this replica may lag.
            node.cluster.read_index().await?;
            if node.cluster.state().session(previous).is_none() {
                return wait_for_storage_steps(node, previous, started_at).await;
            }
        }
        let now = node.clock.boot();
        if now.saturating_sub(last_reply_at) >= limits::NO_LEADER_TIMEOUT
            || now.saturating_sub(started_at) >= END_TIMEOUT
        {
            return Err(RequestFailure::NotReady);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Waits for the intents and duties of a session that has ended.
async fn wait_for_storage_steps(
    node: &Node,
    session: SessionId,
    started_at: Duration,
) -> Result<PreviousSession, RequestFailure> {
    // A client that logs on twice in a row names only its latest session. The one before may have ended with another node.
    let state = node.cluster.state();
    let is_served = |id: SessionId| {
        // A handover takes a session away from the incarnation that its id names.
        let began_on_live_node = || {
            state
                .nodes()
                .any(|(_, record)| !record.has_ended() && record.session_prefix == id.prefix())
        };
        state
            .session(id)
            .map_or_else(began_on_live_node, |record| !state.has_ended(record.incarnation))
    };
    let may_be_earlier = |id: SessionId| id.prefix() != session.prefix() && !is_served(id);
    session_steps::wait(node, started_at, |step| {
        step.session == session || may_be_earlier(step.session)
    })
    .await?;
    Ok(PreviousSession::Gone)
}
