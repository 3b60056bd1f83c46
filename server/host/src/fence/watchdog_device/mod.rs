//! Fencing by a watchdog device: a node feeds the device only while it holds its lease, and other nodes wait until the
//! device must have reset the host.
//!
//! Unlike a fence method, this observes nothing. Unlike timed fencing, it holds when the process stands still.

mod device;
mod feeder;
#[cfg(test)]
mod tests;

use std::os::unix::fs::FileTypeExt;
use std::time::Duration;

use holdfast_cluster::command::{NodeIdentity, NodeIncarnation};
use rustix::fs::{Access, access};
use tokio::time::{Instant, sleep_until};

use super::error::{FenceMethodError, method_error};
use super::history::{FenceEvidence, FenceRecord};
use super::method::FenceContext;
use crate::config::WatchdogSettings;
pub use feeder::WatchdogFeeder;

/// Within so many timeouts after the end of its lease, a host is reset. The timer can be restarted twice, each time just
/// before it expires: by a thread that stood still between its check of the lease and its write, and by the kernel,
/// which does so when the process dies.
const TIMEOUTS_UNTIL_RESET: u32 = 3;
/// For timers that run slow, and for the reset itself.
const RESET_MARGIN: Duration = Duration::from_secs(1);

/// Waits for the watchdog devices of other hosts. It relies on what their nodes declared when they joined, and not on
/// this node's configuration.
pub(super) struct WatchdogFencer {
    context: FenceContext,
}

impl WatchdogFencer {
    pub(super) fn new(context: FenceContext) -> WatchdogFencer {
        WatchdogFencer { context }
    }

    /// True if the incarnation has a watchdog device. One that shares this host's boot has evidently not been reset.
    pub(super) fn can_rely_on_reset(&self, identity: &NodeIdentity) -> bool {
        identity.watchdog_seconds > 0 && identity.boot_id != self.context.process.boot_id
    }

    /// A node that fences its own earlier incarnation does so before it joins, without a record in the log.
    pub(super) fn is_own_node(&self, incarnation: NodeIncarnation) -> bool {
        incarnation.node == self.context.own_node
    }

    /// Returns when the host must have been reset. Since `lease_revoked_at`, the incarnation has had no lease, and the log
    /// has kept it from getting one.
    pub(super) async fn await_reset(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        lease_revoked_at: Instant,
    ) {
        let timeout = Duration::from_secs(identity.watchdog_seconds.into());
        let wait = timeout * TIMEOUTS_UNTIL_RESET + RESET_MARGIN;
        let requested_at = self.context.clock.wall().saturating_sub(lease_revoked_at.elapsed());
        tracing::warn!(life = ?incarnation, ?wait, "waiting until the watchdog device has reset a node's host");
        sleep_until(lease_revoked_at + wait).await;
        let evidence = FenceEvidence::Watchdog { reset_by: self.context.clock.wall() };
        self.context.history.record_proof(FenceRecord {
            incarnation,
            pid: identity.pid,
            requested_at,
            evidence,
        });
    }
}

/// Tests whether this process could use the device. It is not opened, because that would arm it.
pub(super) fn check_device(settings: &WatchdogSettings) -> Result<(), FenceMethodError> {
    let shown = settings.device.display();
    let metadata = settings.device.metadata().map_err(|error| {
        method_error!(
            "watchdog {shown}: {error}; load its driver, or correct fence.watchdog.device"
        )
    })?;
    if !metadata.file_type().is_char_device() {
        return Err(method_error!(
            "watchdog {shown} is not a device; correct fence.watchdog.device"
        ));
    }
    access(&settings.device, Access::WRITE_OK).map_err(|error| {
        method_error!("watchdog {shown}: {error}; give the device to the node's user")
    })
}
