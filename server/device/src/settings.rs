//! The section `[volume.device]` of a node's configuration.

use std::path::PathBuf;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeviceSettings {
    pub kind: DeviceKind,
    /// As for `mount -o`.
    pub mount_options: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DeviceKind {
    /// A DRBD resource with one volume, on two hosts.
    Drbd {
        resource: String,
    },
    /// A disk that all hosts reach, and that has SCSI or NVMe persistent reservations.
    Reservation {
        path: PathBuf,
    },
    Commands(DeviceCommands),
    /// A directory that all nodes of one host share, for trials without root. Nothing is mounted.
    Emulated,
}

impl DeviceKind {
    /// True if each host has a copy of its own.
    pub fn is_replicated(&self) -> bool {
        matches!(self, DeviceKind::Drbd { .. })
    }
}

/// An administrator's programs for a device, each with its arguments. They run as root, without a shell.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeviceCommands {
    /// The block device that `attach` provides. `None`: `mount` or `attach` mounts the volume, and `detach` unmounts it.
    pub path: Option<PathBuf>,
    /// Succeeds only if no other host can write to the device any more. Runs before `attach`.
    pub fence: Vec<String>,
    pub attach: Vec<String>,
    /// Mounts what `attach` has provided, after the log has confirmed the owner again. Never set beside `path`.
    pub mount: Option<Vec<String>>,
    pub detach: Vec<String>,
    /// Succeeds if this host could attach now.
    pub check: Option<Vec<String>>,
}

impl DeviceCommands {
    /// True if one command takes the device and mounts it, so that the log cannot be asked in between.
    pub fn does_attach_mount(&self) -> bool {
        self.path.is_none() && self.mount.is_none()
    }
}
