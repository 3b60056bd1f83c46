//! A client that chooses the timeout of its handles and stays disconnected.

use std::time::Duration;

use holdfast_proto::types::FileTime;

use super::super::history::RoundTime;
use super::worker::WorkloadClient;

/// What a client must find when it reconnects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExpectedHandles {
    /// All of its handles still exist.
    Present,
    /// All of its handles are gone.
    Expired,
}

impl WorkloadClient {
    /// Opens files with handles that outlive the connection by `timeout`, then disconnects.
    pub async fn open_and_disconnect(
        &mut self,
        files: u64,
        timeout: Duration,
    ) -> anyhow::Result<()> {
        self.durable_timeout_ms = timeout.as_millis() as u32;
        self.open_many(&format!("{}-", self.workload.held_prefix(self.id.0)), files).await?;
        self.disconnect();
        self.set_step("asleep");
        Ok(())
    }

    /// Reconnects and tries to reclaim every handle. Returns when the client started to connect, and the wall clock of
    /// its node.
    pub async fn reconnect_and_finish(
        &mut self,
        expected: ExpectedHandles,
    ) -> (RoundTime, Option<FileTime>) {
        self.expects_expiry = expected == ExpectedHandles::Expired;
        let reconnected_at = self.now();
        self.ensure_connected().await;
        let clock = self.link.as_ref().map(|link| link.clock);
        self.finish().await;
        (reconnected_at, clock)
    }
}
