//! The model of the kernel and of the storage below it.

pub mod content;
pub mod drbd;
pub mod mounts;
pub mod shared_disk;

use std::time::Duration;

use self::content::{Content, Write};
use self::drbd::metadata::Metadata;
use crate::runtime::Process;
use crate::runtime::time::sleep;
use crate::world::{self, DeviceType, World};

/// How a disk, or the way to it, treats I/O.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Health {
    #[default]
    Working,
    Slow,
    /// I/O waits until the health changes.
    Hanging,
    Failing,
}

impl Health {
    /// How long one I/O takes, unless it hangs.
    pub fn latency(self) -> Duration {
        Duration::from_millis(if self == Health::Slow { 500 } else { 2 })
    }
}

/// A physical disk. A copy of this value is a snapshot.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub health: Health,
    pub content: Content,
    /// `None` on a new disk, and on the shared one.
    pub metadata: Option<Metadata>,
    /// The newest mount that has written to this disk.
    pub last_writer: MountId,
    /// The disk comes from a snapshot of its last seconds, and has not been overwritten as a whole since.
    pub is_recent_snapshot: bool,
}

/// Mounts of all hosts are numbered in the order in which they begin.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct MountId(pub u32);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IoError;

/// Runs a system call or a program in the kernel of the caller's host. It goes on if the caller is killed.
pub fn call<T: 'static, F: Future<Output = T> + 'static>(
    work: impl FnOnce(usize) -> F,
) -> impl Future<Output = T> {
    let host = Process::current().host().expect("the caller runs on a server");
    let result = world::with(|world| world.hosts[host].kernel).call(work(host));
    async {
        match result.await {
            Some(result) => result,
            // The host has lost power, which also ends the caller.
            None => std::future::pending().await,
        }
    }
}

impl World {
    /// The health of the disk below DRBD, or of the shared disk as this host reaches it.
    pub fn own_disk_health(&self, host: usize) -> Health {
        match self.device_type {
            DeviceType::Drbd => self.hosts[host].disk.health,
            DeviceType::SharedDisk => self.shared_disk_health(host),
        }
    }
}

/// Returns when a command arrives at the host's disk. One that has hung arrives late.
pub async fn reach_own_disk(host: usize) -> Result<(), IoError> {
    sleep(world::with(|world| world.own_disk_health(host).latency())).await;
    world::until(|world| world.own_disk_health(host) != Health::Hanging).await;
    let is_failing = world::with(|world| world.own_disk_health(host) == Health::Failing);
    if is_failing { Err(IoError) } else { Ok(()) }
}

/// Writes to the volume's block device.
pub async fn write_block(host: usize, mount: MountId, write: Write) -> Result<(), IoError> {
    let result = match world::with(|world| world.device_type) {
        DeviceType::Drbd => drbd::requests::write(host, mount, write).await,
        DeviceType::SharedDisk => shared_disk::write(host, mount, write).await,
    };
    world::with(|world| world.hosts[host].completed_writes += 1);
    result
}

/// Reads the volume's block device, past every cache.
pub async fn read_blocks(host: usize) -> Result<Content, IoError> {
    match world::with(|world| world.device_type) {
        DeviceType::Drbd => drbd::requests::read(host).await,
        DeviceType::SharedDisk => shared_disk::read(host).await,
    }
}
