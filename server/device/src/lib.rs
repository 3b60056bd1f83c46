//! The port to the device of a moving volume: a file system that one host mounts at a time.
//!
//! The log grants the volume to one node with an *epoch*, which grows with each grant. Every device keeps these
//! invariants, however late a call arrives:
//!
//! - Before a host mounts, it has fenced every earlier mount: none of those can complete a write again.
//! - A mount that was fenced never gets its access back.
//! - A host whose grant is older than another host's mount mounts nothing, and leaves that mount alone.
//! - A replicated device completes no write that its peer lacks before an [`OwnershipQuery`] was confirmed.

mod disk_mark;
mod generation;
mod settings;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

pub use disk_mark::{DiskFinding, DiskMark};
pub use generation::{GenerationStamp, StampError};
pub use settings::{DeviceCommands, DeviceKind, DeviceSettings};

/// The device of one volume, as one host sees it. Calls may run concurrently. A call whose future is dropped, or whose
/// process ends, is still carried out.
#[async_trait]
pub trait VolumeDevice: Send + Sync {
    /// Asks the device for its state now, never a cache. Does not wait for an attach or detach that is in progress.
    /// May hang for as long as the storage does.
    async fn inspect(&self) -> Result<DeviceStatus, DeviceError>;

    /// Shows that the node still runs, and will answer queries. Waits for neither the storage nor another call. A device may
    /// abandon a suspended mount after some seconds without this call.
    async fn heartbeat(&self) -> Result<(), DeviceError>;

    /// Fences earlier mounts, takes the device and mounts it. A usable mount of that epoch is synced instead. So is one of
    /// the epoch just before it, which becomes the grant's mount: no other host has had a grant in between. Any other mount
    /// on this host is an error: the caller detaches it first.
    async fn attach(&self, grant: VolumeGrant) -> Result<(), AttachError>;

    /// Unmounts, so that another host can attach. Also undoes an incomplete attach. Succeeds if there is nothing to do.
    async fn detach(&self, mode: DetachMode) -> Result<(), DeviceError>;

    /// Starts a replicated device if it is down, and connects it to its peer as far as `policy` allows. Does not wait for
    /// the connection. Never connects before the policy is in force.
    ///
    /// A disk that is below `mark` stays apart, and so does an empty one unless the policy says that the peer serves. Without
    /// a mark there is no finding, because a node of release 0.5.0 expects none.
    async fn reconnect(
        &self,
        policy: CopyPolicy,
        mark: Option<DiskMark>,
    ) -> Result<Option<DiskFinding>, DeviceError>;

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
    /// `None` for a grant from before state machine version 24, whose reservation key names no cluster.
    pub cluster: Option<GrantingCluster>,
}

/// Tells a cluster's own reservation keys from those of another cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GrantingCluster {
    /// Random bits that never change for a cluster.
    pub tag: u64,
    /// The last epoch that this cluster has granted without its tag, or 0. An untagged key with a later epoch is foreign.
    pub last_untagged_epoch: u64,
}

/// During an update, a node of the last release reads this from a new helper. Add fields, but no variants.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DeviceStatus {
    pub mount: MountState,
    /// Why this host could not use the device whatever the log says, with the remedy. An outdated copy is no obstacle,
    /// because a forced grant can use it. A copy that is half way through a resynchronization is one.
    pub obstacle: Option<String>,
    /// `None` for a device that is not replicated.
    pub copies: Option<CopyState>,
    /// The hosts are connected, both have a disk, and the device has found that this copy is not older than the peer's.
    pub is_confirmed_by_peer: bool,
    /// The size of a shared device as this host sees it. A host that has not seen it grow cannot mount it.
    pub size_bytes: Option<u64>,
}

/// What this host has of the volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum MountState {
    /// Nothing, so there is nothing to detach.
    #[default]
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

/// What the log wants done with this host's copy. A copy that is mounted is always kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CopyPolicy {
    /// Connect. If both copies have changes (a split brain), they stay apart.
    Keep,
    /// As `Keep`, after the copy has been marked as outdated on its own disk. It lacks acknowledged writes, but no better
    /// copy is being served.
    Outdate,
    /// As `Outdate`, but the copy loses a split brain. The peer serves every acknowledged write.
    Discard,
    /// Do not connect. The copy has other content than the device believes, so it could damage the peer's.
    Isolate,
    /// Copy all blocks from the peer, which serves every acknowledged write. The device's record of changes is not trusted.
    Overwrite,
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
    /// The device works, but this host cannot mount its file system. Trying again would not help.
    #[error("{0}")]
    FileSystem(String),
}
