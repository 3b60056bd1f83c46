//! Reports to the log whether this host could take a moving volume, and whether its attach or detach makes progress.

use std::time::Duration;

use holdfast_cluster::command::{DeviceReport, VolumeStep};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::limits;
use holdfast_device::{CopyState, DeviceError, DeviceStatus, MountState};
use holdfast_host::config::StorageTimers;
use tracing::warn;

use super::{POLL_INTERVAL, VolumeKeeper, decisions};
use crate::ports::Node;

/// How long this host takes no grant after an attach has failed. Each further failure doubles it.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// Bounds the doubling of the time that an inspection may take during an attach.
const LOST_GRANTS_MAX: u32 = 5;

/// What this incarnation knows about its device. Times are on the boot clock.
#[derive(Default)]
pub(super) struct DeviceObservations {
    /// The result of the last inspection.
    pub status: Option<Result<DeviceStatus, DeviceError>>,
    /// When the inspection began that has no result yet.
    pub inspecting_since: Option<Duration>,
    /// When the heartbeat was sent that has no reply yet.
    pub heartbeat_since: Option<Duration>,
    /// When the attach or detach began that is in progress for a grant.
    pub changing_since: Option<Duration>,
    attach_failure: Option<AttachFailure>,
    /// Grants in a row that have ended before they were served.
    lost_grants: u32,
}

struct AttachFailure {
    error: DeviceError,
    at: Duration,
    backoff: Duration,
}

impl DeviceObservations {
    pub fn last_status(&self) -> Option<&DeviceStatus> {
        self.status.as_ref()?.as_ref().ok()
    }

    pub fn mount(&self) -> MountState {
        self.last_status().map_or(MountState::Detached, |status| status.mount)
    }

    pub fn record_attach_failure(&mut self, error: DeviceError, at: Duration) {
        let earlier = self.attach_failure.take();
        let backoff = earlier.map_or(BACKOFF_MIN, |earlier| BACKOFF_MAX.min(earlier.backoff * 2));
        self.attach_failure = Some(AttachFailure { error, at, backoff });
        self.record_lost_grant();
    }

    pub fn record_lost_grant(&mut self) {
        self.lost_grants = LOST_GRANTS_MAX.min(self.lost_grants + 1);
    }

    pub fn record_served(&mut self) {
        self.attach_failure = None;
        self.lost_grants = 0;
    }

    /// Spares the other nodes a report of a mount that is gone.
    pub fn record_detached(&mut self) {
        if let Some(Ok(status)) = &mut self.status {
            status.mount = MountState::Detached;
        }
    }

    /// An attach or detach slows inspections down, and a slow host must not lose one grant after the other.
    fn is_inspection_overdue(&self, timers: StorageTimers, now: Duration) -> bool {
        let patience = match self.changing_since {
            Some(_) => (timers.stall + timers.failover) * (1 << self.lost_grants),
            None => timers.stall,
        };
        self.inspecting_since.is_some_and(|since| since + patience <= now)
    }

    /// The helper replies to a heartbeat without asking the device.
    fn name_silent_part(&self, timers: StorageTimers, now: Duration) -> &'static str {
        match self.heartbeat_since.is_some_and(|since| since + timers.stall / 2 <= now) {
            true => {
                "its mount helper does not respond. If that lasts, run `systemctl restart holdfast-mount` on that host"
            }
            false => "its device does not respond",
        }
    }

    fn obstacle(&self, timers: StorageTimers, now: Duration) -> Option<String> {
        let recent_failure = self.attach_failure.as_ref().filter(|it| now < it.at + it.backoff);
        match (&self.status, recent_failure) {
            _ if self.is_inspection_overdue(timers, now) => {
                Some(self.name_silent_part(timers, now).to_owned())
            }
            (_, Some(AttachFailure { error, .. })) | (Some(Err(error)), _) => {
                Some(error.to_string())
            }
            (Some(Ok(status)), None) => status.obstacle.clone(),
            (None, None) => None,
        }
    }
}

impl<N: Node> VolumeKeeper<N> {
    pub(super) async fn report_changes(&self) {
        loop {
            self.node.sleep_until_poll(POLL_INTERVAL).await;
            let Some(report) =
                self.current_report().filter(|it| Some(it) != self.recorded_report().as_ref())
            else {
                continue;
            };
            let volume = self.ports.id.0;
            let obstacle = report.obstacle.clone();
            match (self.submit(0, VolumeStep::ReportDevice { report }).await, obstacle) {
                (None, _) => return,
                (Some(Outcome::Done), Some(why)) => {
                    warn!(volume, "this node cannot take the volume: {why}")
                }
                (Some(Outcome::Done), None) => {}
                (Some(outcome), _) => {
                    warn!(
                        volume,
                        ?outcome,
                        "the cluster refuses the device. Stop the nodes that have this volume without [volume.device]"
                    );
                    self.node.sleep(BACKOFF_MIN).await;
                }
            }
        }
    }

    /// This incarnation's report in the log.
    pub(super) fn recorded_report(&self) -> Option<DeviceReport> {
        let own = self.node.incarnation();
        let state = self.node.state();
        let host = state.moving_volume(self.ports.id)?.host(own.node)?;
        (host.incarnation == own).then(|| host.report.clone())
    }

    /// True if this host has a mount that neither a grant nor the next one can use.
    pub(super) fn has_stale_mount(&self) -> bool {
        let own_id = self.node.incarnation().node;
        let mount = self.observations.lock().mount();
        mount != MountState::Detached
            && self.own_grant().is_none()
            && !self
                .record()
                .is_some_and(|volume| decisions::may_keep_mount(&volume, own_id, mount))
    }

    /// `None` until the device has responded, or has failed to.
    fn current_report(&self) -> Option<DeviceReport> {
        let now = self.node.now();
        let timers = self.node.health().timers();
        let stale_mount =
            self.has_stale_mount().then(|| "its earlier mount is still being removed".to_owned());
        let observations = self.observations.lock();
        let mut obstacle = observations.obstacle(timers, now).or(stale_mount);
        if obstacle.is_none() && observations.status.is_none() {
            return None;
        }
        if let Some(reason) = &mut obstacle {
            limits::truncate_reason(reason);
        }
        let status = observations.last_status();
        let is_overdue = observations.changing_since.is_some_and(|it| it + timers.stall <= now);
        Some(DeviceReport {
            is_replicated: self.ports.is_replicated,
            is_behind: status.is_some_and(|status| status.copies == Some(CopyState::LocalBehind)),
            is_draining: self.node.is_draining(),
            is_confirmed_by_peer: status.is_some_and(|status| status.is_confirmed_by_peer),
            is_stuck: is_overdue && obstacle.is_some(),
            user_id: self.ports.user_id,
            size_bytes: status.and_then(|status| status.size_bytes),
            obstacle,
        })
    }
}
