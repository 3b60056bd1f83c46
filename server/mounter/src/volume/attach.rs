//! Takes the device and mounts it, or leaves nothing behind that does not show as unusable.

use std::path::{Path, PathBuf};

use holdfast_device::{AttachError, DeviceError, MountState, OwnershipAnswer, VolumeGrant};

use super::record::{Phase, Record};
use super::{Inspection, Volume};
use crate::conflicts;
use crate::driver::{AttachContext, Hold};
use crate::host::Superblock;

/// An attach in progress.
struct Attempt<'a> {
    volume: &'a Volume,
    grant: VolumeGrant,
    device: Option<PathBuf>,
}

impl Volume {
    pub fn attach(&self, grant: VolumeGrant) -> Result<(), AttachError> {
        let _change = self.lock_change()?;
        let Inspection { status, observation } = self.inspect(self.record().as_ref())?;
        if let MountState::Mounted { epoch } = status.mount
            && matches!(grant.epoch.checked_sub(epoch), Some(0 | 1))
        {
            self.adopt(grant)?;
            return Ok(self.host.sync(&self.settings.mount_point)?);
        }
        if status.mount != MountState::Detached {
            let problem = "An earlier mount of the volume on this host must be detached first.";
            return Err(DeviceError(problem.to_owned()).into());
        }
        if let Some(obstacle) = status.obstacle {
            return Err(DeviceError(obstacle).into());
        }
        // A file system that is in no mount table would get its access back with the device.
        if let Some(device) = &observation.device {
            self.host.check_unused(device)?;
        }

        self.queries.set_epoch(Some(grant.epoch));
        let outcome = Attempt { volume: self, grant, device: observation.device }.run();
        match &outcome {
            Ok(()) => tracing::info!(volume = self.id(), grant.epoch, "mounted the volume"),
            Err(_) => self.undo_attach(),
        }
        outcome
    }

    /// Makes the usable mount that of `grant`, if it is not yet.
    pub(super) fn adopt(&self, grant: VolumeGrant) -> Result<(), DeviceError> {
        self.finish_adoption()?;
        {
            let mut file = self.record.lock();
            let record =
                file.get().filter(|it| it.phase == Phase::Mounted).ok_or_else(abandoned)?;
            if record.epoch == Some(grant.epoch) {
                return Ok(());
            }
            let epoch = Some(grant.epoch);
            let cluster = grant.cluster;
            let earlier_claim = record.claim();
            file.set(Record { epoch, cluster, earlier_claim, ..record })?;
            self.queries.set_epoch(epoch);
        }
        self.finish_adoption()?;
        tracing::info!(volume = self.id(), grant.epoch, "kept the mount for the next grant");
        Ok(())
    }

    fn finish_adoption(&self) -> Result<(), DeviceError> {
        let claims = self.record().and_then(|record| record.earlier_claim.zip(record.claim()));
        let Some((earlier, claim)) = claims else { return Ok(()) };
        self.driver.adopt(earlier, claim)?;
        let mut file = self.record.lock();
        let record = file.get().filter(|it| it.phase == Phase::Mounted).ok_or_else(abandoned)?;
        file.set(Record { earlier_claim: None, ..record })
    }

    fn undo_attach(&self) {
        self.queries.set_epoch(None);
        if self.record().is_some()
            && let Err(error) = self.abandon_exclusively()
        {
            tracing::warn!(volume = self.id(), %error, "cannot undo a failed attach");
        }
    }
}

impl Attempt<'_> {
    fn run(&self) -> Result<(), AttachError> {
        let driver = &self.volume.driver;
        // The node repeats an attach after an error of the device, and would never be free for a forced grant.
        driver.acquire(self.grant, self).map_err(|error| {
            match driver.belongs_to_other_cluster(self.grant) {
                true => AttachError::FileSystem(error.0),
                false => AttachError::Device(error),
            }
        })?;
        if let Some(device) = &self.device {
            self.mount(device).map_err(|error| self.blame(device, error))?;
        }
        let record = self.record(Phase::Mounted);
        let placement = self.volume.placement(&record);
        let table = self.volume.host.mount_table()?;
        let mount = placement.own_mount(&table).ok_or_else(|| {
            DeviceError(format!(
                "Nothing is mounted at {} after the attach. Unless the device has a path, its mount command or \
                 its attach command must mount the volume.",
                placement.mount_point.display()
            ))
        })?;
        Ok(self.store(Record { mount_device: Some(mount.device), ..record })?)
    }

    fn mount(&self, device: &Path) -> Result<(), AttachError> {
        self.volume.host.drop_cache(device)?;
        let superblock = self
            .volume
            .host
            .read_superblock(device)?
            .ok_or_else(|| AttachError::FileSystem(Superblock::missing(device)))?;
        *self.volume.superblock.lock() = Some(superblock.clone());
        // Only now can /etc/fstab be searched for the UUID and the label.
        let placement = self.volume.placement(&self.record(Phase::Attaching));
        let conflicts =
            conflicts::find(&placement, &self.volume.host.mount_table()?, Some(&superblock))?;
        if let Some(conflict) = conflicts.into_iter().next() {
            return Err(DeviceError(conflict).into());
        }
        self.check_not_abandoned()?;
        let options = self.volume.settings.device.mount_options.as_deref();
        self.volume.host.mount(device, &placement.mount_point, superblock.fs_type, options)
    }

    /// A mount also fails if the device is lost meanwhile. The file system is to blame only if the device still works.
    fn blame(&self, device: &Path, error: AttachError) -> AttachError {
        let AttachError::FileSystem(_) = error else { return error };
        let check_device = || {
            self.check_not_abandoned()?;
            let observation = self.volume.driver.observe(Some(self.grant.into()))?;
            if observation.hold != Hold::Held || observation.is_suspended {
                let lost = || "Another host may have taken it.".to_owned();
                return Err(DeviceError(observation.obstacle.unwrap_or_else(lost)));
            }
            self.volume.host.drop_cache(device)?;
            self.volume.host.read_superblock(device).map(drop)
        };
        let Err(cause) = check_device() else { return error };
        tracing::warn!(volume = self.volume.id(), %error, "the mount failed, because the device was lost");
        DeviceError(format!("This host lost {} while mounting it. {cause}", device.display()))
            .into()
    }

    fn record(&self, phase: Phase) -> Record {
        Record::new(Some(self.grant.into()), phase, self.device.clone())
    }

    fn store(&self, record: Record) -> Result<(), DeviceError> {
        let mut file = self.volume.record.lock();
        self.check_not_abandoned()?;
        file.set(record)
    }

    fn check_not_abandoned(&self) -> Result<(), DeviceError> {
        if self.volume.queries.epoch() != Some(self.grant.epoch) {
            return Err(abandoned());
        }
        Ok(())
    }
}

fn abandoned() -> DeviceError {
    DeviceError("The volume was abandoned during the attach.".to_owned())
}

impl AttachContext for Attempt<'_> {
    fn confirm_ownership(&self) -> Result<(), DeviceError> {
        match self.volume.host.wait_for(self.volume.queries.raise()).ok_or_else(abandoned)? {
            OwnershipAnswer::Confirmed => Ok(()),
            OwnershipAnswer::Denied => Err(DeviceError(format!(
                "The grant of epoch {} is obsolete: this host no longer owns the volume.",
                self.grant.epoch
            ))),
        }
    }

    fn record_start(&self) -> Result<(), DeviceError> {
        self.store(self.record(Phase::Attaching))
    }
}
