//! Proves by I/O that this host's disk works. A standby would otherwise find out when it is needed.

use std::path::PathBuf;
use std::time::Duration;

use holdfast_device::DeviceError;

use super::Volume;
use crate::host::{self, Instant, block_device};

/// How long a probe may wait while the disk completes nothing else either. A disk that is only busy is never blamed.
const STALL_LIMIT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct DiskProbe {
    pending: Option<PendingRead>,
    /// Of the last probe that has ended.
    failure: Option<DeviceError>,
}

struct PendingRead {
    disk: PathBuf,
    /// The disk's count of completed requests, and since when it is known to have that value.
    completed: Option<u64>,
    since: Instant,
}

impl PendingRead {
    fn is_stalled(&mut self, completed: Option<u64>, now: Instant) -> bool {
        if completed != self.completed {
            (self.completed, self.since) = (completed, now);
        }
        now - self.since >= STALL_LIMIT
    }
}

impl Volume {
    /// To be called about once a second, by one thread, which it blocks for as long as the disk does.
    pub fn probe_disk(&self) {
        let failure = self.driver.own_disk().and_then(|disk| {
            let completed = block_device::completed_requests(&disk);
            let pending = PendingRead { disk: disk.clone(), completed, since: host::now() };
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
        let completed = block_device::completed_requests(&pending.disk);
        pending.is_stalled(completed, host::now()).then(|| {
            let disk = pending.disk.display();
            format!("The disk {disk} does not respond. Check the disk, its connection and the kernel log.")
        })
    }

    /// The obstacle of a standby whose disk hangs, which may hold up its inspections too.
    pub fn standby_stall(&self) -> Option<String> {
        self.disk_stall().filter(|_| !self.is_attached())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_probe_is_a_stall_only_while_the_disk_completes_nothing() {
        let start = host::now();
        let mut read = PendingRead { disk: PathBuf::new(), completed: Some(0), since: start };
        let mut is_stalled = |completed, seconds| {
            read.is_stalled(Some(completed), start + Duration::from_secs(seconds))
        };
        assert!(!is_stalled(0, 2));
        assert!(!is_stalled(1, 4));
        assert!(!is_stalled(2, 60));
        assert!(is_stalled(2, 63));
        assert!(!is_stalled(3, 64));
    }
}
