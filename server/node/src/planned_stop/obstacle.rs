//! Why a connection should not be closed yet.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::state::ClusterState;

use crate::connection::Connection;
use crate::session::LocalOpen;

/// A client that cannot reconnect has finished its work once it has been silent for this long.
const WORK_GAP_MAX: Duration = Duration::from_secs(1);
/// A connection with requests that makes no progress for this long is awaited while all others are still served.
const SLOW_AFTER: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StopObstacle {
    /// The number of open files that end with the connection.
    OpenFiles(usize),
    /// A client that cannot reconnect fails at its next request, even between two files.
    WorkWithoutReconnect,
    /// Linux takes the loss of its connection for the end of the directory.
    Listing,
    /// A Mac has only one try for its logon and its reclaims.
    Reconnect,
    RunningRequest,
    UnreadResponses,
    /// A Linux client or a Mac keeps sending requests that it would not repeat.
    NoSilence,
}

impl StopObstacle {
    /// What has to end while all clients are still served.
    pub fn find(connection: &Connection, state: &ClusterState) -> Option<StopObstacle> {
        if connection.is_reconnect_under_way() {
            return Some(StopObstacle::Reconnect);
        }
        let silence = connection.intake.activity().silence;
        if let Some(unanswered) =
            StopObstacle::unanswered(connection).filter(|_| silence >= SLOW_AFTER)
        {
            return Some(unanswered);
        }
        let opens = file_opens(connection);
        let unreclaimable =
            opens.iter().filter(|open| is_lost_with_connection(open, state)).count();
        if unreclaimable > 0 {
            return Some(StopObstacle::OpenFiles(unreclaimable));
        }
        if connection.is_linux_client() {
            return opens.iter().any(|open| is_listing(open)).then_some(StopObstacle::Listing);
        }
        let sessions = connection.sessions();
        let cannot_reconnect = !connection.is_apple_client()
            && sessions.iter().any(|it| it.tree_count() > 0 && !it.has_had_reclaimable_open());
        (cannot_reconnect && silence < WORK_GAP_MAX).then_some(StopObstacle::WorkWithoutReconnect)
    }

    /// A request that is being carried out, or a response that is not sent. Requests that wait for others do not count.
    pub fn unanswered(connection: &Connection) -> Option<StopObstacle> {
        // In this order, because a frame queues its responses before it ends.
        if connection.has_running_request() {
            return Some(StopObstacle::RunningRequest);
        }
        connection.has_unsent_frames().then_some(StopObstacle::UnreadResponses)
    }

    pub fn is_unanswered(self) -> bool {
        matches!(self, StopObstacle::RunningRequest | StopObstacle::UnreadResponses)
    }
}

impl fmt::Display for StopObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StopObstacle::OpenFiles(1) => f.write_str("1 open file that it cannot reclaim"),
            StopObstacle::OpenFiles(count) => {
                write!(f, "{count} open files that it cannot reclaim")
            }
            StopObstacle::WorkWithoutReconnect => f.write_str("at work, and may not reconnect"),
            StopObstacle::Listing => f.write_str("listing a directory"),
            StopObstacle::Reconnect => f.write_str("reconnecting"),
            StopObstacle::RunningRequest => f.write_str("a request is still running"),
            StopObstacle::UnreadResponses => f.write_str("responses are not delivered"),
            StopObstacle::NoSilence => f.write_str("does not fall silent"),
        }
    }
}

/// True if a listing, or the flush before the acknowledgement of a break, may depend on the requests that would be held.
pub(super) fn needs_all_requests(connection: &Connection, state: &ClusterState) -> bool {
    let is_breaking = |open: &LocalOpen| {
        let lease = state.open_by_ref(open.open_ref).and_then(|it| state.lease(it.lease_id()?));
        lease.is_some_and(|(_, lease)| lease.breaking.is_some())
    };
    let is_linux = connection.is_linux_client();
    file_opens(connection).iter().any(|open| is_linux && is_listing(open) || is_breaking(open))
}

fn file_opens(connection: &Connection) -> Vec<Arc<LocalOpen>> {
    connection.sessions().iter().flat_map(|session| session.file_opens()).collect()
}

fn is_listing(open: &LocalOpen) -> bool {
    open.directory && open.state.lock().search.as_ref().is_some_and(|search| !search.end)
}

fn is_lost_with_connection(open: &LocalOpen, state: &ClusterState) -> bool {
    // Only the replicated state knows of resiliency, which is requested after the CREATE.
    let is_resilient =
        || state.open_by_ref(open.open_ref).is_some_and(|it| it.timeout_millis().is_some());
    open.descriptor_access().read && !open.is_reclaimable() && !is_resilient()
}
