//! A disk that all hosts reach. Its persistent reservation is the fence, and the key carries the epoch.

mod disk;
mod nvme;
mod scsi;
mod takeover;

use std::path::{Path, PathBuf};

use holdfast_device::{DetachMode, DeviceError, VolumeGrant};

use self::disk::{CommandError, Disk, DiskState, Key, Reservation};
use self::nvme::NvmeDisk;
use self::scsi::ScsiDisk;
use super::{AttachContext, Claim, Driver, Observation, Survey};
use crate::FenceTest;
use crate::host::{block_device, is_root, system_file};

pub struct ReservationDriver {
    path: PathBuf,
}

impl ReservationDriver {
    pub fn new(path: &Path) -> ReservationDriver {
        ReservationDriver { path: path.to_owned() }
    }

    /// Looks the disk up anew each time, because its name and its paths can change. Sends no command.
    fn find_disk(&self) -> Result<Box<dyn Disk>, DeviceError> {
        let refusal = |problem: &str| DeviceError(format!("{} {problem}.", self.path.display()));
        let number = block_device::number(&self.path).ok_or_else(|| {
            refusal("does not exist, or is not a block device. Connect this host to the storage, or correct the path")
        })?;
        let sysfs = block_device::sysfs_directory(number);
        let name = block_device::kernel_name(number)?;
        if system_file::exists(&sysfs.join("partition")) {
            return Err(refusal(
                "is a partition, but a reservation covers a whole disk. Use the whole disk",
            ));
        }
        if let Some(upper) = block_device::upper_devices(number)?.first() {
            return Err(refusal(&format!(
                "is part of /dev/{upper}. If that is a multipath device, configure its name in /dev/mapper. Otherwise \
                 remove it"
            )));
        }
        if name.starts_with("nvme") {
            return Ok(Box::new(NvmeDisk::new(&self.path)));
        }
        if system_file::exists(&sysfs.join("device/scsi_disk")) {
            return Ok(Box::new(ScsiDisk::single_path(name)));
        }
        if !system_file::read(&sysfs.join("dm/uuid"))?
            .is_some_and(|uuid| uuid.starts_with("mpath-"))
        {
            return Err(refusal(
                "has no persistent reservations. Use a whole SCSI disk, a multipath device or an NVMe namespace",
            ));
        }
        let paths = block_device::lower_devices(number)?;
        if paths.iter().any(|path| path.starts_with("nvme")) {
            return Err(refusal(
                "is dm-multipath over NVMe. Use the kernel's native NVMe multipathing",
            ));
        }
        let disk = ScsiDisk::multipath(paths)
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
        match takeover::foreign_key(disk.as_ref(), &state) {
            Some(problem) => Err(DeviceError(problem)),
            None => Ok((disk, state)),
        }
    }

    fn is_held(&self, epoch: Option<u64>) -> Result<bool, DeviceError> {
        let (disk, state) = self.read_usable()?;
        let Some(epoch) = epoch else { return Ok(false) };
        let own = Reservation { key: Key::of_epoch(epoch)?, kind: disk.reservation_type() };
        if state.reservation != Some(own) {
            return Ok(false);
        }
        match disk.check_paths() {
            Ok(()) => Ok(true),
            Err(CommandError::Conflict) => Ok(false),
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
            Err(CommandError::Conflict) => Ok(FenceTest::Proven(format!(
                "{path} refuses a write from this host with a reservation conflict."
            ))),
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

impl Driver for ReservationDriver {
    /// A mount whose reservation cannot be read counts as lost.
    fn observe(&self, claim: Option<Claim>) -> Result<Observation, DeviceError> {
        let held = self.is_held(claim.map(|claim| claim.epoch));
        Ok(Observation {
            device: Some(self.path.clone()),
            is_held: held == Ok(true),
            obstacle: held.err().map(|error| error.0),
            size_bytes: block_device::size_bytes(&self.path),
            ..Observation::default()
        })
    }

    fn own_disk(&self) -> Option<PathBuf> {
        block_device::number(&self.path).map(|_| self.path.clone())
    }

    fn survey(&self) -> Survey {
        let problem = if is_root() { self.read_usable().err() } else { self.find_disk().err() };
        Survey {
            is_readable: is_root() && problem.is_none(),
            problems: problem.into_iter().map(|error| error.0).collect(),
            device: Some(self.path.clone()),
        }
    }

    fn acquire(&self, grant: VolumeGrant, context: &dyn AttachContext) -> Result<(), DeviceError> {
        let disk = self.find_disk()?;
        // Dirty blocks of an earlier mount must meet the fence now, instead of being written under the new key.
        block_device::drop_cache(&self.path)?;
        context.record_start()?;
        takeover::take(disk.as_ref(), Key::of_epoch(grant.epoch)?)
    }

    fn adopt(&self, earlier: Claim, claim: Claim) -> Result<(), DeviceError> {
        let disk = self.find_disk()?;
        takeover::renew(disk.as_ref(), Key::of_epoch(earlier.epoch)?, Key::of_epoch(claim.epoch)?)
    }

    /// The reservation stays, so that the disk still refuses older epochs.
    fn release(&self, _: Option<u64>, _: DetachMode) -> Result<(), DeviceError> {
        Ok(())
    }

    fn test_fence(&self, claim: Option<Claim>) -> Result<FenceTest, DeviceError> {
        let Some(Claim { epoch, .. }) = claim else { return self.test_standby() };
        let path = self.path.display();
        if !self.is_held(Some(epoch))? {
            return Err(DeviceError(format!(
                "This host has attached {path} with epoch {epoch}, but does not hold its reservation. Unless the volume \
                 is moving, check whether the storage has restarted or other software has cleared the reservation."
            )));
        }
        Ok(FenceTest::Proven(format!(
            "This host holds the reservation of {path}, with epoch {epoch}."
        )))
    }
}
