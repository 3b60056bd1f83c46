//! A client that only reads. It needs no log entry while it has a lease, so that it keeps reading from its cache
//! when its node is cut off.

use std::time::Duration;

use holdfast_proto::types::LeaseState;

use super::SHARED_FILE_PREFIX;
use super::client::SimClient;
use super::handle::OpenSpec;

impl SimClient {
    /// Reads the first block of the first shared file until the faults are over. Opens the file again as soon as it may
    /// no longer cache it.
    pub(super) async fn run_reader(&mut self) {
        let file = format!("{SHARED_FILE_PREFIX}{}-0", self.context.volume_of(self.id).0);
        let home_node = 1 + u64::from(self.id.0) % self.context.plan.nodes;
        self.preferred_node = home_node;
        while !self.context.have_faults_ended() && !self.context.recorder.has_violation() {
            // After a failure, all readers would otherwise gather on the same node.
            if self.current_node() != home_node && self.extra_random.percent(5) {
                self.drop_connection();
                self.preferred_node = home_node;
            }
            let may_cache = |key| self.leases.lock().state(key).contains(LeaseState::READ);
            let first_handle = self.handles.values().next();
            match first_handle.map(|handle| (handle.id, handle.lease.is_some_and(may_cache))) {
                Some((id, true)) => self.read(id, 0).await,
                Some((id, false)) => _ = self.close(id).await,
                None => _ = self.open(file.clone(), OpenSpec::default()).await,
            }
            let think = Duration::from_millis(1 + self.extra_random.below(20));
            self.think(think).await;
        }
    }
}
