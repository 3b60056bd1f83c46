//! The devices of moving volumes: their drivers, the root helper that runs them, and its client.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use holdfast_device::*;

pub const SOCKET: &str = "/run/holdfast-mount/socket";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MovingVolume {
    pub id: u64,
    pub mount_point: PathBuf,
    pub device: DeviceSettings,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FenceTest {
    Proven(String),
    NotTestable(String),
}

fn unavailable() -> DeviceError {
    DeviceError("This build has no device drivers.".to_owned())
}

pub async fn serve(_: &Path, _: u32, _: Vec<MovingVolume>) -> io::Result<Infallible> {
    Err(io::Error::other(unavailable()))
}

pub async fn drbd_fence_peer(_: &Path) -> u8 {
    1
}

pub async fn check(_: &MovingVolume) -> Vec<String> {
    vec![unavailable().0]
}

pub struct HelperDevice;

impl HelperDevice {
    pub fn new(_: &Path, _: u64) -> HelperDevice {
        HelperDevice
    }
    pub async fn test_fence(&self) -> Result<FenceTest, DeviceError> {
        Err(unavailable())
    }
}

pub struct EmulatedDevice;

impl EmulatedDevice {
    pub fn new(_: &Path, _: u64) -> EmulatedDevice {
        EmulatedDevice
    }
}

#[async_trait]
impl VolumeDevice for HelperDevice {
    async fn inspect(&self) -> Result<DeviceStatus, DeviceError> {
        Err(unavailable())
    }
    async fn attach(&self, _: VolumeGrant) -> Result<(), AttachError> {
        Err(unavailable().into())
    }
    async fn detach(&self, _: DetachMode) -> Result<(), DeviceError> {
        Err(unavailable())
    }
    async fn reconnect(&self, _: LocalChanges) -> Result<(), DeviceError> {
        Err(unavailable())
    }
    async fn next_query(&self) -> Result<OwnershipQuery, DeviceError> {
        Err(unavailable())
    }
    async fn answer(&self, _: OwnershipQuery, _: OwnershipAnswer) -> Result<(), DeviceError> {
        Err(unavailable())
    }
}

#[async_trait]
impl VolumeDevice for EmulatedDevice {
    async fn inspect(&self) -> Result<DeviceStatus, DeviceError> {
        Err(unavailable())
    }
    async fn attach(&self, _: VolumeGrant) -> Result<(), AttachError> {
        Err(unavailable().into())
    }
    async fn detach(&self, _: DetachMode) -> Result<(), DeviceError> {
        Err(unavailable())
    }
    async fn reconnect(&self, _: LocalChanges) -> Result<(), DeviceError> {
        Err(unavailable())
    }
    async fn next_query(&self) -> Result<OwnershipQuery, DeviceError> {
        Err(unavailable())
    }
    async fn answer(&self, _: OwnershipQuery, _: OwnershipAnswer) -> Result<(), DeviceError> {
        Err(unavailable())
    }
}
