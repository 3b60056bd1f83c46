//! A disk that all hosts reach. Its persistent reservation is the fence, and the key carries the epoch.

mod disk;
mod key;
mod nvme;
mod scsi;
mod takeover;

use std::path::{Path, PathBuf};

use holdfast_device::{DetachMode, DeviceError, VolumeGrant};

use self::disk::{CommandError, Disk, DiskState, Reservation};
use self::key::Key;
use self::nvme::NvmeDisk;
use self::scsi::ScsiDisk;
use super::{AttachContext, Claim, Driver, Hold, Observation, Survey};
use crate::FenceTest;
use crate::host::{Host, block_device};

pub struct ReservationDriver {
    host: &'static dyn Host,
    path: PathBuf,
}

impl ReservationDriver {
    pub fn new(host: &'static dyn Host, path: &Path) -> ReservationDriver {
        ReservationDriver { host, path: path.to_owned() }
    }

    /// Looks the disk up anew each time, because its name and its paths can change. Sends no command.
    fn find_disk(&self) -> Result<Box<dyn Disk>, DeviceError> {
        let refusal = |problem: &str| DeviceError(format!("{} {problem}.", self.path.display()));
        let number = self.host.device_number(&self.path).ok_or_else(|| {
            refusal("does not exist, or is not a block device. Connect this host to the storage, or correct the path")
        })?;
        let sysfs = block_device::sysfs_directory(number);
        let name = self.host.kernel_name(number)?;
        if self.host.exists(&sysfs.join("partition")) {
            return Err(refusal(
                "is a partition, but a reservation covers a whole disk. Use the whole disk",
            ));
        }
        if let Some(upper) = self.host.upper_devices(number)?.first() {
            return Err(refusal(&format!(
                "is part of /dev/{upper}. If that is a multipath device, configure its name in /dev/mapper. Otherwise \
                 remove it"
            )));
        }
        if name.starts_with("nvme") {
            return Ok(Box::new(NvmeDisk::new(self.host, &self.path)));
        }
        if self.host.exists(&sysfs.join("device/scsi_disk")) {
            return Ok(Box::new(ScsiDisk::single_path(self.host, name)));
        }
        if !self
            .host
            .read_file(&sysfs.join("dm/uuid"))?
            .is_some_and(|uuid| uuid.starts_with("mpath-"))
        {
            return Err(refusal(
                "has no persistent reservations. Use a whole SCSI disk, a multipath device or an NVMe namespace",
            ));
        }
        let paths = self.host.lower_devices(number)?;
        if paths.iter().any(|path| path.starts_with("nvme")) {
            return Err(refusal(
                "is dm-multipath over NVMe. Use the kernel's native NVMe multipathing",
            ));
        }
        let disk = ScsiDisk::multipath(self.host, paths)
            .ok_or_else(|| refusal("has no paths. Connect this host to the storage"))?;
        Ok(Box::new(disk))
    }

    fn failure(&self, error: &CommandError) -> DeviceError {
        let path = self.path.display();
        DeviceError(match error {
            CommandError::Unsupported => format!(
                "{path} has no persistent reservations. Enable them on the storage, or use another kind of device."
            ),
            _ => format!(
                "Cannot query {path}: {error}. Check this host's connection to the storage."
            ),
        })
    }

    /// Fails if the disk cannot be used with any epoch.
    fn read_usable(&self) -> Result<(Box<dyn Disk>, DiskState), DeviceError> {
        let disk = self.find_disk()?;
        let state = disk.read_state().map_err(|error| self.failure(&error))?;
        match takeover::other_software(disk.as_ref(), &state) {
            Some(problem) => Err(DeviceError(problem)),
            None => Ok((disk, state)),
        }
    }

    /// For a fence that has been seen to work.
    fn verdict(&self, disk: &dyn Disk, evidence: String) -> Result<FenceTest, DeviceError> {
        match disk.is_persistent() {
            Ok(true) => Ok(FenceTest::Proven(evidence)),
            Ok(false) | Err(CommandError::Unsupported) => Ok(FenceTest::Volatile(format!(
                "{evidence} But the storage does not keep reservations through its own restart, after which a fenced \
                 host can write again."
            ))),
            Err(error) => Err(self.failure(&error)),
        }
    }

    fn test_standby(&self) -> Result<FenceTest, DeviceError> {
        let path = self.path.display();
        let (disk, before) = self.read_usable()?;
        if before.reservation.is_none() {
            return Ok(FenceTest::NotTestable(format!("No host has reserved {path} yet.")));
        }
        match disk.probe_write() {
            Err(CommandError::Conflict) => self.verdict(
                disk.as_ref(),
                format!("{path} refuses a write from this host with a reservation conflict."),
            ),
            Err(CommandError::Unsupported) => {
                Ok(FenceTest::NotTestable(format!("{path} does not accept a write without data.")))
            }
            Err(error) => Err(self.failure(&error)),
            Ok(()) => Err(DeviceError(format!(
                "{path} is reserved, but accepts a write from this host. That is expected only if this host had the \
                 volume last and no host has it now. Otherwise the fence does not work: check that each host has an \
                 initiator name of its own, and that the storage enforces reservations."
            ))),
        }
    }
}

/// Only an answer of the disk takes a mount away. After a failed query, another path or a later attempt may still work,
/// and the disk refuses the writes of a fenced mount anyway.
fn hold_of(disk: &dyn Disk, state: Result<&DiskState, &CommandError>, key: Key) -> Hold {
    let own = Reservation { key, kind: disk.reservation_type() };
    match state {
        Ok(state) if state.reservation == Some(own) => match disk.check_paths() {
            Err(CommandError::Conflict) => Hold::Lost,
            _ => Hold::Held,
        },
        Err(CommandError::Failed(_)) => Hold::Unknown,
        Ok(_) | Err(CommandError::Conflict | CommandError::Unsupported) => Hold::Lost,
    }
}

impl Driver for ReservationDriver {
    fn observe(&self, claim: Option<Claim>) -> Result<Observation, DeviceError> {
        let key = claim.map(Key::of).transpose()?;
        let (hold, obstacle) = match self.find_disk() {
            // The link to a disk disappears for a moment when udev examines it again.
            Err(error) => (Hold::Unknown, Some(error.0)),
            Ok(disk) => {
                let state = disk.read_state();
                let hold =
                    key.map_or(Hold::Lost, |key| hold_of(disk.as_ref(), state.as_ref(), key));
                let obstacle = match &state {
                    Ok(state) => takeover::other_software(disk.as_ref(), state),
                    Err(error) => Some(self.failure(error).0),
                };
                (hold, obstacle)
            }
        };
        Ok(Observation {
            device: Some(self.path.clone()),
            hold,
            obstacle,
            size_bytes: self.host.size_bytes(&self.path),
            ..Observation::default()
        })
    }

    fn own_disk(&self) -> Option<PathBuf> {
        self.host.device_number(&self.path).map(|_| self.path.clone())
    }

    fn probe(&self, disk: &Path) -> Result<(), DeviceError> {
        self.host.probe(disk)
    }

    fn survey(&self) -> Survey {
        let problem =
            if self.host.is_root() { self.read_usable().err() } else { self.find_disk().err() };
        Survey {
            is_readable: self.host.is_root() && problem.is_none(),
            problems: problem.into_iter().map(|error| error.0).collect(),
            device: Some(self.path.clone()),
            risks: Vec::new(),
        }
    }

    fn acquire(&self, grant: VolumeGrant, context: &dyn AttachContext) -> Result<(), DeviceError> {
        let disk = self.find_disk()?;
        // Dirty blocks of an earlier mount must meet the fence now, instead of being written under the new key.
        self.host.drop_cache(&self.path)?;
        context.record_start()?;
        takeover::take(disk.as_ref(), grant)
    }

    fn belongs_to_other_cluster(&self, grant: VolumeGrant) -> bool {
        let is_foreign = |(disk, state): (Box<dyn Disk>, DiskState)| {
            takeover::other_cluster(disk.as_ref(), &state, grant).is_some()
        };
        self.read_usable().is_ok_and(is_foreign)
    }

    fn adopt(&self, earlier: Claim, claim: Claim) -> Result<(), DeviceError> {
        let disk = self.find_disk()?;
        takeover::renew(disk.as_ref(), earlier, claim)
    }

    /// The reservation stays, so that the disk still refuses older epochs.
    fn release(&self, _: Option<u64>, _: DetachMode) -> Result<(), DeviceError> {
        Ok(())
    }

    fn test_fence(&self, claim: Option<Claim>) -> Result<FenceTest, DeviceError> {
        let Some(claim) = claim else { return self.test_standby() };
        let path = self.path.display();
        let epoch = claim.epoch;
        let (disk, state) = self.read_usable()?;
        if hold_of(disk.as_ref(), Ok(&state), Key::of(claim)?) != Hold::Held {
            return Err(DeviceError(format!(
                "This host has attached {path} with epoch {epoch}, but does not hold its reservation. Unless the volume \
                 is moving, check whether the storage has restarted or other software has cleared the reservation."
            )));
        }
        self.verdict(
            disk.as_ref(),
            format!("This host holds the reservation of {path}, with epoch {epoch}."),
        )
    }
}
