//! Fencing by a watchdog device: a node feeds the device only while it holds its lease, and other nodes wait until the
//! device must have reset the host.
//!
//! Unlike a fence method, this observes nothing. Unlike timed fencing, it is safe when the process is frozen.

mod arming;
mod device;
mod feeder;
#[cfg(test)]
mod tests;

use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

use holdfast_cluster::command::{NodeIdentity, NodeIncarnation};
use rustix::fs::{Access, access};
use tokio::time::{Instant, sleep_until};

use super::error::{FenceMethodError, method_error};
use super::history::{FenceEvidence, FenceRecord};
use super::method::FenceContext;
use crate::config::WatchdogSettings;
pub use feeder::WatchdogFeeder;

/// A host is reset within this many timeouts after its lease has ended. The timer can be restarted twice, each time
/// just before it expires: by a feeder thread that was paused between its check of the lease and its write, and by the
/// kernel, when the process dies.
const TIMEOUTS_UNTIL_RESET: u32 = 3;
/// Allowance for timers that run slow, and for the reset itself.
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

    /// True if the incarnation declared a watchdog device and does not share this host's boot. If it does, its host has
    /// evidently not been reset.
    pub(super) fn can_rely_on_reset(&self, identity: &NodeIdentity) -> bool {
        identity.watchdog_seconds > 0 && identity.boot_id != self.context.process.boot_id
    }

    /// True for an earlier incarnation of this node. A node fences that before it joins, without a record in the log.
    pub(super) fn is_own_node(&self, incarnation: NodeIncarnation) -> bool {
        incarnation.node == self.context.own_node
    }

    /// Waits until the host must have been reset, and records the proof. The caller guarantees that the incarnation has
    /// had no lease since `lease_revoked_at`, and that the log keeps it from getting one.
    pub(super) async fn await_reset(
        &self,
        incarnation: NodeIncarnation,
        identity: &NodeIdentity,
        lease_revoked_at: Instant,
    ) {
        let timeout = Duration::from_secs(identity.watchdog_seconds.into());
        let wait = timeout * TIMEOUTS_UNTIL_RESET + RESET_MARGIN;
        let requested_at = self.context.clock.wall().saturating_sub(lease_revoked_at.elapsed());
        tracing::warn!(
            node = incarnation.node.0,
            ?wait,
            "waiting until the watchdog device has reset a node's host"
        );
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

/// The time within which the device resets this host after the last feeding, as a node declares it when it joins.
pub fn declared_watchdog_seconds(settings: &WatchdogSettings) -> u32 {
    declared_seconds_by(Path::new("/sys"), settings)
}

fn declared_seconds_by(sysfs: &Path, settings: &WatchdogSettings) -> u32 {
    let identity = device::identity_in_sysfs(sysfs, &settings.device).unwrap_or_default();
    settings.timeout_seconds() * arming::expirations_until_reset(&identity)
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
