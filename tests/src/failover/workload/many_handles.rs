//! A client that does nothing but hold many handles.

use anyhow::anyhow;
use holdfast_proto::types::LeaseState;

use super::handle::HandlePurpose;
use super::worker::WorkloadClient;

impl WorkloadClient {
    /// Opens `files` files of the client's own with persistent handles.
    pub async fn open_many(&mut self, files: u64) -> anyhow::Result<()> {
        for number in 0..files {
            let file = self.workload.held_file(self.id.0, number);
            let opened = self.open(file.clone(), HandlePurpose::Own, LeaseState::NONE).await;
            opened.ok_or_else(|| anyhow!("{file} cannot be opened"))?;
        }
        Ok(())
    }

    /// Waits until the connection is lost, then reconnects and reclaims every handle.
    pub async fn reclaim_after_disconnect(&mut self) {
        self.wait_for_disconnect().await;
        self.ensure_connected().await;
        self.set_step("has everything");
    }
}
