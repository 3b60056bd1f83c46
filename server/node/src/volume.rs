//! The only way to a volume's names: each storage call borrows a permit of the gate.
//!
//! A node without its lease must leave the storage alone, and one that ends must know which calls are in flight. Data has the same
//! rule in [`crate::opens::file_access`].

use std::ops::Deref;
use std::sync::Arc;

use holdfast_proto::types::{FileKey, VolumeId};
use holdfast_vfs::unix_rights::StrictPermissions;
use holdfast_vfs::{
    IoIssuer, NameChange, ProbeDepth, SnapshotError, SnapshotProvider, VfsResult, WatchScope,
};

use crate::gate::{GateError, IoGate, NodePermit, StoragePermit};
use crate::ports::Vfs;

/// A volume of this node. Without a permit, it only answers what needs no storage call.
///
/// ```compile_fail,E0599
/// fn call(volume: &holdfast_node::volume::Volume, issuer: holdfast_vfs::IoIssuer) {
///     use holdfast_vfs::Vfs;
///     let _ = volume.statistics(issuer);
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Volume(Arc<dyn Vfs>);

/// A volume with a permit. Its calls count as in flight until this is dropped.
#[must_use]
pub struct Namespace<'v> {
    vfs: &'v dyn Vfs,
    _permit: NodePermit,
}

impl<'v> Deref for Namespace<'v> {
    type Target = dyn Vfs + 'v;

    fn deref(&self) -> &Self::Target {
        self.vfs
    }
}

impl Volume {
    pub fn new(vfs: Arc<dyn Vfs>) -> Volume {
        Volume(vfs)
    }

    /// Passes the gate for calls that concern no open. Waits for the node lease, so the caller must hold no other permit.
    pub async fn enter(&self, gate: &IoGate) -> Result<Namespace<'_>, GateError> {
        Ok(Namespace { _permit: gate.enter_for_lookup().await?, vfs: &*self.0 })
    }

    /// The volume, for as long as the caller holds a permit that it has already.
    pub fn with<'p>(&'p self, _permit: &'p impl StoragePermit) -> &'p dyn Vfs {
        &*self.0
    }

    /// For a test of the storage, which keeps files open from one step to the next. Each step takes a permit of its own.
    pub fn for_examination(&self, _permit: &NodePermit) -> Arc<dyn Vfs> {
        Arc::clone(&self.0)
    }

    /// A probe takes no permit: it has to find out whether the storage responds while the gate drains.
    pub(crate) async fn probe(&self, issuer: IoIssuer, depth: ProbeDepth) -> VfsResult<()> {
        self.0.probe(issuer, depth).await
    }

    /// Snapshots take minutes and concern no name, so they do not count as in flight.
    pub(crate) fn snapshot_provider(&self) -> Result<Arc<dyn SnapshotProvider>, SnapshotError> {
        self.0.snapshot_provider()
    }

    /// A copy of this volume with other rules for the rights of files that have no security descriptor.
    pub(crate) fn with_strict_permissions(&self, strict: StrictPermissions) -> Option<Volume> {
        self.0.with_strict_permissions(strict).map(Volume)
    }

    pub fn id(&self) -> VolumeId {
        self.0.volume()
    }

    pub fn supports_block_cloning(&self) -> bool {
        self.0.supports_block_cloning()
    }

    pub fn has_data_checksums(&self) -> bool {
        self.0.has_data_checksums()
    }

    pub(crate) fn has_silly_rename(&self) -> bool {
        self.0.has_silly_rename()
    }

    pub(crate) fn supports_host_notifications(&self) -> bool {
        self.0.supports_host_notifications()
    }

    pub(crate) fn watch_scope(&self) -> WatchScope {
        self.0.watch_scope()
    }

    pub(crate) fn notify_name_change(&self, change: &NameChange) {
        self.0.notify_name_change(change);
    }

    pub(crate) fn invalidate_names(&self, directories: Option<&[FileKey]>) {
        self.0.invalidate_names(directories);
    }
}
