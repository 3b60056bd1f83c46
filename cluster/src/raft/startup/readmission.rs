//! The start of a node whose host gets its storage back by itself after a fence.
//!
//! The previous incarnation must have ended in the log before storage access is restored, and not only with the join. A
//! node that is fenced again and again waits longer each time, because every failover makes its clients wait.

use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::types::Incarnation;
use tokio::time::sleep;

use super::context::{MemberStartup, StartupServices};
use super::error::StartError;
use crate::handle::SubmitError;
use crate::raft::peers::identities::PeerIdentityError;
use crate::state::{IncarnationEnd, NodeRecord, NodeStatus};

/// Where the node's store keeps its [`FenceHistory`].
const HISTORY_KEY: &[u8] = b"node/fence-history";
/// The delay after the second fence. Each further one doubles it.
const FIRST_DELAY: Duration = Duration::from_secs(1);
/// How long a node must have run without a fence for earlier ones to be forgotten.
const STABLE_TIME: Duration = Duration::from_secs(600);
/// How long one attempt to read the current state may take.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a proof that the log has not taken.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl MemberStartup {
    /// Ends the previous incarnation, waits if the node flaps, and lets the host restore its storage.
    pub(super) async fn readmit(
        &self,
        services: &StartupServices,
        max_delay: Duration,
    ) -> Result<(), StartError> {
        // A state that is current once is enough. Clients wait for what follows.
        while let Err(error) = services.submitter.read_index(READ_TIMEOUT).await {
            match error {
                SubmitError::Unknown => tracing::info!("waiting for a quorum to join the cluster"),
                SubmitError::Ended => return Err(StartError::Closed),
            }
        }
        let earlier = self.end_previous_incarnation(services).await?;
        let fenced =
            earlier.filter(|record| record.status != NodeStatus::Ended(IncarnationEnd::Left));
        if let Some(record) = &fenced {
            self.delay_rejoin(record.incarnation, max_delay).await;
        }
        self.ports.storage.restore(fenced.map(|record| record.identity));
        Ok(())
    }

    /// Returns the record of the previous incarnation when the log has its end. `None` if there was no such
    /// incarnation.
    async fn end_previous_incarnation(
        &self,
        services: &StartupServices,
    ) -> Result<Option<NodeRecord>, StartError> {
        let node = self.config.node;
        let latest = || services.submitter.replica.state().node(node).cloned();
        let unfenced = || latest().filter(|record| !record.has_ended());
        while let Some(record) = unfenced() {
            // Only the holder of the same data directory knows that the earlier process has ended.
            if record.identity.data_directory_id.is_some_and(|directory_id| {
                Some(directory_id) != self.config.identity.data_directory_id
            }) {
                return Err(PeerIdentityError::LostDirectory(node.0).into());
            }
            let proof = self.wait_for_previous_incarnation_end(services).await;
            if unfenced().is_some() {
                self.submit_proof(services, record.node_incarnation(node), proof, Vec::new()).await;
            }
            if unfenced().is_some() {
                sleep(RETRY_PAUSE).await;
            }
        }
        Ok(latest())
    }

    /// The history only damps flapping. A store that fails does not keep the node out.
    async fn delay_rejoin(&self, fenced: Incarnation, max_delay: Duration) {
        let kv = &self.ports.kv;
        let stored = kv.get(HISTORY_KEY).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read how often this node was fenced");
            None
        });
        let before = stored.and_then(|bytes| FenceHistory::decode(&bytes)).unwrap_or_default();
        let now = self.ports.clock.wall();
        let history = before.after_fence(fenced, now, max_delay);
        let save = async {
            kv.write(vec![(HISTORY_KEY.to_vec(), Some(history.encode()))]).await?;
            kv.flush().await
        };
        if let Err(error) = save.await {
            tracing::warn!(%error, "cannot record how often this node was fenced");
        }
        let delay = history.remaining_delay(now, max_delay);
        if !delay.is_zero() {
            tracing::warn!(
                fences = history.fences,
                ?delay,
                "this node was fenced repeatedly, and waits before it joins"
            );
            sleep(delay).await;
        }
    }
}

/// The recent fences of this node. Times are wall-clock times, because the history outlasts boots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct FenceHistory {
    /// Fences since the node last ran for [`STABLE_TIME`].
    fences: u64,
    /// The last incarnation that was counted.
    incarnation: u64,
    /// When the node may join after that incarnation, in milliseconds since 1970.
    rejoin_at_millis: u64,
}

impl FenceHistory {
    fn after_fence(self, fenced: Incarnation, now: Duration, max_delay: Duration) -> FenceHistory {
        if self.incarnation == fenced.0 {
            return self;
        }
        let was_stable = now >= Duration::from_millis(self.rejoin_at_millis) + STABLE_TIME;
        let earlier = if was_stable { 0 } else { self.fences };
        let delay = match earlier.checked_sub(1) {
            None => Duration::ZERO,
            Some(doublings) => (FIRST_DELAY * (1 << doublings.min(20))).min(max_delay),
        };
        let rejoin_at_millis = u64::try_from((now + delay).as_millis()).unwrap_or(u64::MAX);
        FenceHistory { fences: earlier.saturating_add(1), incarnation: fenced.0, rejoin_at_millis }
    }

    /// At most `max_delay`, even if the clock was set back.
    fn remaining_delay(&self, now: Duration, max_delay: Duration) -> Duration {
        Duration::from_millis(self.rejoin_at_millis).saturating_sub(now).min(max_delay)
    }

    fn encode(&self) -> Bytes {
        [self.fences, self.incarnation, self.rejoin_at_millis]
            .into_iter()
            .flat_map(u64::to_le_bytes)
            .collect()
    }

    fn decode(bytes: &[u8]) -> Option<FenceHistory> {
        let fields: [[u8; 8]; 3] = bytes.as_chunks().0.try_into().ok()?;
        let [fences, incarnation, rejoin_at_millis] = fields.map(u64::from_le_bytes);
        Some(FenceHistory { fences, incarnation, rejoin_at_millis })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: Duration = Duration::from_secs(20);
    const BEGIN: Duration = Duration::from_secs(1_800_000_000);

    #[test]
    fn a_node_that_flaps_waits_longer_each_time_until_it_has_been_stable() {
        let mut history = FenceHistory::default();
        let mut now = BEGIN;
        let mut delays = Vec::new();
        for (incarnation, uptime) in (1..).zip([60, 60, 60, 60, 60, 60, 60, 599, 600, 60]) {
            now += Duration::from_secs(uptime);
            let stored = history.after_fence(Incarnation(incarnation), now, MAX).encode();
            history = FenceHistory::decode(&stored).unwrap();
            let delay = history.remaining_delay(now, MAX);
            now += delay;
            delays.push(delay.as_secs());
        }
        assert_eq!(delays, [0, 1, 2, 4, 8, 16, 20, 20, 0, 1]);
    }

    #[test]
    fn a_restart_during_the_delay_does_not_prolong_it() {
        let flapping =
            FenceHistory { fences: 4, incarnation: 1, rejoin_at_millis: BEGIN.as_secs() * 1000 };
        let history = flapping.after_fence(Incarnation(2), BEGIN, MAX);
        let later = BEGIN + Duration::from_secs(3);
        let again = history.after_fence(Incarnation(2), later, MAX);
        assert_eq!(again.remaining_delay(later, MAX), Duration::from_secs(5));
        assert_eq!(again.remaining_delay(Duration::ZERO, MAX), MAX);
    }
}
