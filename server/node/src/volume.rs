//! The only way to a volume's names: each storage call borrows a permit of the gate.
//!
//! A node without its lease must leave the storage alone, and one that ends must know which calls are in flight. Data has the same
//! rule in [`crate::opens::file_access`].

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

use holdfast_proto::types::{FileKey, VolumeId};
use holdfast_vfs::unix_rights::StrictPermissions;
use holdfast_vfs::{
    IoIssuer, NameChange, ProbeDepth, SnapshotError, SnapshotProvider, UnreadableEntry, VfsResult,
    VolumeStatistics, WatchScope,
};
use parking_lot::RwLock;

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
pub struct Volume {
    vfs: Arc<dyn Vfs>,
    /// Counts the clones, including those with other permissions.
    mount: Arc<()>,
}

/// The volumes that are mounted for this node. Moving volumes come and go.
#[derive(Debug, Default)]
pub struct VolumeTable(RwLock<BTreeMap<VolumeId, Volume>>);

impl VolumeTable {
    pub fn get(&self, id: VolumeId) -> Option<Volume> {
        self.0.read().get(&id).cloned()
    }

    pub fn all(&self) -> Vec<Volume> {
        self.0.read().values().cloned().collect()
    }

    pub(crate) fn insert(&self, volume: Volume) {
        self.0.write().insert(volume.id(), volume);
    }

    pub(crate) fn remove(&self, id: VolumeId) -> Option<Volume> {
        self.0.write().remove(&id)
    }

    /// True while the volume has a clone outside this table.
    pub(crate) fn is_referenced(&self, id: VolumeId) -> bool {
        self.0.read().get(&id).is_some_and(Volume::has_clones)
    }
}

/// A volume that can be used for as long as a permit is borrowed.
pub struct PermittedVolume<'p> {
    volume: Volume,
    _permit: PhantomData<&'p ()>,
}

impl Deref for PermittedVolume<'_> {
    type Target = dyn Vfs;

    fn deref(&self) -> &Self::Target {
        &*self.volume.vfs
    }
}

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
        Volume { vfs, mount: Arc::default() }
    }

    pub(crate) fn has_clones(&self) -> bool {
        Arc::strong_count(&self.mount) > 1
    }

    /// Like [`Volume::with`], for a caller that does not keep the volume itself.
    pub(crate) fn into_permitted(self, _permit: &impl StoragePermit) -> PermittedVolume<'_> {
        PermittedVolume { volume: self, _permit: PhantomData }
    }

    /// Passes the gate for calls that concern no open. Waits for the node lease, so the caller must hold no other permit.
    pub async fn enter(&self, gate: &IoGate) -> Result<Namespace<'_>, GateError> {
        Ok(Namespace { _permit: gate.enter_for_lookup().await?, vfs: &*self.vfs })
    }

    /// The volume, for as long as the caller holds a permit that it has already.
    pub fn with<'p>(&'p self, _permit: &'p impl StoragePermit) -> &'p dyn Vfs {
        &*self.vfs
    }

    /// For a test of the storage, which keeps files open from one step to the next. Each step takes a permit of its own.
    pub fn for_examination(&self, _permit: &NodePermit) -> Arc<dyn Vfs> {
        Arc::clone(&self.vfs)
    }

    /// A probe takes no permit: it has to find out whether the storage responds while the gate drains.
    pub(crate) async fn probe(&self, issuer: IoIssuer, depth: ProbeDepth) -> VfsResult<()> {
        self.vfs.probe(issuer, depth).await
    }

    /// Takes no permit, because the call changes nothing: on stalled storage it must not keep the gate from draining.
    pub(crate) async fn probe_space(&self, issuer: IoIssuer) -> VfsResult<VolumeStatistics> {
        self.vfs.statistics(issuer).await
    }

    /// Takes no permit, like [`Volume::probe_space`].
    pub(crate) async fn recheck_unreadable_entries(&self, issuer: IoIssuer) -> VfsResult<()> {
        self.vfs.recheck_unreadable_entries(issuer).await
    }

    pub fn unreadable_entries(&self) -> Vec<UnreadableEntry> {
        self.vfs.unreadable_entries()
    }

    /// Snapshots take minutes and concern no name, so they do not count as in flight.
    pub(crate) fn snapshot_provider(&self) -> Result<Arc<dyn SnapshotProvider>, SnapshotError> {
        self.vfs.snapshot_provider()
    }

    /// A copy of this volume with other rules for the rights of files that have no security descriptor.
    pub(crate) fn with_strict_permissions(&self, strict: StrictPermissions) -> Option<Volume> {
        let vfs = self.vfs.with_strict_permissions(strict)?;
        Some(Volume { vfs, mount: Arc::clone(&self.mount) })
    }

    pub fn id(&self) -> VolumeId {
        self.vfs.volume()
    }

    pub fn supports_block_cloning(&self) -> bool {
        self.vfs.supports_block_cloning()
    }

    pub fn has_data_checksums(&self) -> bool {
        self.vfs.has_data_checksums()
    }

    pub(crate) fn has_silly_rename(&self) -> bool {
        self.vfs.has_silly_rename()
    }

    pub(crate) fn supports_host_notifications(&self) -> bool {
        self.vfs.supports_host_notifications()
    }

    pub(crate) fn watch_scope(&self) -> WatchScope {
        self.vfs.watch_scope()
    }

    pub(crate) fn notify_name_change(&self, change: &NameChange) {
        self.vfs.notify_name_change(change);
    }

    pub(crate) fn invalidate_names(&self, directories: Option<&[FileKey]>) {
        self.vfs.invalidate_names(directories);
    }
}
