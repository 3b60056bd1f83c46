//! One volume on this host, inside the helper: its driver, its mount, and the record that ties the mount to an epoch.

mod attach;
mod comparison;
mod detach;
mod disk_probe;
mod queries;
mod record;
mod stall_watch;
mod supervision;

use std::path::Path;
use std::time::Duration;

use holdfast_device::{
    CopyPolicy, DeviceError, DeviceKind, DeviceStatus, DiskFinding, DiskMark, MountState,
    OwnershipAnswer,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

pub use self::comparison::SliceOutcome;
use self::disk_probe::DiskProbe;
use self::queries::Queries;
use self::record::{Record, RecordFile};
use self::stall_watch::StallWatch;
use self::supervision::{Activity, Review};
use crate::conflicts::{self, MountSource, Placement};
use crate::driver::{self, Driver, Hold, Observation};
use crate::host::{Host, MountTable, Superblock};
use crate::{FenceTest, MovingVolume};

/// How long an attach or detach waits for another one, which may hang with the storage.
const CHANGE_WAIT_LIMIT: Duration = Duration::from_secs(30);

pub struct Volume {
    host: &'static dyn Host,
    settings: MovingVolume,
    driver: Box<dyn Driver>,
    pub queries: Queries,
    /// Held throughout an attach, a detach or a reconnect. No other lock that they take is held across a call that waits.
    change: Mutex<()>,
    /// Also held while the epoch of `queries` is withdrawn or checked, so that an abandoned attach cannot complete.
    record: Mutex<RecordFile>,
    /// From the last attach. An inspection does not read the device, whose I/O may be suspended.
    superblock: Mutex<Option<Superblock>>,
    /// Why the last detach has left the device attached.
    detach_failure: Mutex<Option<String>>,
    /// Watches the writes of the orderly unmount that is in progress.
    pending_unmount: Mutex<Option<StallWatch>>,
    review: Mutex<Option<Review>>,
    activity: Mutex<Activity>,
    /// The query that the helper has raised in place of DRBD's handler.
    own_query: Mutex<Option<oneshot::Receiver<OwnershipAnswer>>>,
    disk_probe: Mutex<DiskProbe>,
    /// Held by the thread that follows the comparison of a slice and its repair.
    comparison: Mutex<()>,
}

/// The result of an inspection, with what an attach or detach needs beyond the status.
struct Inspection {
    status: DeviceStatus,
    observation: Observation,
}

impl Volume {
    /// Touches neither the device nor the mount.
    pub fn open(
        host: &'static dyn Host,
        settings: MovingVolume,
        directory: &Path,
    ) -> Result<Volume, DeviceError> {
        let driver = driver::for_volume(host, &settings)?;
        host.load_modules();
        Volume::with_driver(host, settings, driver, directory)
    }

    fn with_driver(
        host: &'static dyn Host,
        settings: MovingVolume,
        driver: Box<dyn Driver>,
        directory: &Path,
    ) -> Result<Volume, DeviceError> {
        let record = RecordFile::open(host, directory, settings.id)?;
        let epoch = record.get().and_then(|record| record.mounted_epoch());
        Ok(Volume {
            host,
            settings,
            driver,
            queries: Queries::new(epoch, host.random_number()?),
            change: Mutex::new(()),
            record: Mutex::new(record),
            superblock: Mutex::new(None),
            detach_failure: Mutex::new(None),
            pending_unmount: Mutex::new(None),
            review: Mutex::new(None),
            activity: Mutex::new(Activity::new(host.now())),
            own_query: Mutex::new(None),
            disk_probe: Mutex::default(),
            comparison: Mutex::new(()),
        })
    }

    pub fn id(&self) -> u64 {
        self.settings.id
    }

    pub fn is_drbd_resource(&self, name: &str) -> bool {
        matches!(&self.settings.device.kind, DeviceKind::Drbd { resource } if resource == name)
    }

    pub fn status(&self) -> Result<DeviceStatus, DeviceError> {
        loop {
            // An attach or detach that has advanced meanwhile makes the parts of an inspection disagree.
            let record = self.record();
            let inspection = self.inspect(record.as_ref());
            if self.record() == record {
                return Ok(inspection?.status);
            }
        }
    }

    /// Does nothing during an attach or detach, which may have disconnected on purpose. The node asks again.
    pub fn reconnect(
        &self,
        policy: CopyPolicy,
        mark: Option<DiskMark>,
    ) -> Result<Option<DiskFinding>, DeviceError> {
        let Some(_change) = self.change.try_lock() else { return Ok(None) };
        // A new connection would make the peer wait for this disk again, and DRBD's commands would hang with it.
        if self.disk_stall().is_some() {
            return Ok(None);
        }
        self.driver.reconnect(policy, mark)
    }

    pub fn test_fence(&self) -> Result<FenceTest, DeviceError> {
        match self.record() {
            Some(record) if record.mounted_epoch().is_none() => {
                let reason = "This host is attaching or detaching the volume. Try again later.";
                Ok(FenceTest::NotTestable(reason.to_owned()))
            }
            record => self.driver.test_fence(record.and_then(|record| record.claim())),
        }
    }

    /// True if it is for the log to decide whether the device writes without its peer.
    pub fn may_ask_to_write_alone(&self) -> Result<bool, DeviceError> {
        Ok(self.queries.epoch().is_some() && self.driver.could_write_alone()?)
    }

    /// True from the first change of an attach until the device has been released.
    pub fn is_attached(&self) -> bool {
        self.record().is_some()
    }

    fn record(&self) -> Option<Record> {
        self.record.lock().get()
    }

    fn lock_change(&self) -> Result<MutexGuard<'_, ()>, DeviceError> {
        self.host.lock_within(&self.change, CHANGE_WAIT_LIMIT).ok_or_else(|| {
            let problem = "An earlier attach or detach has not finished. Check the storage and the kernel log.";
            DeviceError(problem.to_owned())
        })
    }

    fn placement(&self, record: &Record) -> Placement {
        Placement {
            host: self.host,
            mount_point: self.host.resolve(&self.settings.mount_point),
            source: MountSource::of(&self.settings.device.kind, record.device.clone()),
            mount_device: record.mount_device,
        }
    }

    fn observe(&self, record: Option<&Record>) -> Result<Observation, DeviceError> {
        // An adoption changes the device from the earlier claim to the new one, so they are tried in that order.
        let earlier = record.and_then(|record| record.earlier_claim);
        let observation = match earlier.map(|claim| self.driver.observe(Some(claim))).transpose()? {
            Some(observation) if observation.hold != Hold::Lost => observation,
            _ => self.driver.observe(record.and_then(Record::claim))?,
        };
        self.activity.lock().note_suspension(observation.is_suspended, self.host.now());
        Ok(observation)
    }

    fn inspect(&self, record: Option<&Record>) -> Result<Inspection, DeviceError> {
        let observation = self.observe(record)?;
        let placement = Placement {
            host: self.host,
            mount_point: self.host.resolve(&self.settings.mount_point),
            source: MountSource::of(&self.settings.device.kind, observation.device.clone()),
            mount_device: record.and_then(|record| record.mount_device),
        };
        let table = self.host.mount_table()?;
        let superblock = self.superblock.lock().clone();
        let mut obstacles = self.reviewed_problems();
        obstacles.extend(conflicts::find(&placement, &table, superblock.as_ref())?);
        // A failed detach leaves the device in a state that the driver would take for a fault of its own.
        obstacles.extend(self.detach_failure.lock().clone());
        obstacles.extend(self.disk_obstacle());
        obstacles.extend(observation.obstacle.clone());
        obstacles.extend(self.unmount_stall());
        let status = DeviceStatus {
            mount: mount_state(record, &observation, &placement, &table)?,
            obstacle: obstacles.into_iter().next(),
            copies: observation.copies,
            is_confirmed_by_peer: observation.is_confirmed_by_peer,
            size_bytes: observation.size_bytes,
        };
        Ok(Inspection { status, observation })
    }
}

fn mount_state(
    record: Option<&Record>,
    observation: &Observation,
    placement: &Placement,
    table: &MountTable,
) -> Result<MountState, DeviceError> {
    let mount = placement.own_mount(table);
    if record.is_none() && mount.is_none() && !observation.is_suspended {
        return Ok(MountState::Detached);
    }
    let (Some(epoch), Some(mount)) = (record.and_then(Record::mounted_epoch), mount) else {
        return Ok(MountState::Unusable);
    };
    let is_visible = table.top_at(&placement.mount_point) == Some(mount);
    if observation.hold == Hold::Lost || !mount.is_writable || !is_visible {
        return Ok(MountState::Unusable);
    }
    // The probe could wait for suspended I/O.
    if observation.is_suspended || placement.host.is_alive(mount)? {
        return Ok(MountState::Mounted { epoch });
    }
    Ok(MountState::Unusable)
}

#[cfg(test)]
mod tests;
