//! The mount of each volume on each host. A mount dies by itself or by a fence, and is replaced some time later. An
//! incarnation keeps the mounts that its process has opened, so their death is final for it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_cluster::command::{NodeIdentity, NodeIncarnation, VolumeTrouble, VolumeTroubleKind};
use holdfast_cluster::ports::StorageCheck;
use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;

use super::SimWorld;
use crate::event::SimTime;

/// Shorter than the default, so that nodes which were fenced often are back before the end of a run.
const MAX_REJOIN_DELAY: Duration = Duration::from_secs(2);
const REMOUNT_CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct MountTable {
    by_host: Mutex<BTreeMap<(u64, VolumeId), HostMount>>,
    /// The generation of the mount that each incarnation uses.
    by_incarnation: Mutex<BTreeMap<(NodeIncarnation, VolumeId), u64>>,
}

#[derive(Default)]
struct HostMount {
    /// How often the mount has died.
    generation: u64,
    /// When the volume is mounted again.
    missing_until: SimTime,
    /// The generation that the host's process has opened.
    opened_generation: u64,
}

impl MountTable {
    /// Mounts every volume that is missing.
    pub fn remount_all(&self) {
        self.by_host.lock().values_mut().for_each(|mount| mount.missing_until = SimTime::ZERO);
    }

    /// True if the mount through which an incarnation uses a volume has died.
    pub fn is_dead(&self, incarnation: NodeIncarnation, volume: VolumeId) -> bool {
        let used = self.by_incarnation.lock().get(&(incarnation, volume)).copied();
        let current =
            self.by_host.lock().get(&(incarnation.node.0, volume)).map(|it| it.generation);
        used != current && used.is_some()
    }
}

impl SimWorld {
    /// Ends a mount with its cache. The host mounts the volume again after `lasts`.
    pub fn kill_mount(&self, host: u64, volume: VolumeId, lasts: Duration) {
        let Some(storage) = self.storages.iter().find(|storage| storage.id == volume) else {
            return;
        };
        self.recorder.record_fault(format!(
            "node {host} loses its mount of volume {} for {lasts:?}",
            volume.0
        ));
        self.recorder.count("mounts_lost", 1);
        if self.plan.moving {
            return self.devices.remove_device(volume, host, self.recorder.now() + lasts);
        }
        self.evict_host(host, storage);
        let mut mounts = self.mounts.by_host.lock();
        let mount = mounts.entry((host, volume)).or_default();
        mount.generation += 1;
        mount.missing_until = mount.missing_until.max(self.recorder.now() + lasts);
    }

    /// Returns when a volume whose mount has died under an incarnation is mounted again. The process then restarts, as
    /// `holdfast serve` does. With one volume it has ended before, and where fences evict mounts the host waits to be asked.
    pub(super) async fn wait_for_remount(&self, incarnation: NodeIncarnation) {
        // The recorded seeds of planted bugs are those of runs without these checks.
        if self.storages.len() == 1 || self.plan.evicts_mounts() || self.plan.planted.is_some() {
            return std::future::pending().await;
        }
        let is_remounted = |volume| {
            self.mounts.is_dead(incarnation, volume)
                && self.mounts.by_host.lock()[&(incarnation.node.0, volume)].missing_until
                    <= self.recorder.now()
        };
        while !self.plan.volumes().any(is_remounted) {
            tokio::time::sleep(REMOUNT_CHECK_INTERVAL).await;
        }
    }

    /// Binds an incarnation that has just joined to the mounts of its process.
    pub(super) fn bind_mounts(&self, incarnation: NodeIncarnation) {
        let mut mounts = self.mounts.by_host.lock();
        for volume in self.plan.volumes() {
            let opened = mounts.entry((incarnation.node.0, volume)).or_default().opened_generation;
            self.mounts.by_incarnation.lock().insert((incarnation, volume), opened);
        }
    }
}

/// Opens the volumes of a process that has not joined yet.
pub struct MountCheck {
    world: Weak<SimWorld>,
    host: u64,
    /// Where fences evict mounts, a dead mount is replaced only after the process has asked for that.
    may_remount: AtomicBool,
}

impl MountCheck {
    pub fn new(world: &Arc<SimWorld>, host: u64) -> MountCheck {
        let may_remount = AtomicBool::new(!world.plan.evicts_mounts());
        MountCheck { world: Arc::downgrade(world), host, may_remount }
    }
}

impl StorageCheck for MountCheck {
    fn volume_troubles(&self) -> Vec<VolumeTrouble> {
        let Some(world) = self.world.upgrade() else { return Vec::new() };
        let mut mounts = world.mounts.by_host.lock();
        let mut troubles = Vec::new();
        for volume in world.plan.volumes() {
            let mount = mounts.entry((self.host, volume)).or_default();
            let stays_dead = mount.opened_generation != mount.generation
                && !self.may_remount.load(Ordering::Relaxed);
            if stays_dead || mount.missing_until > world.recorder.now() {
                let reason = "it is not mounted".to_owned();
                troubles.push(VolumeTrouble { volume, kind: VolumeTroubleKind::Missing, reason });
            } else {
                mount.opened_generation = mount.generation;
            }
        }
        troubles
    }

    fn max_rejoin_delay(&self) -> Option<Duration> {
        self.world.upgrade()?.plan.evicts_mounts().then_some(MAX_REJOIN_DELAY)
    }

    fn restore(&self, _fenced: Option<NodeIdentity>) {
        self.may_remount.store(true, Ordering::Relaxed);
    }
}
