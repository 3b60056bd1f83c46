//! A client that only reads. It needs no log entry while it has a lease, so that it goes on reading from its cache when
//! its node is cut off.

use std::time::Duration;

use holdfast_proto::types::LeaseState;

use super::SHARED;
use super::client::Client;
use super::handle::How;

impl Client {
    /// Reads the first block of the first shared file until the faults are over. Opens the file again as soon as it may
    /// no longer cache it.
    pub(super) async fn keep_reading(&mut self) {
        let file = format!("{SHARED}{}-0", self.around.volume_of(self.id).0);
        let home = 1 + u64::from(self.id.0) % self.around.plan.nodes;
        self.favourite = home;
        while !self.around.is_calm() && !self.around.recorder.is_over() {
            // After a failure, all readers would otherwise gather on the same node.
            if self.node() != home && self.later.percent(5) {
                self.drop_link();
                self.favourite = home;
            }
            let may_cache = |key| self.leases.lock().state(key).contains(LeaseState::READ);
            let held = self.handles.values().next();
            match held.map(|handle| (handle.id, handle.lease.is_some_and(may_cache))) {
                Some((id, true)) => self.read(id, 0).await,
                Some((id, false)) => _ = self.close(id).await,
                None => _ = self.open(file.clone(), How::default()).await,
            }
            let think = Duration::from_millis(1 + self.later.below(20));
            self.think(think).await;
        }
    }
}
