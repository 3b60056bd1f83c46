//! The devices of moving volumes: their drivers, the root helper that runs them, and its client.
//!
//! From the lowest layer: `host` is the port to the kernel and programs, `driver` takes and releases each kind of device, `volume`
//! adds the mount and its record, and `helper` connects the unprivileged node with those. Everything below `helper`
//! blocks, for as long as the storage does. Administrators' commands use `drbd` and `scrub`.

mod check;
mod conflicts;
pub mod drbd;
mod driver;
mod emulated;
mod helper;
pub mod host;
mod risks;
pub mod scrub;
mod trust;
mod volume;

use std::path::PathBuf;

use holdfast_device::DeviceSettings;
use serde::{Deserialize, Serialize};

pub use check::check;
pub use emulated::EmulatedDevice;
pub use helper::{HelperDevice, drbd_fence_peer, serve};
pub use risks::find_risks;
pub use trust::{NodeIds, check_configuration_access};
pub use volume::Volume;

/// The helper's socket. Its directory also holds the records of the mounts, so it must outlive the helper, but not a boot.
pub const SOCKET: &str = "/run/holdfast-mount/socket";

/// A volume that one host mounts at a time, as the root-owned configuration describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MovingVolume {
    pub id: u64,
    pub mount_point: PathBuf,
    pub device: DeviceSettings,
}

/// The result of a test of the fence that has not failed, with a sentence for administrators.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FenceTest {
    Proven(String),
    NotTestable(String),
    /// The fence works now, but a restart of the storage drops it.
    Volatile(String),
}

/// A setting that endangers the volume, but is no reason not to serve it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Risk {
    pub problem: String,
    pub remedy: String,
}
