//! Unmounts and releases the device: in order, or as a power cut would.

use std::time::Duration;

use holdfast_device::{DetachMode, DeviceError, MountState};

use super::Volume;
use super::record::{Phase, Record};
use super::stall_watch::StallWatch;
use crate::conflicts::{MountSource, Placement};
use crate::host::Mount;

/// How long an unmount may go without a completed write before it counts as an obstacle, so that another host can take over.
const UNMOUNT_STALL_LIMIT: Duration = Duration::from_secs(5);

impl Volume {
    pub fn detach(&self, mode: DetachMode) -> Result<(), DeviceError> {
        match mode {
            DetachMode::Orderly => self.detach_in_order(),
            DetachMode::Abandon => self.abandon(),
        }
    }

    /// For a helper that stops after its node. Unlike [`Volume::detach`], it leaves an administrator's own mount alone. A
    /// mount that is busy stays for the next node, unless the host is shutting down.
    pub fn detach_at_stop(&self, is_host_stopping: bool) -> Result<(), DeviceError> {
        let is_mounted = || self.record().is_some_and(|record| record.phase == Phase::Mounted);
        if is_mounted() {
            let Err(error) = self.detach_in_order() else { return Ok(()) };
            if is_mounted() && !is_host_stopping {
                return Err(error);
            }
            tracing::warn!(volume = self.id(), %error, "cannot detach in order: abandoning the mount");
        }
        // This also ends an attach that waits for the node's answer, and has no record yet.
        match self.stop_writes()? {
            Some(_) => self.abandon(),
            None => Ok(()),
        }
    }

    fn detach_in_order(&self) -> Result<(), DeviceError> {
        let _change = self.lock_change()?;
        let Some(record) = self.record().filter(|record| record.phase == Phase::Mounted) else {
            // Success means that nothing is left, which an abandon does not promise.
            self.abandon_exclusively()?;
            return self
                .detach_failure
                .lock()
                .clone()
                .map_or(Ok(()), |failure| Err(DeviceError(failure)));
        };
        let placement = self.placement(&record);
        if let Some(mount) = visible_mount(&placement)? {
            let watch = |device| {
                StallWatch::start(self.host, device, |host, device| host.completed_writes(device))
            };
            *self.pending_unmount.lock() = record.device.clone().map(watch);
            let unmounted = sync_and_unmount(&placement, &mount);
            *self.pending_unmount.lock() = None;
            unmounted?;
        }
        self.check_device_unused(&record)?;
        self.repair_before_release(&record)?;
        self.release(&record, DetachMode::Orderly)
    }

    /// The obstacle of an unmount that hangs, although the disk may work.
    pub(super) fn unmount_stall(&self) -> Option<String> {
        self.pending_unmount.lock().as_mut()?.is_stalled(UNMOUNT_STALL_LIMIT).then(|| {
            "The unmount of the volume makes no progress. Check the kernel log. If that lasts, restart the host."
                .to_owned()
        })
    }

    pub(super) fn abandon(&self) -> Result<(), DeviceError> {
        let _change = match self.change.try_lock() {
            Some(change) => change,
            None => {
                // The holder of the lock may be waiting for a query or for suspended I/O.
                self.stop_writes()?;
                self.lock_change()?
            }
        };
        self.abandon_exclusively()
    }

    /// The caller holds the lock for changes.
    pub(super) fn abandon_exclusively(&self) -> Result<(), DeviceError> {
        self.adopt_unrecorded_mount()?;
        let Some(record) = self.stop_writes()? else { return Ok(()) };
        let placement = self.placement(&record);
        if placement.source != MountSource::Command {
            while let Some(mount) = visible_mount(&placement)? {
                // The shutdown has thawed the helper's own mount.
                if record.epoch.is_none() {
                    self.host.thaw(&mount)?;
                }
                self.host.unmount_lazily(&placement.mount_point)?;
            }
        }
        // Nothing is written any more. The record keeps the state unusable, so that the node asks again.
        if let Err(in_use) = self.check_device_unused(&record) {
            *self.detach_failure.lock() = Some(in_use.0);
            return Ok(());
        }
        let released = self.release(&record, DetachMode::Abandon);
        released.inspect_err(|error| *self.detach_failure.lock() = Some(error.0.clone()))
    }

    /// Gives a record to what somebody else has left at the mount point, so that it is followed until it is gone.
    fn adopt_unrecorded_mount(&self) -> Result<(), DeviceError> {
        if self.record().is_some() {
            return Ok(());
        }
        let inspection = self.inspect(None)?;
        if inspection.status.mount == MountState::Detached {
            return Ok(());
        }
        tracing::warn!(volume = self.id(), "detaching a device that Holdfast has not attached");
        let device = inspection.observation.device;
        self.record.lock().set(Record::new(None, Phase::Abandoned, device))
    }

    /// May run beside an attach or detach. Returns the record, unless nothing is attached.
    fn stop_writes(&self) -> Result<Option<Record>, DeviceError> {
        let record = {
            let mut file = self.record.lock();
            self.queries.set_epoch(None);
            let Some(record) = file.get() else { return Ok(None) };
            let record = Record { phase: Phase::Abandoned, ..record };
            file.set(record.clone())?;
            record
        };
        // The shutdown waits for I/O, so that comes first.
        self.driver.fail_suspended_io()?;
        // An administrator's own mount keeps its changes. What a command has mounted may be part of another file system.
        let placement = self.placement(&record);
        if record.epoch.is_some()
            && placement.source != MountSource::Command
            && let Some(mount) = placement.own_mount(&self.host.mount_table()?)
        {
            self.host.shut_down(mount)?;
        }
        Ok(Some(record))
    }

    fn check_device_unused(&self, record: &Record) -> Result<(), DeviceError> {
        record.device.as_deref().map_or(Ok(()), |device| self.host.check_unused(device))
    }

    fn release(&self, record: &Record, mode: DetachMode) -> Result<(), DeviceError> {
        self.driver.release(record.epoch, mode)?;
        let placement = self.placement(record);
        if placement.own_mount(&self.host.mount_table()?).is_some() {
            return Err(DeviceError(format!(
                "{} is still mounted after the detach. The detach command must unmount it, unless the device has a path.",
                placement.mount_point.display()
            )));
        }
        let mut file = self.record.lock();
        self.queries.set_epoch(None);
        file.remove()?;
        *self.detach_failure.lock() = None;
        tracing::info!(volume = self.id(), epoch = record.epoch, ?mode, "detached the volume");
        Ok(())
    }
}

/// Leaves the unmount to the detach command, if a command has mounted the volume.
fn sync_and_unmount(placement: &Placement, mount: &Mount) -> Result<(), DeviceError> {
    if placement.source != MountSource::Command {
        placement.host.thaw(mount)?;
    }
    // An unmount does not report write errors, and ext4 reports a successful sync after a shutdown.
    placement.host.sync(&placement.mount_point)?;
    if !mount.is_writable || !placement.host.is_alive(mount)? {
        return Err(DeviceError(format!(
            "The file system at {} has stopped, and cannot write its changes back. Check the kernel log.",
            placement.mount_point.display()
        )));
    }
    if placement.source != MountSource::Command {
        placement.host.unmount(&placement.mount_point)?;
    }
    Ok(())
}

/// The volume's mount, if there is one. Fails if another mount hides it, which an unmount would hit instead.
fn visible_mount(placement: &Placement) -> Result<Option<Mount>, DeviceError> {
    let table = placement.host.mount_table()?;
    let own = placement.own_mount(&table);
    if own.is_some() && own != table.top_at(&placement.mount_point) {
        return Err(DeviceError(format!(
            "Another file system is mounted over the volume. Run `umount {}` once.",
            placement.mount_point.display()
        )));
    }
    Ok(own.cloned())
}
