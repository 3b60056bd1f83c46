//! A client that does nothing but hold many handles.

use anyhow::anyhow;
use holdfast_proto::types::LeaseState;

use super::handle::HandlePurpose;
use super::worker::WorkloadClient;

impl WorkloadClient {
    /// Opens `files` files with persistent handles. Their paths are `prefix` and a number.
    pub async fn open_many(&mut self, prefix: &str, files: u64) -> anyhow::Result<()> {
        // The client does not watch its connection until the fault. If a late keepalive probe ended the connection before, its
        // handles would expire.
        self.is_keepalive_disabled = true;
        for number in 0..files {
            let file = format!("{prefix}{number}");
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
