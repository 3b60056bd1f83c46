//! What differs between kinds of devices: how a host fences the others, takes the device, and gives it up.

mod commands;
pub mod drbd;
mod reservation;

use std::ops::Range;
use std::path::{Path, PathBuf};

use holdfast_device::{
    CopyPolicy, CopyState, DetachMode, DeviceError, DeviceKind, DiskFinding, DiskMark,
    GrantingCluster, VolumeGrant,
};
use serde::{Deserialize, Serialize};

use crate::host::Host;
use crate::{FenceTest, MovingVolume, Risk};

/// The grant under which this host has taken a device, as far as the device can tell grants apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Claim {
    pub epoch: u64,
    pub cluster: Option<GrantingCluster>,
}

impl From<VolumeGrant> for Claim {
    fn from(grant: VolumeGrant) -> Claim {
        Claim { epoch: grant.epoch, cluster: grant.cluster }
    }
}

/// Whether this host has the device with the claim that was asked about.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Hold {
    Held,
    #[default]
    Lost,
    /// The device has not answered. A mount is kept.
    Unknown,
}

impl Hold {
    pub fn known(is_held: bool) -> Hold {
        if is_held { Hold::Held } else { Hold::Lost }
    }
}

/// The state of a device at one moment.
#[derive(Default)]
pub struct Observation {
    /// The block device to mount, if it has a name.
    pub device: Option<PathBuf>,
    pub hold: Hold,
    /// I/O waits until the log, or the end of the mount, releases it.
    pub is_suspended: bool,
    pub obstacle: Option<String>,
    pub copies: Option<CopyState>,
    pub is_confirmed_by_peer: bool,
    pub size_bytes: Option<u64>,
}

/// Where a comparison of the two copies stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ComparisonState {
    /// Both copies are up to date. The next resynchronization copies the marked blocks, in whichever direction it goes.
    Idle {
        marked_bytes: u64,
    },
    Running,
    /// The peer is being filled from this copy.
    Resynchronizing,
    /// The device has no peer, or one of the copies is behind.
    Apart,
}

/// What `holdfast config check` learns about a device.
#[derive(Default)]
pub struct Survey {
    pub problems: Vec<String>,
    pub risks: Vec<Risk>,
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

/// One kind of device. `acquire`, `adopt`, `release` and `reconnect` never run beside each other. The other calls run at any time.
pub trait Driver: Send + Sync {
    /// Starts few programs, and reads no block. `claim` is that of this host's attach, complete or not.
    fn observe(&self, claim: Option<Claim>) -> Result<Observation, DeviceError>;

    /// Returns the obstacles that take too long to find at each observation.
    fn review(&self, _epoch: Option<u64>) -> Vec<String> {
        Vec::new()
    }

    /// Adapts the device's running settings. Called about once a second.
    fn tune(&self) -> Result<(), DeviceError> {
        Ok(())
    }

    /// The disk that this host needs in order to serve, if it can be read on a standby too.
    fn own_disk(&self) -> Option<PathBuf> {
        None
    }

    /// Reads from the disk that `own_disk` has named. Blocks for as long as that does.
    fn probe(&self, _disk: &Path) -> Result<(), DeviceError> {
        Ok(())
    }

    fn survey(&self) -> Survey;

    /// Fences all earlier mounts and takes the device. No file system of this host has it.
    fn acquire(&self, grant: VolumeGrant, context: &dyn AttachContext) -> Result<(), DeviceError>;

    /// True if `acquire` must fail because another cluster has the device. Only an administrator can change that.
    fn belongs_to_other_cluster(&self, _grant: VolumeGrant) -> bool {
        false
    }

    /// Keeps the device of a mount for the next grant, without a moment in which it cannot write. Never gives a fenced
    /// mount its access back. Succeeds if it has been done already.
    fn adopt(&self, _earlier: Claim, _claim: Claim) -> Result<(), DeviceError> {
        Ok(())
    }

    /// Makes suspended I/O fail without being written. Does nothing if there is none.
    fn fail_suspended_io(&self) -> Result<(), DeviceError> {
        Ok(())
    }

    /// Undoes `acquire`, or any part of it. No file system of this host has the block device any more.
    fn release(&self, epoch: Option<u64>, mode: DetachMode) -> Result<(), DeviceError>;

    fn reconnect(
        &self,
        _policy: CopyPolicy,
        _mark: Option<DiskMark>,
    ) -> Result<Option<DiskFinding>, DeviceError> {
        Ok(None)
    }

    fn comparison_state(&self) -> Result<ComparisonState, DeviceError> {
        Ok(ComparisonState::Apart)
    }

    /// Begins to compare a range of the two copies. A comparison that is running ends at the end of this range instead.
    fn compare(&self, _bytes: Range<u64>) -> Result<(), DeviceError> {
        Ok(())
    }

    /// Has the marked blocks copied to the peer. The repair needs the node and the log, and this call does not wait for it.
    fn overwrite_differences(&self) -> Result<(), DeviceError> {
        Ok(())
    }

    /// True if the device has lost its peer, and its own copy could be the current one.
    fn could_write_alone(&self) -> Result<bool, DeviceError> {
        Ok(false)
    }

    /// Keeps a suspended device apart from its peer, so that the log's next confirmation is still valid when it arrives.
    /// Returns false if the device is not suspended, or could not write alone.
    fn prepare_to_write_alone(&self) -> Result<bool, DeviceError> {
        Ok(false)
    }

    /// Ends the suspension, if the device has stayed apart. The log has confirmed the owner since the preparation.
    fn write_alone(&self) -> Result<(), DeviceError> {
        Ok(())
    }

    /// Changes nothing. `claim` is as for `observe`.
    fn test_fence(&self, claim: Option<Claim>) -> Result<FenceTest, DeviceError>;
}

pub fn for_volume(
    host: &'static dyn Host,
    volume: &MovingVolume,
) -> Result<Box<dyn Driver>, DeviceError> {
    match &volume.device.kind {
        DeviceKind::Drbd { resource } => Ok(Box::new(drbd::DrbdDriver::new(host, resource))),
        DeviceKind::Reservation { path } => {
            Ok(Box::new(reservation::ReservationDriver::new(host, path)))
        }
        DeviceKind::Commands(commands) => {
            Ok(Box::new(commands::CommandDriver::new(host, volume, commands)))
        }
        DeviceKind::Emulated => {
            Err(DeviceError("An emulated device is not handled by the mount helper.".to_owned()))
        }
    }
}
