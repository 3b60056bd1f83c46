//! The devices of moving volumes, and the kernels of their hosts. Both go on working while a node's process is frozen or gone.

mod port;
mod replication;
mod state;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_cluster::sometimes;
use holdfast_cluster::state::{ClusterState, CopyStatus};
use holdfast_proto::types::{NodeId, VolumeId};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{CrashKind, SimStorage, SimWorld};
use crate::event::{SimEvent, SimTime};
use crate::plan::{Plan, SimDeviceKind};
pub use port::volume_ports;
use replication::Replication;
use state::{DeviceState, MountPhase};

/// Interval at which the kernels notice changes, and at which waiting calls check for them.
const TICK: Duration = Duration::from_millis(20);
/// After this time the mount helper abandons a suspended mount whose node has ended.
const NODE_SILENCE_LIMIT: Duration = Duration::from_secs(5);
/// How long a host is off while its disk is changed.
const DISK_CHANGE_TIME: Duration = Duration::from_millis(500);

/// Empty unless the volumes move.
#[derive(Default)]
pub struct SimDevices {
    states: BTreeMap<VolumeId, Mutex<DeviceState>>,
    /// Held during an attach or detach of a volume on a host.
    change_locks: BTreeMap<(VolumeId, u64), tokio::sync::Mutex<()>>,
    /// The replication link is down until then.
    link_lost_until: Mutex<SimTime>,
    /// When the mount helper of each host runs again.
    helpers_down_until: Mutex<BTreeMap<u64, SimTime>>,
}

impl SimDevices {
    pub fn new(plan: &Plan) -> SimDevices {
        let Some(kind) = plan.device() else { return SimDevices::default() };
        let hosts = || (1..=plan.nodes).filter(|node| !plan.is_arbiter(*node));
        let state = || Mutex::new(DeviceState::new(hosts(), kind == SimDeviceKind::Replicated));
        let mounts = plan.volumes().flat_map(|volume| hosts().map(move |host| (volume, host)));
        SimDevices {
            states: plan.volumes().map(|volume| (volume, state())).collect(),
            change_locks: mounts.map(|key| (key, tokio::sync::Mutex::default())).collect(),
            link_lost_until: Mutex::default(),
            helpers_down_until: Mutex::default(),
        }
    }

    /// True while the operations of a host wait for its peer or for the log.
    pub fn is_suspended(&self, volume: VolumeId, host: u64) -> bool {
        self.states.get(&volume).is_some_and(|state| state.lock().is_suspended(host))
    }

    pub async fn wait_while_suspended(&self, volume: VolumeId, host: u64) {
        while self.is_suspended(volume, host) {
            sleep(TICK).await;
        }
    }

    /// True if the volume moves, and the host has no mount that reaches it.
    pub fn refuses(&self, volume: VolumeId, host: u64) -> bool {
        // The simulation itself prepares and reads volumes as node 0.
        self.states.get(&volume).filter(|_| host > 0).is_some_and(|state| {
            let state = state.lock();
            state.cached_by != Some(host) || state.phase(host) != Some(MountPhase::Usable)
        })
    }

    /// The copies that lack completed writes although `state` calls them current, or grants them against its own record.
    pub fn trusted_stale_copies(&self, state: &ClusterState) -> Vec<SimEvent> {
        let is_stale = |volume, node: NodeId| {
            self.states[&volume]
                .lock()
                .replication
                .as_ref()
                .is_some_and(|it| it.lacks_writes(node.0) && !it.is_inconsistent(node.0))
        };
        let is_replaced =
            |volume, node: NodeId| self.states[&volume].lock().replaced_hosts.contains(&node.0);
        let mut events = Vec::new();
        for record in state.moving_volumes().filter(|record| self.states.contains_key(&record.id)) {
            let owner = record.owner.map(|owner| owner.incarnation.node);
            let nodes = record.hosts.iter().map(|host| host.incarnation.node);
            let trusted = nodes.filter(|node| match record.copy_status(*node) {
                // A disk can be replaced while its host is off. Only a report or a mount can show that.
                CopyStatus::Current => {
                    !is_replaced(record.id, *node) || record.server() == Some(*node)
                }
                CopyStatus::Outdated => owner == Some(*node),
                CopyStatus::Unverified | CopyStatus::Rejected => false,
            });
            let stale = trusted.filter(|node| is_stale(record.id, *node));
            events.extend(stale.map(|node| SimEvent::StaleCopyTrusted { volume: record.id, node }));
        }
        events
    }

    /// Removes the mounts of a host. What their caches held is lost at the next mount.
    pub fn cut_power(&self, host: u64) {
        let states = self.states.values().map(Mutex::lock);
        states.filter(|it| it.hosts.contains_key(&host)).for_each(|mut it| it.cut_power(host));
    }

    /// Shuts the file system of a host down, which then misses its device until `until`.
    pub fn remove_device(&self, volume: VolumeId, host: u64, until: SimTime) {
        let Some(mut state) = self.states.get(&volume).map(Mutex::lock) else { return };
        if let Some(device) = state.hosts.get_mut(&host) {
            device.missing_until = device.missing_until.max(until);
            state.fail_mount(host);
        }
    }

    pub fn cut_link(&self, until: SimTime) {
        let mut lost_until = self.link_lost_until.lock();
        *lost_until = until.max(*lost_until);
    }

    pub fn stop_helper(&self, host: u64, until: SimTime) {
        self.helpers_down_until.lock().insert(host, until);
    }

    pub fn heal(&self) {
        self.helpers_down_until.lock().clear();
        *self.link_lost_until.lock() = SimTime::ZERO;
        for state in self.states.values() {
            state.lock().hosts.values_mut().for_each(|it| it.missing_until = SimTime::ZERO);
        }
    }
}

/// Runs the kernels of all hosts as long as the world exists.
pub async fn run(world: Weak<SimWorld>) {
    while let Some(world) = world.upgrade() {
        for storage in &world.storages {
            world.advance_device(storage);
        }
        drop(world);
        sleep(TICK).await;
    }
}

impl SimWorld {
    /// Notes which mounts the log has let serve clients, after each new entry.
    pub(super) fn record_served_mounts(&self, state: &ClusterState) {
        for record in state.moving_volumes() {
            let (Some(NodeId(host)), Some(device)) =
                (record.server(), self.devices.states.get(&record.id))
            else {
                continue;
            };
            let mut device = device.lock();
            let mount = device.host_mut(host).mount.as_mut();
            let Some(mount) = mount.filter(|it| it.epoch == record.epoch && !it.was_served) else {
                continue;
            };
            mount.was_served = true;
            device.record_client_writes(host);
            if device.writers().any(|writer| writer == host) {
                self.record_writer(record.id, &device, host);
            }
        }
    }

    /// The disk of a host completes nothing for a while. A connected primary waits for it, too.
    pub fn hang_data_disk(self: &Arc<Self>, host: u64, lasts: Duration) {
        let now = self.recorder.now();
        self.for_each_mirror(host, |mirror| mirror.hang_disk(host, now, now + lasts));
        self.stall_storage(Some(host), lasts);
    }

    /// Gives a host empty disks. If they had the only current copies, the old ones are put back after `lasts`.
    pub fn replace_data_disk(self: &Arc<Self>, host: u64, lasts: Duration) {
        self.crash(host, CrashKind::PowerLoss, DISK_CHANGE_TIME);
        let mut is_kept = false;
        self.for_each_mirror(host, |mirror| is_kept |= mirror.replace_disk(host));
        for state in self.devices.states.values() {
            state.lock().replaced_hosts.insert(host);
        }
        if !is_kept {
            return;
        }
        sometimes!("only_current_copy_is_taken_out");
        let world = Arc::clone(self);
        self.spawn_outside_nodes(async move {
            sleep(lasts).await;
            world.crash(host, CrashKind::PowerLoss, DISK_CHANGE_TIME);
            world.for_each_mirror(host, |mirror| mirror.return_disk(host));
        });
    }

    fn for_each_mirror(&self, host: u64, mut change: impl FnMut(&mut Replication)) {
        let states = self.devices.states.values().map(Mutex::lock);
        for mut state in states.filter(|state| state.hosts.contains_key(&host)) {
            state.replication.iter_mut().for_each(&mut change);
        }
    }

    fn advance_device(&self, storage: &SimStorage) {
        let now = self.recorder.now();
        let mut state = self.devices.states[&storage.id].lock();
        let mounts: Vec<_> =
            state.hosts.iter().filter_map(|(host, it)| Some((*host, it.mount?))).collect();
        if let Some(replication) = &mut state.replication {
            let has_mount = |host| mounts.iter().any(|(mounted, _)| *mounted == host);
            replication.advance(now, self.has_replication_path(), has_mount);
        }
        for (host, mount) in mounts {
            if state.review_suspension(host, now) {
                sometimes!("owner_writes_on_without_its_peer");
                self.record_writer(storage.id, &state, host);
            }
            state.record_client_writes(host);
            let is_stuck = state.hosts[&host].suspended_since.is_some_and(|since| {
                since + NODE_SILENCE_LIMIT <= now && !self.machine(host).is_up()
            });
            if is_stuck && state.is_suspended(host) {
                sometimes!("helper_abandons_a_suspended_mount");
                state.abandon(host);
            }
            let is_idle = storage.control.in_flight(mount.user.node, mount.user.number) == 0;
            if is_idle && state.phase(host) == Some(MountPhase::Abandoned) {
                state.release(host);
            }
        }
    }

    fn has_replication_path(&self) -> bool {
        let [first, second] = [1, 2].map(|host| self.machine(host).id());
        *self.devices.link_lost_until.lock() <= self.recorder.now()
            && !self.network.is_cut(first, second)
            && !self.network.is_cut(second, first)
    }

    /// Records that the mount of a host completes writes from now on.
    fn record_writer(&self, volume: VolumeId, state: &DeviceState, host: u64) {
        let Some(mount) = state.mount(host) else { return };
        self.recorder.record(SimEvent::VolumeWritable {
            volume,
            incarnation: mount.user,
            other_writers: state.rival_writers(host).map(NodeId).collect(),
            lacks_writes: mount.was_served
                && state.replication.as_ref().is_some_and(|it| it.lacks_writes(host)),
        });
    }

    /// Ends the cache of a mount. With `is_synced` nothing is lost. Otherwise unflushed data may be, and unsynced names too
    /// unless the plan has host caches.
    fn drop_mount_cache(&self, storage: &SimStorage, host: u64, is_synced: bool) {
        let survives = || is_synced || self.random_below(2) == 0;
        if self.plan.has_host_caches() {
            let lost = storage.control.evict(NodeId(host), survives);
            self.recorder.count("files_with_lost_writes", lost as u64);
        } else {
            storage.control.power_cut(survives);
            self.recorder.record(SimEvent::StoragePowerCut);
        }
    }
}
