//! The end of a client's run, after the faults. The client must be able to reclaim every handle through another
//! node. It reads everything once more and closes it. A client that logs on after that must be served, too.

use super::client::SimClient;
use super::handle::OpenSpec;
use super::io::LockAction;
use crate::event::{ClientEvent, SimHandleId};
use crate::plan::ClientRole;
use holdfast_client::SmbConnection;

impl SimClient {
    /// The client's whole run.
    pub async fn run(mut self) {
        let role = self.context.plan.role_of(self.id.0);
        match role {
            None => {
                self.run_workload().await;
                self.write_after_faults().await;
            }
            Some(ClientRole::NameChanger) => self.run_name_changer().await,
            Some(ClientRole::Watcher) => self.run_watcher().await,
            Some(ClientRole::DirectoryPoller) => self.run_directory_poller().await,
            Some(ClientRole::ForeignReclaimer) => self.run_foreign_reclaimer().await,
            Some(ClientRole::AppInstanceMover) => self.run_app_instance_mover().await,
            Some(ClientRole::NameContender) => self.run_name_conflicts().await,
            Some(ClientRole::Reader) => self.run_reader().await,
            Some(ClientRole::Prober) => self.run_prober().await,
        }
        self.move_to_next_node().await;
        self.read_everything().await;
        self.close_everything().await;
        self.set_activity("done");
        self.record(ClientEvent::Done { finished: true, reason: String::new() });
        if role.is_none() {
            self.run_final_checks().await;
        }
    }

    /// Logs on again, and creates, writes and closes a new file. The client has not ended until this succeeds,
    /// although it has reported its end. An attempt may fail with its node. The next one uses another name,
    /// because the outcome of the last one is unknown.
    async fn run_final_checks(&mut self) {
        while !self.context.recorder.has_violation() && !self.create_and_write_file().await {
            self.set_activity("without a new file");
            self.pause_before_retry().await;
        }
        self.test_dependent_requests().await;
        self.test_two_nodes().await;
        self.test_channel_loss().await;
        self.test_paged_listing().await;
        self.disconnect();
    }

    async fn create_and_write_file(&mut self) -> bool {
        self.name_counter += 1;
        let file = format!("own-{}-{}", self.id.0, self.name_counter);
        let spec = OpenSpec { create_new: true, ..OpenSpec::default() };
        let Some(handle) = self.open(file, spec).await else { return false };
        let is_written = self.write(handle, 0).await;
        self.close(handle).await && is_written
    }

    /// Writes once, even if the faults left no time for it: after the faults a write must succeed.
    async fn write_after_faults(&mut self) {
        if let Some(id) = self.handles.keys().next().copied() {
            self.write(id, 0).await;
        }
    }

    async fn move_to_next_node(&mut self) {
        self.set_activity("leaving");
        let last = match self.current_node() {
            0 => self.preferred_node,
            node => node,
        };
        self.drop_connection();
        self.preferred_node = last % self.context.plan.nodes + 1;
        self.ensure_connected().await;
    }

    async fn read_everything(&mut self) {
        let files = self.handles.values().filter(|handle| !handle.spec.directory);
        let open_files: Vec<(SimHandleId, bool)> =
            files.map(|handle| (handle.id, handle.spec.create_new)).collect();
        for (id, exclusive) in open_files {
            self.flush(id).await;
            let blocks = if exclusive { 1 } else { self.context.plan.workload.blocks };
            for block in 0..blocks {
                self.read(id, block).await;
            }
        }
    }

    async fn close_everything(&mut self) {
        let handles: Vec<SimHandleId> = self.handles.keys().copied().collect();
        for id in handles {
            let locks: Vec<u32> =
                self.handles.get(&id).into_iter().flat_map(|handle| handle.locks.clone()).collect();
            for block in locks {
                self.lock(id, block, LockAction::Unlock).await;
            }
            self.close(id).await;
        }
        self.disconnect();
    }

    fn disconnect(&mut self) {
        if let Some(session) = self.session.take() {
            session.connection.close();
        }
    }
}
