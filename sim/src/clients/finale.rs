//! The end of a client's run, after the faults. The client must be able to reclaim every handle through another
//! node. It reads everything once more and closes it. A client that logs on after that must be served, too.

use super::client::Client;
use super::handle::How;
use super::io::LockAct;
use crate::event::{ClientEvent, HandleId};
use crate::plan::Role;
use holdfast_client::Exchange;

impl Client {
    /// The client's whole run.
    pub async fn run(mut self) {
        let role = self.around.plan.role_of(self.id.0);
        match role {
            None => {
                self.work().await;
                self.write_at_last().await;
            }
            Some(Role::Names) => self.keep_names().await,
            Some(Role::Watches) => self.watch_names().await,
            Some(Role::Shows) => self.show_names().await,
            Some(Role::Steals) => self.steal().await,
            Some(Role::Moves) => self.move_about().await,
            Some(Role::Quarrels) => self.quarrel().await,
            Some(Role::Reads) => self.keep_reading().await,
            Some(Role::Probes) => self.probe_nodes().await,
        }
        self.leave_for_another_node().await;
        self.read_everything().await;
        self.close_everything().await;
        self.at("done");
        self.tell(ClientEvent::Done { finished: true, why: String::new() });
        if role.is_none() {
            self.come_again().await;
        }
    }

    /// Logs on again, and creates, writes and closes a new file. The client has not ended until this succeeds,
    /// although it has reported its end. An attempt may fail with its node. The next one uses another name,
    /// because the outcome of the last one is unknown.
    async fn come_again(&mut self) {
        while !self.around.recorder.is_over() && !self.make_a_file().await {
            self.at("without a new file");
            self.pause_before_retry().await;
        }
        self.wait_for_itself().await;
        self.use_two_nodes().await;
        self.lose_channels().await;
        self.page_through_nodes().await;
        self.hang_up();
    }

    async fn make_a_file(&mut self) -> bool {
        self.names += 1;
        let file = format!("own-{}-{}", self.id.0, self.names);
        let how = How { exclusive: true, ..How::default() };
        let Some(handle) = self.open(file, how).await else { return false };
        let is_written = self.write(handle, 0).await;
        self.close(handle).await && is_written
    }

    /// Writes once, even if the faults left no time for it: after the faults a write must succeed.
    async fn write_at_last(&mut self) {
        if let Some(id) = self.handles.keys().next().copied() {
            self.write(id, 0).await;
        }
    }

    async fn leave_for_another_node(&mut self) {
        self.at("leaving");
        let last = match self.node() {
            0 => self.favourite,
            node => node,
        };
        self.drop_link();
        self.favourite = last % self.around.plan.nodes + 1;
        self.ensure_link().await;
    }

    async fn read_everything(&mut self) {
        let files = self.handles.values().filter(|handle| !handle.how.directory);
        let shared: Vec<(HandleId, bool)> =
            files.map(|handle| (handle.id, handle.how.exclusive)).collect();
        for (id, exclusive) in shared {
            self.flush(id).await;
            let blocks = if exclusive { 1 } else { self.around.plan.workload.blocks };
            for block in 0..blocks {
                self.read(id, block).await;
            }
        }
    }

    async fn close_everything(&mut self) {
        let handles: Vec<HandleId> = self.handles.keys().copied().collect();
        for id in handles {
            let locks: Vec<u32> =
                self.handles.get(&id).into_iter().flat_map(|handle| handle.locks.clone()).collect();
            for block in locks {
                self.lock(id, block, LockAct::Unlock).await;
            }
            self.close(id).await;
        }
        self.hang_up();
    }

    fn hang_up(&mut self) {
        if let Some(link) = self.link.take() {
            link.connection.close();
        }
    }
}
