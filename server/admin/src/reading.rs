//! Reads of the replicated state for administrators. Without a quorum, they return what the node knows, and since when
//! it has learned nothing new.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::handle::SubmitError;
use holdfast_cluster::ports::Clock;
use holdfast_cluster::raft::StartingView;
use holdfast_cluster::state::State;
use holdfast_host::certificates::date;
use tokio::time::timeout;
use tonic::Status;

use super::refusals::unanswered;
use super::service::Membership;

/// How long a read waits for the leader before it returns what this node knows.
const LEADER_WAIT: Duration = Duration::from_secs(3);
/// How long a read waits if this node has lost the leader already: another one may be about to be elected.
const ELECTION_WAIT: Duration = Duration::from_secs(1);

/// The replicated state, as a node can show it.
pub(super) struct Reading {
    pub state: Arc<State>,
    /// The index of the last entry that the state contains.
    pub applied: u64,
    /// The wall-clock time since which the state may be outdated. None if it is current.
    pub as_of: Option<Duration>,
}

impl Reading {
    /// The time in microseconds since 1970, as messages carry it; 0 for a current state.
    pub fn as_of_micros(&self) -> u64 {
        self.as_of.map_or(0, |time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
    }
}

/// What a node knows until it has joined.
#[derive(Default)]
pub struct BeforeJoin {
    pub view: Arc<StartingView>,
    /// When an earlier process of the node last wrote to its log, on the wall clock.
    pub last_written: Duration,
}

impl BeforeJoin {
    /// Reads the state in the data directory.
    ///
    /// # Errors
    /// The node has no state yet.
    pub(super) fn read(&self) -> Result<Reading, Status> {
        let (state, applied) = self.view.state().ok_or_else(|| {
            Status::unavailable(
                "this node has not joined the cluster yet; `holdfast status` says what it waits for",
            )
        })?;
        Ok(Reading { state, applied, as_of: Some(self.last_written) })
    }
}

/// Reads the state of a node that has joined: the current one if a leader answers in time.
///
/// # Errors
/// The node is shutting down.
pub(super) async fn read(membership: &Membership) -> Result<Reading, Status> {
    let cluster = &membership.cluster;
    let clock = &membership.node.clock;
    let wait = if cluster.node_lease().is_connected() { LEADER_WAIT } else { ELECTION_WAIT };
    let is_current = match timeout(wait, cluster.read_index()).await {
        Ok(Ok(())) => true,
        Ok(Err(SubmitError::Unknown)) | Err(_) => false,
        Ok(Err(error @ SubmitError::Ended)) => return Err(unanswered(error)),
    };
    let as_of = (!is_current).then(|| last_contact(cluster.node_lease().renewed(), &**clock));
    Ok(Reading { state: cluster.state(), applied: cluster.applied(), as_of })
}

/// A duration for people, such as "34 seconds".
pub fn ago(age: Duration) -> String {
    match age.as_secs() {
        1 => "1 second".to_owned(),
        seconds @ 0..120 => format!("{seconds} seconds"),
        seconds @ 120..7_200 => format!("{} minutes", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// A time since 1970 for people, such as "2026-12-23 at 20:51:07 UTC".
pub fn moment(time: Duration) -> String {
    let second = time.as_secs() % 86_400;
    let hour = second / 3_600;
    let minute = second / 60 % 60;
    let second = second % 60;
    format!("{} at {hour:02}:{minute:02}:{second:02} UTC", date(time))
}

/// The wall-clock time at which this node last renewed its lease. The leader had a quorum then.
fn last_contact(renewed: Duration, clock: &dyn Clock) -> Duration {
    clock.wall().saturating_sub(clock.boot().saturating_sub(renewed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_for_people() {
        let told = |seconds| ago(Duration::from_secs(seconds));
        assert_eq!([told(1), told(34), told(600)], ["1 second", "34 seconds", "10 minutes"]);
        assert_eq!([told(7_300), told(200_000)], ["2 hours", "2 days"]);
        assert_eq!(moment(Duration::from_secs(1_800_000_000)), "2027-01-15 at 08:00:00 UTC");
    }
}
