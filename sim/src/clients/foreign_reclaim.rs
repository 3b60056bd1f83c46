//! A client of another user. It tries to reclaim opens of other clients and has all of their ids.

use std::time::Duration;

use holdfast_proto::NtStatus;
use holdfast_proto::msg::Response;
use holdfast_proto::types::{LeaseState, OpenId};

use super::client::SimClient;
use super::reclaim::reconnect_request;
use crate::event::ClientEvent;

impl SimClient {
    /// Tries until the faults are over.
    pub(super) async fn run_foreign_reclaimer(&mut self) {
        while !self.context.have_faults_ended() && !self.context.recorder.has_violation() {
            self.ensure_connected().await;
            self.set_activity("stealing");
            let volume = self.context.volume_of(self.id);
            if let Some(open) = self.context.random_published_open(volume, &mut self.extra_random) {
                let lease = open.lease.map(|key| (key, LeaseState::RH, 1));
                let result = self.request(reconnect_request(&open, lease), self.timeouts()).await;
                if let Ok((NtStatus::SUCCESS, Response::Create(_))) = result {
                    let id = OpenId(open.file_id.persistent);
                    let file = open.file;
                    self.record(ClientEvent::ForeignOpenReclaimed { open: id, file });
                }
            }
            let think = Duration::from_millis(5 + self.extra_random.below(60));
            self.think(think).await;
        }
    }
}
