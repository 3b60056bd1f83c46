//! Connections that share sessions, and so move together or not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{SessionId, VolumeId};

use crate::connection::{Connection, ConnectionId};
use crate::session::Session;

/// Why a group cannot move now. The text is for administrators.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum MoveObstacle {
    #[error("another channel of its session uses another address")]
    OtherChannel,
    #[error("it has a named pipe open")]
    Pipe,
    #[error("its logon is unfinished")]
    Logon,
    #[error("it is reconnecting")]
    Reconnect,
    #[error("a request is still running")]
    RunningRequest,
    #[error("a large request waits")]
    LargeRequest,
    #[error("an earlier stop has left requests unanswered")]
    DroppedRequests,
    #[error("its writes could not be synced")]
    Unsynced,
    #[error("the next node does not serve volume {}", .0.0)]
    Volume(VolumeId),
}

pub(super) struct Group {
    pub connections: Vec<Arc<Connection>>,
    pub sessions: Vec<Arc<Session>>,
}

impl Group {
    /// The groups to which these connections belong, with all of their other connections.
    pub fn all_of(connections: Vec<Arc<Connection>>) -> Vec<Group> {
        let mut seen = BTreeSet::new();
        connections.into_iter().filter_map(|first| Group::around(first, &mut seen)).collect()
    }

    fn around(first: Arc<Connection>, seen: &mut BTreeSet<ConnectionId>) -> Option<Group> {
        let mut connections = Vec::new();
        let mut sessions = BTreeMap::new();
        let mut found = vec![first];
        while let Some(connection) = found.pop() {
            if !seen.insert(connection.id) {
                continue;
            }
            for session in connection.sessions() {
                found.extend(session.connections());
                sessions.insert(session.id, session);
            }
            connections.push(connection);
        }
        let sessions = sessions.into_values().collect();
        (!connections.is_empty()).then_some(Group { connections, sessions })
    }

    /// `volumes` are those of the target. A request or a logon counts once it has made no progress for `patience`.
    pub fn find_obstacle(
        &self,
        state: &ClusterState,
        volumes: &BTreeSet<VolumeId>,
        patience: Duration,
    ) -> Option<MoveObstacle> {
        let entrance = self.connections[0].transit.entrance();
        if self.connections.iter().any(|connection| connection.transit.entrance() != entrance) {
            return Some(MoveObstacle::OtherChannel);
        }
        let mut sessions = self.sessions.iter();
        let mut connections = self.connections.iter();
        sessions.find_map(|session| obstacle_of_session(session, state, volumes)).or_else(|| {
            connections.find_map(|connection| obstacle_of_connection(connection, patience))
        })
    }

    /// True if no request runs or can begin. Some may wait.
    pub fn is_quiet(&self) -> bool {
        // In this order, because only a running request begins a logon.
        self.connections.iter().all(|connection| {
            connection.transit.is_reader_paused()
                && !connection.has_running_request()
                && !connection.has_pending_auth()
        })
    }

    /// True if the group is quiet, no request waits, and none of its sessions is among those with an unfinished create.
    pub fn is_at_rest(&self, creating: &BTreeSet<SessionId>) -> bool {
        let has_frames =
            |connection: &Arc<Connection>| connection.intake.activity().running_frames > 0;
        self.is_quiet()
            && !self.connections.iter().any(has_frames)
            && !self.sessions.iter().any(|session| creating.contains(&session.id))
    }

    pub fn has_unsynced_writes(&self) -> bool {
        let mut opens = self.sessions.iter().flat_map(|session| session.file_opens());
        opens.any(|open| open.descriptor.is_unsynced())
    }
}

fn obstacle_of_session(
    session: &Session,
    state: &ClusterState,
    volumes: &BTreeSet<VolumeId>,
) -> Option<MoveObstacle> {
    let lingering = session.lingering_sessions.get();
    let mut earlier = lingering.into_iter().flat_map(|lingering| lingering.owners.keys());
    if earlier.any(|id| state.session(*id).is_some()) {
        return Some(MoveObstacle::Reconnect);
    }
    let missing = session.volumes().difference(volumes).next().copied();
    missing.map(MoveObstacle::Volume).or(session.has_open_pipe().then_some(MoveObstacle::Pipe))
}

fn obstacle_of_connection(connection: &Connection, patience: Duration) -> Option<MoveObstacle> {
    let is_stalled = connection.intake.activity().silence >= patience;
    if connection.intake.has_dropped_requests() {
        Some(MoveObstacle::DroppedRequests)
    } else if connection.is_reconnect_under_way() {
        Some(MoveObstacle::Reconnect)
    } else if is_stalled && connection.has_pending_auth() {
        Some(MoveObstacle::Logon)
    } else if is_stalled && connection.has_running_request() {
        Some(MoveObstacle::RunningRequest)
    } else {
        let waiting = connection.waiting_requests();
        waiting.iter().any(|request| !request.is_resumable()).then_some(MoveObstacle::LargeRequest)
    }
}
