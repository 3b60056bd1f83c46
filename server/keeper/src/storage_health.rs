//! The health of this node's volumes, and what follows from it for clients and for other nodes.
//!
//! Slow storage is not a dead node. While no other node does better, clients wait here, and other
//! nodes get the reply "not now". Only a node that another one can replace disconnects its clients
//! and stops replying. Nodes that wait for it then report it, and the leader has it fenced. The
//! task `storage_monitor` keeps this table current.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::command::{VolumeTrouble, VolumeTroubleKind};
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::state::limits;
use holdfast_host::config::StorageTimers;
use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::ports::Node;

/// An operation or a probe that takes longer than this counts as waiting for the storage.
pub const SLOW_THRESHOLD: Duration = Duration::from_millis(150);

/// The health of all volumes of one node.
#[derive(Debug, Default)]
pub struct StorageHealth {
    table: Mutex<HealthTable>,
    /// Wakes the probing tasks before their interval is over.
    probe_requested: Notify,
    /// Raised when this incarnation has to end because a mount is dead.
    restart_required: OnceSignal,
}

#[derive(Debug, Default)]
struct HealthTable {
    timers: StorageTimers,
    volumes: BTreeMap<VolumeId, VolumeHealth>,
    /// This node has an outage, and another one has been able to take its clients for a while.
    replaceable: bool,
    /// When the last stall ended, on the boot clock.
    stall_ended_at: Duration,
}

#[derive(Debug, Default)]
struct VolumeHealth {
    /// When the first probe since the last successful one started, on the boot clock. `None` if no
    /// probe is pending.
    probe_pending_since: Option<Duration>,
    /// Why the mount is dead. Never cleared in this incarnation.
    missing_reason: Option<String>,
    /// Why the volume is withheld from clients: it has not passed the coherence test.
    withheld_reason: Option<String>,
    /// A dead mount is replaced without an administrator, but only when the node restarts.
    is_remounted_at_restart: bool,
    /// One host mounts the volume at a time.
    is_moving: bool,
    /// The volume moves, and this node does not serve it now. That is no trouble.
    is_detached: bool,
}

impl VolumeHealth {
    /// True if no probe has succeeded although one started at least `time` ago.
    fn is_probe_pending_for(&self, time: Duration, now: Duration) -> bool {
        self.probe_pending_since.is_some_and(|since| since + time <= now)
    }

    fn is_served(&self) -> bool {
        self.missing_reason.is_none() && self.withheld_reason.is_none() && !self.is_detached
    }
}

impl StorageHealth {
    /// All of these volumes are healthy at first.
    pub fn new(volumes: impl Iterator<Item = VolumeId>) -> StorageHealth {
        let volumes = volumes.map(|id| (id, VolumeHealth::default())).collect();
        let table = Mutex::new(HealthTable { volumes, ..HealthTable::default() });
        StorageHealth { table, ..StorageHealth::default() }
    }

    /// Adds a volume that this node serves only while the log grants it.
    pub fn add_moving_volume(&self, volume: VolumeId) {
        let health = VolumeHealth { is_moving: true, is_detached: true, ..VolumeHealth::default() };
        self.table.lock().volumes.insert(volume, health);
    }

    /// Records whether clients may use a moving volume.
    pub fn set_attached(&self, volume: VolumeId, is_attached: bool) {
        self.update_volume(volume, |health| health.is_detached = !is_attached);
    }

    /// All volumes of this node's configuration.
    pub fn volumes(&self) -> Vec<VolumeId> {
        self.table.lock().volumes.keys().copied().collect()
    }

    pub fn moving_volumes(&self) -> Vec<VolumeId> {
        let table = self.table.lock();
        table.volumes.iter().filter(|(_, health)| health.is_moving).map(|(id, _)| *id).collect()
    }

    pub fn has_only_detached_volumes(&self) -> bool {
        let table = self.table.lock();
        !table.volumes.is_empty() && table.volumes.values().all(|health| health.is_detached)
    }

    /// The configured timeouts for stalls, hung calls, failover and silent nodes.
    pub fn timers(&self) -> StorageTimers {
        self.table.lock().timers
    }

    pub fn set_timers(&self, timers: StorageTimers) {
        self.table.lock().timers = timers;
    }

    /// Names the volumes whose dead mounts a restart of the node replaces.
    pub fn set_remounted_at_restart(&self, volumes: impl Iterator<Item = VolumeId>) {
        for volume in volumes {
            self.update_volume(volume, |health| health.is_remounted_at_restart = true);
        }
    }

    /// True if mounts are dead, and a restart would replace all of them.
    pub fn would_restart_remount(&self) -> bool {
        let table = self.table.lock();
        let mut missing =
            table.volumes.values().filter(|health| health.missing_reason.is_some()).peekable();
        missing.peek().is_some() && missing.all(|health| health.is_remounted_at_restart)
    }

    /// Withholds a volume from clients for the given reason, or with `None` serves it again. Nodes
    /// can still examine it.
    pub fn set_withheld(&self, volume: VolumeId, why: Option<String>) {
        self.update_volume(volume, |health| health.withheld_reason = why);
    }

    /// The volumes that this node cannot serve at `now`, as the log records them.
    pub fn troubles(&self, now: Duration) -> Vec<VolumeTrouble> {
        let table = self.table.lock();
        let trouble_of = |(volume, health): (&VolumeId, &VolumeHealth)| {
            let (kind, reason) = if let Some(reason) = &health.missing_reason {
                (VolumeTroubleKind::Missing, reason.clone())
            } else if health.is_probe_pending_for(table.timers.stall, now) {
                (VolumeTroubleKind::Stalled, "the storage does not answer".to_owned())
            } else {
                (VolumeTroubleKind::Withheld, health.withheld_reason.clone()?)
            };
            Some(VolumeTrouble { volume: *volume, kind, reason })
        };
        let mut troubles = table.volumes.iter().filter_map(trouble_of).collect();
        limits::truncate_volume_troubles(&mut troubles);
        troubles
    }

    /// True if clients may use the volume. They may have to wait for it.
    pub fn serves(&self, volume: VolumeId) -> bool {
        self.table.lock().volumes.get(&volume).is_none_or(VolumeHealth::is_served)
    }

    /// True if clients are to use other nodes: this one serves no volume, or another one can
    /// replace it.
    pub fn rejects_clients(&self) -> bool {
        let table = self.table.lock();
        let serves_none =
            !table.volumes.is_empty() && !table.volumes.values().any(VolumeHealth::is_served);
        serves_none || table.replaceable || self.restart_required.is_raised()
    }

    /// True if the node has volumes, and none of them can be used at `now`.
    pub fn is_down(&self, now: Duration) -> bool {
        let volumes = self.table.lock().volumes.len();
        volumes > 0 && self.troubles(now).len() == volumes
    }

    /// True once the mount of the volume is known to be dead.
    pub fn is_missing(&self, volume: VolumeId) -> bool {
        self.table.lock().volumes.get(&volume).is_some_and(|health| health.missing_reason.is_some())
    }

    /// True once this incarnation has to end because a mount is dead.
    pub fn is_restart_required(&self) -> bool {
        self.restart_required.is_raised()
    }

    /// Returns when this incarnation has to end because a mount is dead. The next one gets a new
    /// mount.
    pub async fn restart_required(&self) {
        self.restart_required.wait().await;
    }

    /// True if a probe is waiting for the storage at `now`.
    pub fn is_slow(&self, now: Duration) -> bool {
        self.table
            .lock()
            .volumes
            .values()
            .any(|health| health.is_probe_pending_for(SLOW_THRESHOLD, now))
    }

    /// Requests an immediate write probe of every volume, unless its probe is in flight.
    pub fn request_probe(&self) {
        self.probe_requested.notify_waiters();
    }

    /// Waits for the next [`StorageHealth::request_probe`].
    pub async fn probe_requested(&self) {
        self.probe_requested.notified().await;
    }

    /// Records the start of a probe. If an earlier one has failed, its start still counts.
    pub fn record_probe_started(&self, volume: VolumeId, now: Duration) {
        self.update_volume(volume, |health| _ = health.probe_pending_since.get_or_insert(now));
    }

    /// Records a successful probe, which ends a stall of the volume.
    pub fn record_probe_succeeded(&self, volume: VolumeId, now: Duration) {
        let mut table = self.table.lock();
        let since = table.volumes.get_mut(&volume).and_then(|it| it.probe_pending_since.take());
        if since.is_some_and(|since| since + table.timers.stall <= now) {
            table.stall_ended_at = now;
        }
    }

    /// Records that the mount of a volume is dead, and decides whether the node has to restart.
    pub fn record_missing(&self, volume: VolumeId, why: String) {
        self.update_volume(volume, |health| {
            health.probe_pending_since = None;
            health.missing_reason = Some(why);
        });
        self.require_restart_if_useless();
    }

    /// Records whether another node can replace this one. True if that has changed.
    pub fn set_replaceable(&self, replaceable: bool) -> bool {
        let before = std::mem::replace(&mut self.table.lock().replaceable, replaceable);
        self.require_restart_if_useless();
        before != replaceable
    }

    /// An incarnation with a dead mount continues only while it serves another volume and no other
    /// node can replace it. A moving volume gets no new owner before this one has ended.
    fn require_restart_if_useless(&self) {
        let table = self.table.lock();
        let has_missing_volume =
            table.volumes.values().any(|health| health.missing_reason.is_some());
        let serves_any = table.volumes.values().any(VolumeHealth::is_served);
        let blocks_move = table
            .volumes
            .values()
            .any(|health| health.is_moving && health.missing_reason.is_some());
        if blocks_move || has_missing_volume && (table.replaceable || !serves_any) {
            self.restart_required.raise();
        }
    }

    fn update_volume(&self, volume: VolumeId, update: impl FnOnce(&mut VolumeHealth)) {
        if let Some(health) = self.table.lock().volumes.get_mut(&volume) {
            update(health);
        }
    }
}

/// True if requests that wait for this node's storage are to go on waiting, because fencing the
/// node would not help.
///
/// A fence helps if another node can replace this one. It may also help against a single call that
/// hangs on storage whose probes succeed. The time of a stall does not count against a call.
pub fn should_peers_keep_waiting(node: &impl Node) -> bool {
    let now = node.now();
    let oldest_start = node.oldest_operation_start();
    let table = node.health().table.lock();
    let is_stalled =
        table.volumes.values().any(|health| health.is_probe_pending_for(table.timers.stall, now));
    let is_hung = oldest_start
        .is_some_and(|started| started.max(table.stall_ended_at) + table.timers.call <= now);
    !table.replaceable && (is_stalled || !is_hung)
}

/// True if an operation of this node has been in flight for `time`.
pub fn has_operation_older_than(node: &impl Node, time: Duration) -> bool {
    node.oldest_operation_start().is_some_and(|started| started + time <= node.now())
}

/// A trouble as a sentence for administrators.
pub fn describe(trouble: &VolumeTrouble) -> String {
    format!("volume {} is {}: {}", trouble.volume.0, state_name(trouble.kind), trouble.reason)
}

/// The word for a kind of trouble in the status and in metrics.
pub fn state_name(kind: VolumeTroubleKind) -> &'static str {
    match kind {
        VolumeTroubleKind::Stalled => "stalled",
        VolumeTroubleKind::Missing => "missing",
        VolumeTroubleKind::Withheld => "withheld",
    }
}
