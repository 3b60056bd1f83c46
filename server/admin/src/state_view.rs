//! Reads of the replicated state for administrators. Without a quorum, they return the local
//! replica and the time since which it may be stale.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::handle::SubmitError;
use holdfast_cluster::ports::Clock;
use holdfast_cluster::raft::StartupView;
use holdfast_cluster::state::ClusterState;
use holdfast_host::certificates::format_date;
use tokio::time::timeout;
use tonic::Status;

use super::refusals::submit_error_status;
use super::service::JoinedNode;

/// How long a read waits for the leader before it falls back to the local replica.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a read waits if this node has lost the leader already: another one may be about to be
/// elected.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// A node's replica of the state, and how current it is.
pub(super) struct StateView {
    pub state: Arc<ClusterState>,
    /// The index of the last entry that the state contains.
    pub applied: u64,
    /// The wall-clock time since which the state may be outdated. None if it is current.
    pub stale_since: Option<Duration>,
}

impl StateView {
    /// `stale_since` in microseconds since the Unix epoch; 0 for a current state.
    pub fn stale_since_micros(&self) -> u64 {
        self.stale_since.map_or(0, |time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
    }
}

/// The state that a node has loaded from its data directory before it has joined.
#[derive(Default)]
pub struct PreJoinState {
    pub view: Arc<StartupView>,
    /// When an earlier process of the node last wrote to its log, on the wall clock.
    pub last_log_write: Duration,
}

impl PreJoinState {
    /// Reads the state in the data directory.
    ///
    /// # Errors
    /// The node has no state yet.
    pub(super) fn read(&self) -> Result<StateView, Status> {
        let (state, applied) = self.view.state().ok_or_else(|| {
            Status::unavailable(
                "this node has not joined the cluster yet; `holdfast status` shows what it waits for",
            )
        })?;
        Ok(StateView { state, applied, stale_since: Some(self.last_log_write) })
    }
}

/// Reads the state of a joined node, which is current if a leader replies in time.
///
/// # Errors
/// The node is shutting down.
pub(super) async fn read(joined: &JoinedNode) -> Result<StateView, Status> {
    let cluster = &joined.cluster;
    let clock = &joined.node.clock;
    let limit =
        if cluster.node_lease().is_connected() { READ_INDEX_TIMEOUT } else { ELECTION_TIMEOUT };
    let is_current = match timeout(limit, cluster.read_index()).await {
        Ok(Ok(())) => true,
        Ok(Err(SubmitError::Unknown)) | Err(_) => false,
        Ok(Err(error @ SubmitError::Ended)) => return Err(submit_error_status(error)),
    };
    let stale_since =
        (!is_current).then(|| last_contact(cluster.node_lease().last_renewal_sent_at(), &**clock));
    Ok(StateView { state: cluster.state(), applied: cluster.applied_index(), stale_since })
}

/// Formats a time since the Unix epoch, such as "2026-12-23 at 20:51:07 UTC".
pub fn format_timestamp(time: Duration) -> String {
    let second = time.as_secs() % 86_400;
    let hour = second / 3_600;
    let minute = second / 60 % 60;
    let second = second % 60;
    format!("{} at {hour:02}:{minute:02}:{second:02} UTC", format_date(time))
}

/// The wall-clock time at which this node last renewed its lease. The leader had a quorum then.
fn last_contact(renewed_at: Duration, clock: &dyn Clock) -> Duration {
    clock.wall().saturating_sub(clock.boot().saturating_sub(renewed_at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_for_people() {
        assert_eq!(
            format_timestamp(Duration::from_secs(1_800_000_000)),
            "2027-01-15 at 08:00:00 UTC"
        );
    }
}
