//! Takes groups that are at rest out of this node: afterwards only their parcels have their sessions and keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::command::SessionEndReason;
use holdfast_cluster::task;
use holdfast_host::sockets::ClientSocket;
use holdfast_proto::pb::handover as pb;
use holdfast_proto::types::OpenId;
use tokio::time::{sleep, timeout};

use super::POLL_INTERVAL;
use super::group::Group;
use crate::active_work::{WorkGuard, WorkItem};
use crate::connection::{Connection, DetachedStream};
use crate::opens::end::{drain_unregistered_opens, end_connection, run_session_end};
use crate::opens::teardown;
use crate::session::Session;
use crate::{Node, takeover};

/// The last responses wait for the node lease, and the last breaks for the log.
const DETACH_TIMEOUT: Duration = Duration::from_secs(4);

/// Everything that is left of some groups.
#[derive(Default)]
pub(super) struct Frozen {
    /// One for each group.
    pub parcels: Vec<pb::Parcel>,
    pub sockets: Vec<(Arc<Connection>, ClientSocket)>,
    /// Keep other tasks from ending the sessions, which are in no table.
    pub claims: Vec<WorkGuard>,
}

/// A group whose connections have no task, and whose sessions no other task can end.
struct DetachedGroup {
    streams: Vec<(Arc<Connection>, DetachedStream)>,
    sessions: Vec<(Arc<Session>, pb::Session)>,
}

/// A group that fails on the way is closed, and left out.
pub(super) async fn freeze(node: &Arc<Node>, groups: Vec<Group>) -> Frozen {
    let detached = join_all(groups.into_iter().map(|group| detach(node, group))).await;
    let detached: Vec<DetachedGroup> = detached.into_iter().flatten().collect();
    let sessions = || detached.iter().flat_map(|group| &group.sessions).map(|(session, _)| session);
    let opens: Vec<_> = sessions().flat_map(|session| session.file_opens()).collect();
    let unsynced = BTreeSet::from_iter(teardown::seal_and_sync(node, &opens).await);
    for session in sessions() {
        drain_unregistered_opens(node, session).await;
        session.drained.store(true, Ordering::Relaxed);
        takeover::end(node, session).await;
    }
    node.watches.remove_for_opens(&opens).await;
    let mut frozen = Frozen::default();
    for group in detached {
        match group.has_any_of(&unsynced) {
            true => group.close(node, "its writes could not be synced for a handover"),
            false => group.export(node, &mut frozen),
        }
    }
    frozen
}

async fn detach(node: &Arc<Node>, group: Group) -> Option<DetachedGroup> {
    let Group { connections, sessions } = group;
    let streams =
        join_all(connections.iter().map(|connection| detach_connection(node, connection)));
    let streams = connections.iter().cloned().zip(streams.await);
    let streams = streams.filter_map(|(connection, stream)| Some((connection, stream?))).collect();
    let mut detached = DetachedGroup { streams, sessions: Vec::new() };
    if connections.iter().any(|connection| connection.is_closed()) {
        detached.close(node, "a connection of its session was lost during a handover");
        return None;
    }
    let state = node.cluster.state();
    // A session that another task is ending stays behind, and its client learns that as it would have here.
    for session in sessions {
        if session.begin_closing() {
            let moves = state.session(session.id).map_or(0, |record| record.moves);
            let exported = session.export(moves, node.clock.boot());
            detached.sessions.push((session, exported));
        }
    }
    Some(detached)
}

/// Closes the connection if that takes too long.
async fn detach_connection(node: &Node, connection: &Connection) -> Option<DetachedStream> {
    let mut stream = None;
    let detaching = async {
        stream = connection.detach().await;
        // The target would send a notification again that the log does not know to be sent.
        while node.break_sender.has_unrecorded(connection.client_guid()) {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(DETACH_TIMEOUT, detaching).await.is_err() {
        connection.close("its last frames could not be sent for a handover");
    }
    stream
}

impl DetachedGroup {
    fn has_any_of(&self, opens: &BTreeSet<OpenId>) -> bool {
        let mut own = self.sessions.iter().flat_map(|(session, _)| session.file_opens());
        !opens.is_empty() && own.any(|open| opens.contains(&open.open_ref.open))
    }

    fn close(self, node: &Arc<Node>, why: &str) {
        for (connection, _) in self.streams {
            connection.close(why);
            let node = Arc::clone(node);
            task::spawn(async move { end_connection(&node, &connection).await });
        }
        for (session, _) in self.sessions {
            task::spawn(run_session_end(
                Arc::clone(node),
                session,
                SessionEndReason::ConnectionLost,
            ));
        }
    }

    fn export(self, node: &Node, frozen: &mut Frozen) {
        let mut parcel = pb::Parcel::default();
        for (session, exported) in self.sessions {
            frozen.claims.extend(node.active_work.try_claim(WorkItem::Session(session.id)));
            session.clear();
            node.sessions.remove(session.id);
            session.ended.raise();
            parcel.sessions.push(exported);
        }
        for (connection, DetachedStream { socket, buffers }) in self.streams {
            parcel.connections.push(connection.export(buffers));
            frozen.sockets.push((connection, socket));
        }
        frozen.parcels.push(parcel);
    }
}
