//! Proves by I/O that this host's disk works. A standby would otherwise find out when it is needed.

use std::time::Duration;

use holdfast_device::DeviceError;

use super::Volume;
use super::stall_watch::StallWatch;

/// How long a probe may wait while the disk completes nothing else either. A disk that is only busy is never blamed.
const STALL_LIMIT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct DiskProbe {
    pending: Option<StallWatch>,
    /// Of the last probe that has ended.
    failure: Option<DeviceError>,
}

impl Volume {
    /// To be called about once a second, by one thread, which it blocks for as long as the disk does.
    pub fn probe_disk(&self) {
        let failure = self.driver.own_disk().and_then(|disk| {
            let pending = StallWatch::start(self.host, disk.clone(), |host, disk| {
                host.completed_requests(disk)
            });
            self.disk_probe.lock().pending = Some(pending);
            self.driver.probe(&disk).err()
        });
        *self.disk_probe.lock() = DiskProbe { pending: None, failure };
    }

    /// Why this host's disk is unusable, by the probes so far. Never waits for one.
    pub(super) fn disk_obstacle(&self) -> Option<String> {
        self.disk_stall().or_else(|| {
            let failure = self.disk_probe.lock().failure.clone()?;
            Some(format!(
                "The disk fails: {failure} Check it and the kernel log. Repair or replace the disk."
            ))
        })
    }

    /// The obstacle of a disk that hangs.
    pub(super) fn disk_stall(&self) -> Option<String> {
        let mut probe = self.disk_probe.lock();
        let pending = probe.pending.as_mut()?;
        pending.is_stalled(STALL_LIMIT).then(|| {
            let disk = pending.device.display();
            format!("The disk {disk} does not respond. Check the disk, its connection and the kernel log.")
        })
    }

    /// The obstacle of a standby whose disk hangs, which may hold up its inspections too.
    pub fn standby_stall(&self) -> Option<String> {
        self.disk_stall().filter(|_| !self.is_attached())
    }
}
