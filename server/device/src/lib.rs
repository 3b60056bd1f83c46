//! The port to the device of a moving volume: a file system that one host mounts at a time.
//!
//! The log grants the volume to one node with an *epoch*, which grows with each grant. Every device keeps these
//! invariants, however late a call arrives:
//!
//! - Before a host mounts, it has fenced every earlier mount: none of those can complete a write again.
//! - A mount that was fenced never gets its access back.
//! - A host whose grant is older than another host's mount mounts nothing, and leaves that mount alone.
//! - A replicated device completes no write that its peer lacks before an [`OwnershipQuery`] was confirmed.

mod settings;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

pub use settings::{DeviceCommands, DeviceKind, DeviceSettings};

/// The device of one volume, as one host sees it. Calls may run concurrently. A call whose future is dropped, or whose
/// process ends, is still carried out.
#[async_trait]
pub trait VolumeDevice: Send + Sync {
    /// Asks the device for its state now, never a cache. Does not wait for an attach or detach that is in progress.
    /// May hang for as long as the storage does.
    async fn inspect(&self) -> Result<DeviceStatus, DeviceError>;

    /// Fences earlier mounts, takes the device and mounts it. If this host has a usable mount of that epoch already,
    /// syncs it instead. Any other mount on this host is an error: the caller detaches it first.
    async fn attach(&self, grant: VolumeGrant) -> Result<(), AttachError>;

    /// Unmounts, so that another host can attach. Also undoes an incomplete attach. Succeeds if there is nothing to do.
    async fn detach(&self, mode: DetachMode) -> Result<(), DeviceError>;

    /// Starts a replicated device if it is down, and connects it to its peer if it has given that up. Does not wait for
    /// the connection.
    async fn reconnect(&self, local_changes: LocalChanges) -> Result<(), DeviceError>;

    /// Waits for a query without an answer. The same one is returned until it is answered or obsolete.
    async fn next_query(&self) -> Result<OwnershipQuery, DeviceError>;

    /// Answers a query. An answer to an obsolete one is ignored.
    async fn answer(
        &self,
        query: OwnershipQuery,
        answer: OwnershipAnswer,
    ) -> Result<(), DeviceError>;
}

/// The log's permission to attach a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VolumeGrant {
    pub epoch: u64,
    /// An administrator has accepted the loss of data: this host's copy is used even if the device calls it outdated.
    pub is_forced: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeviceStatus {
    pub mount: MountState,
    /// Why this host could not use the device whatever the log says, with the remedy. An outdated copy is no obstacle,
    /// because a forced grant can use it. A copy that is half way through a resynchronization is one.
    pub obstacle: Option<String>,
    /// `None` for a device that is not replicated.
    pub copies: Option<CopyState>,
}

/// What this host has of the volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MountState {
    /// Nothing, so there is nothing to detach.
    Detached,
    /// The mount of that epoch, which still has the device. Its I/O may be suspended.
    Mounted { epoch: u64 },
    /// A mount that has lost the device or whose file system has shut down, or an attach that is incomplete.
    Unusable,
}

/// Which copies of a replicated device have every completed write, as far as this host knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CopyState {
    /// The hosts are connected, and both copies are up to date.
    InSync,
    /// This copy is up to date. The peer is known to be outdated, is catching up, or has lost its disk.
    PeerBehind,
    /// This copy is marked as outdated, is catching up, or has lost its disk.
    LocalBehind,
    /// The hosts are not connected, and neither copy is marked as outdated here.
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DetachMode {
    /// Writes everything back. Fails while a program uses the mount.
    Orderly,
    /// Another host may have the device: nothing more is written, and waiting I/O fails. Programs that use the mount do
    /// not prevent that, but the state stays [`MountState::Unusable`] until the kernel has released the device.
    Abandon,
}

/// What happens to this host's changes if both copies turn out to have some (a split brain).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LocalChanges {
    Keep,
    /// The log says that only the peer's copy is current.
    Discard,
}

/// The device waits until the log has confirmed that this host still owns the volume. It asks before it fences a host by
/// means that know no epoch, and before it writes without its peer. The log then records that the peer is outdated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OwnershipQuery {
    /// Never used for another query, also after a restart of whatever asks.
    pub id: u64,
    /// The epoch of the mount, or of the attach in progress.
    pub epoch: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum OwnershipAnswer {
    Confirmed,
    Denied,
}

/// The cause of a failure and its remedy, for administrators.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct DeviceError(pub String);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum AttachError {
    /// This host has not got the device, or has lost it again. Another host may succeed.
    #[error(transparent)]
    Device(#[from] DeviceError),
    /// The device works, but its file system cannot be mounted. No other host would do better.
    #[error("{0}")]
    FileSystem(String),
}
