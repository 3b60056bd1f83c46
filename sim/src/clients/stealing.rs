//! A client of another user. It tries to reclaim opens of other clients and has all of their ids.

use std::time::Duration;

use holdfast_proto::NtStatus;
use holdfast_proto::msg::Response;
use holdfast_proto::types::{LeaseState, OpenId};

use super::client::Client;
use super::reclaim::reconnect;
use crate::event::ClientEvent;

impl Client {
    /// Tries until the faults are over.
    pub(super) async fn steal(&mut self) {
        while !self.around.is_calm() && !self.around.recorder.is_over() {
            self.ensure_link().await;
            self.at("stealing");
            let volume = self.around.volume_of(self.id);
            if let Some(open) = self.around.shown(volume, &mut self.later) {
                let lease = open.lease.map(|key| (key, LeaseState::RH, 1));
                let asked = self.ask(reconnect(&open, lease), false, self.patience()).await;
                if let Ok((NtStatus::SUCCESS, Response::Create(_))) = asked {
                    let id = OpenId(open.file_id.persistent);
                    let file = open.file;
                    self.tell(ClientEvent::Stolen { open: id, file });
                }
            }
            let think = Duration::from_millis(5 + self.later.below(60));
            self.think(think).await;
        }
    }
}
