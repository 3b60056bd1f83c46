//! The connections and sessions that a target has received. They are in its tables at once, so that breaks queue for them, but
//! no byte is read or written until the log has moved them here.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_cluster::command::{ClientPath, NodeIncarnation, SessionEndReason};
use holdfast_cluster::encoding::{EncodingError, required};
use holdfast_cluster::state::{ClusterState, Open};
use holdfast_cluster::task;
use holdfast_host::sockets::ImportedSocket;
use holdfast_proto::pb::handover as pb;
use holdfast_proto::types::{LeaseState, SessionId};
use tracing::info;

use super::arrival::Refusal;
use super::resumption;
use crate::Node;
use crate::change_notify::directory_leases::{self, LeaseOrigin};
use crate::connection::{Connection, Entrance, SessionChannel, StreamBuffers};
use crate::opens::end::{end_connection, end_session};
use crate::session::{LocalOpen, Session, TreeConnect};

#[derive(Default)]
pub(super) struct Arrived {
    /// By their numbers at the source.
    connections: BTreeMap<u64, Arc<Connection>>,
    buffers: BTreeMap<u64, StreamBuffers>,
    sockets: BTreeMap<u64, ImportedSocket>,
    /// Each with the number of its moves before this one.
    sessions: BTreeMap<SessionId, (Arc<Session>, u32)>,
}

impl Arrived {
    pub fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    pub async fn add(
        &mut self,
        node: &Node,
        source: NodeIncarnation,
        parcel: pb::Parcel,
    ) -> Result<(), Refusal> {
        let mut channels = Vec::new();
        for mut exported in parcel.connections {
            channels.extend(exported.channels.drain(..).map(|channel| (exported.id, channel)));
            self.add_connection(node, exported)?;
        }
        for session in parcel.sessions {
            self.add_session(node, source, session)?;
        }
        channels.iter().for_each(|(connection, channel)| self.add_channel(*connection, channel));
        for pb::Socket { connection: id, state } in parcel.sockets {
            let connection =
                self.connections.get(&id).ok_or(EncodingError::Missing("connection"))?;
            let (path, state) =
                connection.path.zip(state).ok_or(EncodingError::Missing("socket"))?;
            match node.handovers.ports().mover.import(path, state).await {
                Ok(socket) => drop(self.sockets.insert(id, socket)),
                Err(error) => connection.close(&format!("its socket cannot be restored: {error}")),
            }
        }
        Ok(())
    }

    fn add_connection(&mut self, node: &Node, mut exported: pb::Connection) -> Result<(), Refusal> {
        let id = exported.id;
        let path: ClientPath = required(exported.path.take(), "path")?;
        let peer = SocketAddr::new(path.client, path.client_port).to_string();
        let connection = node.add_connection(peer, Some(path)).map_err(|_| Refusal::NoRoom)?;
        self.connections.insert(id, Arc::clone(&connection));
        self.buffers.insert(id, connection.import(exported)?);
        Ok(())
    }

    /// Skips a session that has ended since it was suspended.
    fn add_session(
        &mut self,
        node: &Node,
        source: NodeIncarnation,
        exported: pb::Session,
    ) -> Result<(), Refusal> {
        let id = SessionId(exported.id);
        let moves = exported.moves;
        let is_suspended = node.cluster.state().session(id).is_some_and(|record| {
            record.incarnation == source && record.is_suspended && record.moves == moves
        });
        if !is_suspended || node.sessions.get(id).is_some() {
            return Ok(());
        }
        let connections = exported.connections.iter().filter_map(|id| self.connections.get(id));
        let connections: Vec<_> = connections.cloned().collect();
        let session = Arc::new(Session::import(node, exported, &connections)?);
        if !node.sessions.insert(Arc::clone(&session)) {
            return Err(Refusal::NoRoom);
        }
        self.sessions.insert(id, (session, moves));
        Ok(())
    }

    /// A connection that lacks one of its sessions is closed. It would otherwise tell its client that the session was deleted.
    fn add_channel(&self, connection: u64, channel: &pb::Channel) {
        let Some(connection) = self.connections.get(&connection) else { return };
        let channel = self.sessions.get(&SessionId(channel.session)).and_then(|(session, _)| {
            let security = Arc::new(session.security.channel_from_pb(channel)?);
            Some(SessionChannel { session: Arc::clone(session), security })
        });
        if !channel.is_some_and(|channel| connection.add_session(channel)) {
            connection.close("one of its sessions has not been handed over");
        }
    }

    /// Serves the connections that have their sockets, and whose sessions the log has moved here. Ends the others.
    pub async fn serve(mut self, node: &Arc<Node>, source: NodeIncarnation, entrance: Entrance) {
        // This node may have sealed a transient open, which keeps its generation, when it handed that over.
        node.gate.prune_seals();
        let state = node.cluster.state();
        for (session, moves) in self.sessions.values() {
            let is_moved = state.session(session.id).is_some_and(|record| {
                record.incarnation == node.cluster.incarnation() && record.moves == moves + 1
            });
            match is_moved {
                true => adopt_opens(node, &state, session),
                false => session.connections().iter().for_each(|connection| {
                    connection.close("the log has not moved its session to this node");
                }),
            }
        }
        drop(state);
        let mut served = Vec::new();
        for (id, connection) in std::mem::take(&mut self.connections) {
            connection.transit.set_entrance(entrance);
            match self.start(node, id, &connection) {
                Ok(()) => served.push(connection),
                Err(error) => {
                    connection.close(&format!("its handover has failed: {error}"));
                    self.connections.insert(id, connection);
                }
            }
        }
        resumption::resume_all(node, &served).await;
        if !served.is_empty() {
            info!(?entrance, from = %source.node, connections = served.len(), "took connections over");
        }
        self.sessions.retain(|_, (session, _)| session.connection().is_none());
        self.discard(node);
    }

    fn start(&mut self, node: &Arc<Node>, id: u64, connection: &Arc<Connection>) -> io::Result<()> {
        let stream = self.sockets.remove(&id).zip(self.buffers.remove(&id));
        let (socket, buffers) =
            stream.filter(|_| !connection.is_closed()).ok_or(io::ErrorKind::NotConnected)?;
        let unread = [buffers.unread, socket.unread].concat().into();
        connection.send_first([socket.unsent, buffers.unsent]);
        node.handovers.ports().transport.serve(node, connection, (socket.activate)()?, unread)
    }

    /// Ends everything as if its connection was lost.
    pub fn discard(self, node: &Arc<Node>) {
        for connection in self.connections.into_values() {
            connection.close("its handover has failed");
            let node = Arc::clone(node);
            task::spawn(async move { end_connection(&node, &connection).await });
        }
        // A closed connection may have refused its sessions.
        for (session, _) in self.sessions.into_values() {
            let node = Arc::clone(node);
            task::spawn(async move {
                end_session(&node, &session, SessionEndReason::ConnectionLost).await
            });
        }
    }
}

/// Makes the session's table agree with the log, in which opens may have been closed during the move.
fn adopt_opens(node: &Arc<Node>, state: &ClusterState, session: &Arc<Session>) {
    let mut recorded = 0;
    for open in session.file_opens().into_iter().filter(|open| !open.open_ref.is_transient()) {
        let record = state.open_by_ref(open.open_ref).filter(|record| record.bound_to().is_some());
        let Some(record) = record else {
            session.remove_open(open.volatile);
            continue;
        };
        recorded += 1;
        if open.directory {
            watch_leased_directory(node, state, session, open, record);
        }
    }
    if recorded < state.session_open_count(session.id) {
        node.active_work.record_unknown_create_outcome(session.id);
    }
}

/// A program on the host may have changed the directory while no node watched it.
fn watch_leased_directory(
    node: &Arc<Node>,
    state: &ClusterState,
    session: &Session,
    open: Arc<LocalOpen>,
    record: &Open,
) {
    let caches =
        |id: &_| state.lease(*id).is_some_and(|(_, lease)| lease.state.contains(LeaseState::READ));
    if let Some(lease) = record.lease_id().filter(caches)
        && let Some(TreeConnect::Disk(tree)) = session.tree(open.tree)
    {
        let node = Arc::clone(node);
        task::spawn(async move {
            directory_leases::watch(&node, &tree, &open, lease, LeaseOrigin::Resumed).await
        });
    }
}
