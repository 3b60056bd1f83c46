//! The health of this node's volumes, and what follows from it for clients and for other nodes.
//!
//! Slow storage is not a dead node. While no other node does better, clients wait here, and other nodes get the answer
//! "not now". Only a node that another one can replace gives its clients up and falls silent, so that nodes which wait
//! for it have it fenced. The task `storage_monitor` keeps this table current.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::command::{VolumeTrouble, VolumeTroubleKind};
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_cluster::signal::Signal;
use holdfast_cluster::state::limits;
use holdfast_host::config::StorageTimers;
use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Node;

/// An operation or a probe that takes longer than this waits for the storage.
pub const SLOW: Duration = Duration::from_millis(150);

/// The health of all volumes of one node.
#[derive(Debug, Default)]
pub struct StorageHealth {
    tables: Mutex<Tables>,
    probe_requested: Notify,
    /// Raised when this life has to end because a mount is dead.
    lost: Signal,
}

#[derive(Debug, Default)]
struct Tables {
    timers: StorageTimers,
    volumes: BTreeMap<VolumeId, VolumeHealth>,
    /// This node has an outage, and another one has had none for a while.
    replaceable: bool,
    /// When the last stall ended, on the boot clock.
    stall_ended: Duration,
}

#[derive(Debug, Default)]
struct VolumeHealth {
    /// The start of the first probe that has no answer yet.
    unanswered_since: Option<Duration>,
    /// Why the mount is dead. That is final.
    lost: Option<String>,
    withheld: Option<String>,
}

impl VolumeHealth {
    fn is_unanswered_for(&self, time: Duration, now: Duration) -> bool {
        self.unanswered_since.is_some_and(|since| since + time <= now)
    }

    fn is_served(&self) -> bool {
        self.lost.is_none() && self.withheld.is_none()
    }
}

impl StorageHealth {
    /// All of these volumes are healthy at first.
    pub fn new(volumes: impl Iterator<Item = VolumeId>) -> StorageHealth {
        let volumes = volumes.map(|id| (id, VolumeHealth::default())).collect();
        let tables = Mutex::new(Tables { volumes, ..Tables::default() });
        StorageHealth { tables, ..StorageHealth::default() }
    }

    pub fn timers(&self) -> StorageTimers {
        self.tables.lock().timers
    }

    pub fn set_timers(&self, timers: StorageTimers) {
        self.tables.lock().timers = timers;
    }

    /// Serves a volume to no client, for the given reason, or serves it again. Nodes can still examine it.
    pub fn withhold(&self, volume: VolumeId, why: Option<String>) {
        self.change(volume, |health| health.withheld = why);
    }

    /// The volumes that this node cannot serve at `now`, as the log records them.
    pub fn troubles(&self, now: Duration) -> Vec<VolumeTrouble> {
        let tables = self.tables.lock();
        let trouble_of = |(volume, health): (&VolumeId, &VolumeHealth)| {
            let (kind, why) = if let Some(why) = &health.lost {
                (VolumeTroubleKind::Missing, why.clone())
            } else if health.is_unanswered_for(tables.timers.stall, now) {
                (VolumeTroubleKind::Stalled, "the storage does not answer".to_owned())
            } else {
                (VolumeTroubleKind::Withheld, health.withheld.clone()?)
            };
            Some(VolumeTrouble { volume: *volume, kind, why })
        };
        let mut troubles = tables.volumes.iter().filter_map(trouble_of).collect();
        limits::fit_volume_troubles(&mut troubles);
        troubles
    }

    /// True if clients may use the volume. They may have to wait for it.
    pub fn serves(&self, volume: VolumeId) -> bool {
        self.tables.lock().volumes.get(&volume).is_none_or(VolumeHealth::is_served)
    }

    /// True if clients are to use other nodes: this one serves no volume, or another one can replace it.
    pub fn turns_clients_away(&self) -> bool {
        let tables = self.tables.lock();
        let serves_none =
            !tables.volumes.is_empty() && !tables.volumes.values().any(VolumeHealth::is_served);
        serves_none || tables.replaceable || self.lost.is_raised()
    }

    /// True if the node has volumes, and none of them can be used at `now`.
    pub fn is_down(&self, now: Duration) -> bool {
        let volumes = self.tables.lock().volumes.len();
        volumes > 0 && self.troubles(now).len() == volumes
    }

    /// True once the mount of the volume is known to be dead.
    pub fn is_lost(&self, volume: VolumeId) -> bool {
        self.tables.lock().volumes.get(&volume).is_some_and(|health| health.lost.is_some())
    }

    /// True once this life has to end because a mount is dead.
    pub fn ends_life(&self) -> bool {
        self.lost.is_raised()
    }

    /// Returns when this life has to end because a mount is dead. The next one gets a new mount.
    pub async fn lost(&self) {
        self.lost.wait().await;
    }

    /// True if a probe is waiting for the storage at `now`.
    pub fn is_slow(&self, now: Duration) -> bool {
        self.tables.lock().volumes.values().any(|health| health.is_unanswered_for(SLOW, now))
    }

    /// Has every volume probed by a write now, unless its probe is in flight.
    pub fn request_probe(&self) {
        self.probe_requested.notify_waiters();
    }

    pub async fn probe_requested(&self) {
        self.probe_requested.notified().await;
    }

    pub fn record_probe_started(&self, volume: VolumeId, now: Duration) {
        self.change(volume, |health| _ = health.unanswered_since.get_or_insert(now));
    }

    pub fn record_probe_answered(&self, volume: VolumeId, now: Duration) {
        let mut tables = self.tables.lock();
        let since = tables.volumes.get_mut(&volume).and_then(|it| it.unanswered_since.take());
        if since.is_some_and(|since| since + tables.timers.stall <= now) {
            tables.stall_ended = now;
        }
    }

    pub fn record_lost(&self, volume: VolumeId, why: String) {
        self.change(volume, |health| {
            health.unanswered_since = None;
            health.lost = Some(why);
        });
        self.end_life_if_useless();
    }

    /// Records whether another node can replace this one. True if that has changed.
    pub fn set_replaceable(&self, replaceable: bool) -> bool {
        let before = std::mem::replace(&mut self.tables.lock().replaceable, replaceable);
        self.end_life_if_useless();
        before != replaceable
    }

    /// A life with a dead mount goes on only for the sake of other volumes, while no other node has all of them.
    fn end_life_if_useless(&self) {
        let tables = self.tables.lock();
        let has_lost_one = tables.volumes.values().any(|health| health.lost.is_some());
        let serves_one = tables.volumes.values().any(VolumeHealth::is_served);
        if has_lost_one && (tables.replaceable || !serves_one) {
            self.lost.raise();
        }
    }

    fn change(&self, volume: VolumeId, change: impl FnOnce(&mut VolumeHealth)) {
        if let Some(health) = self.tables.lock().volumes.get_mut(&volume) {
            change(health);
        }
    }
}

/// True if requests that wait for this node's storage are to go on waiting, because fencing the node would not help.
///
/// A fence helps if another node can replace this one. It may also help against a single call that hangs on storage which
/// answers probes. The time of a stall does not count against a call.
pub fn is_worth_waiting_for(node: &Node) -> bool {
    if planted::is(PlantedBug::SilentDuringStall) {
        return false;
    }
    let now = node.clock.boot();
    let oldest_start = node.gate.oldest_start();
    let tables = node.storage.tables.lock();
    let is_stalled =
        tables.volumes.values().any(|health| health.is_unanswered_for(tables.timers.stall, now));
    let is_hung = oldest_start
        .is_some_and(|started| started.max(tables.stall_ended) + tables.timers.call <= now);
    !tables.replaceable && (is_stalled || !is_hung)
}

/// True if an operation of this node has been in flight for `time`.
pub fn has_waited_for(node: &Node, time: Duration) -> bool {
    node.gate.oldest_start().is_some_and(|started| started + time <= node.clock.boot())
}

/// A trouble as a sentence for administrators.
pub fn describe(trouble: &VolumeTrouble) -> String {
    format!("volume {} is {}: {}", trouble.volume.0, state_name(trouble.kind), trouble.why)
}

/// The word for a kind of trouble in the status and in metrics.
pub fn state_name(kind: VolumeTroubleKind) -> &'static str {
    match kind {
        VolumeTroubleKind::Stalled => "stalled",
        VolumeTroubleKind::Missing => "missing",
        VolumeTroubleKind::Withheld => "withheld",
    }
}
