//! What differs between kinds of devices: how a host fences the others, takes the device, and gives it up.

mod commands;
pub mod drbd;
mod reservation;

use std::path::PathBuf;

use holdfast_device::{CopyState, DetachMode, DeviceError, DeviceKind, LocalChanges, VolumeGrant};

use crate::{FenceTest, MovingVolume};

/// The state of a device at one moment.
#[derive(Default)]
pub struct Observation {
    /// The block device to mount, if it has a name.
    pub device: Option<PathBuf>,
    /// This host has the device with the epoch that was asked about.
    pub is_held: bool,
    /// I/O waits until the log, or the end of the mount, releases it.
    pub is_suspended: bool,
    pub obstacle: Option<String>,
    pub copies: Option<CopyState>,
}

/// What `holdfast config check` learns about a device.
#[derive(Default)]
pub struct Survey {
    pub problems: Vec<String>,
    pub device: Option<PathBuf>,
    /// The superblock can be read now.
    pub is_readable: bool,
}

/// What a driver may ask of the attach that it is part of.
pub trait AttachContext {
    /// Waits for the log. Fails unless this host still owns the volume.
    fn confirm_ownership(&self) -> Result<(), DeviceError>;

    /// Must precede the first change. From here on, a failure is followed by [`Driver::release`].
    fn record_start(&self) -> Result<(), DeviceError>;
}

/// One kind of device. `acquire`, `release` and `reconnect` never run beside each other. The other calls run at any time.
pub trait Driver: Send + Sync {
    /// Starts at most one program. `epoch` is that of this host's attach, complete or not.
    fn observe(&self, epoch: Option<u64>) -> Result<Observation, DeviceError>;

    /// Returns the obstacles that take too long to find at each observation.
    fn review(&self, _epoch: Option<u64>) -> Vec<String> {
        Vec::new()
    }

    fn survey(&self) -> Survey;

    /// Fences all earlier mounts and takes the device. No file system of this host has it.
    fn acquire(&self, grant: VolumeGrant, context: &dyn AttachContext) -> Result<(), DeviceError>;

    /// Makes suspended I/O fail without being written. Does nothing if there is none.
    fn fail_suspended_io(&self) -> Result<(), DeviceError> {
        Ok(())
    }

    /// Undoes `acquire`, or any part of it. No file system of this host has the block device any more.
    fn release(&self, epoch: Option<u64>, mode: DetachMode) -> Result<(), DeviceError>;

    fn reconnect(&self, _local_changes: LocalChanges) -> Result<(), DeviceError> {
        Ok(())
    }

    /// True if the device has lost its peer, and its own copy could be the current one.
    fn could_write_alone(&self) -> Result<bool, DeviceError> {
        Ok(false)
    }

    /// Changes nothing. `epoch` is as for `observe`.
    fn test_fence(&self, epoch: Option<u64>) -> Result<FenceTest, DeviceError>;
}

pub fn for_volume(volume: &MovingVolume) -> Result<Box<dyn Driver>, DeviceError> {
    match &volume.device.kind {
        DeviceKind::Drbd { resource } => Ok(Box::new(drbd::DrbdDriver::new(resource))),
        DeviceKind::Reservation { path } => Ok(Box::new(reservation::ReservationDriver::new(path))),
        DeviceKind::Commands(commands) => {
            Ok(Box::new(commands::CommandDriver::new(volume, commands)))
        }
        DeviceKind::Emulated => {
            Err(DeviceError("An emulated device is not handled by the mount helper.".to_owned()))
        }
    }
}
