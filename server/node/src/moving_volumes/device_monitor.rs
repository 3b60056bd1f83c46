//! Watches the device of a moving volume. Reports to the log whether this host could take the volume and which copies are
//! current, and has the log answer the device's queries.

use std::time::Duration;

use holdfast_cluster::command::{DeviceReport, VolumeStep};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::shared_ticks;
use holdfast_cluster::state::{MovingVolume, OwnerPhase, limits};
use holdfast_device::{
    CopyState, DeviceError, DeviceStatus, LocalChanges, MountState, OwnershipAnswer,
};
use tokio::time::{sleep, timeout};
use tracing::{debug, error, info, warn};

use super::{POLL_INTERVAL, VolumeKeeper};

const INSPECTION_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after the device or the log has refused a request.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long this host takes no grant after an attach has failed. Each further failure doubles it.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// What this incarnation knows about its device. Times are on the boot clock.
#[derive(Default)]
pub(super) struct DeviceObservations {
    /// The result of the last inspection.
    status: Option<Result<DeviceStatus, DeviceError>>,
    /// When the inspection began that has no result yet.
    inspecting_since: Option<Duration>,
    attach_failure: Option<AttachFailure>,
}

struct AttachFailure {
    error: DeviceError,
    at: Duration,
    backoff: Duration,
}

impl DeviceObservations {
    pub fn has_mount(&self) -> bool {
        matches!(&self.status, Some(Ok(status)) if status.mount != MountState::Detached)
    }

    pub fn record_attach_failure(&mut self, error: DeviceError, at: Duration) {
        let earlier = self.attach_failure.take();
        let backoff = earlier.map_or(BACKOFF_MIN, |earlier| BACKOFF_MAX.min(earlier.backoff * 2));
        self.attach_failure = Some(AttachFailure { error, at, backoff });
    }

    pub fn record_attach_success(&mut self) {
        self.attach_failure = None;
    }

    /// Spares the other nodes a report of a mount that is gone.
    pub fn record_detached(&mut self) {
        if let Some(Ok(status)) = &mut self.status {
            status.mount = MountState::Detached;
        }
    }
}

impl VolumeKeeper {
    pub(super) async fn inspect_periodically(&self) {
        loop {
            // Read first: the device's state counts only for the epoch and the revision from before the inspection.
            let before = self.record();
            self.observations.lock().inspecting_since = Some(self.node.clock.boot());
            let status = self.ports.device.inspect().await;
            {
                let mut observations = self.observations.lock();
                observations.inspecting_since = None;
                observations.status = Some(status.clone());
            }
            if let (Ok(status), Some(before)) = (status, before) {
                self.check_own_mount(&before, status.mount);
                if let Some(copies) = status.copies {
                    self.record_copies(&before, copies).await;
                    self.reconnect_if_needed(copies, status.mount).await;
                }
            }
            // The next inspection is due either way.
            let _ = timeout(INSPECTION_INTERVAL, self.inspection_requested.notified()).await;
        }
    }

    /// An idle owner would notice in no other way that it has lost the device.
    fn check_own_mount(&self, before: &MovingVolume, mount: MountState) {
        let was_serving =
            before.phase_of(self.node.cluster.incarnation()) == Some(OwnerPhase::Serving);
        let is_serving = self
            .own_grant()
            .is_some_and(|(epoch, owner)| epoch == before.epoch && owner.is_server());
        if was_serving && is_serving && mount != (MountState::Mounted { epoch: before.epoch }) {
            let reason = "its mount has lost the device, or its file system has shut down";
            error!(volume = before.id.0, "this node gives up a volume: {reason}");
            self.node.storage_health.record_missing(before.id, reason.to_owned());
        }
    }

    async fn record_copies(&self, before: &MovingVolume, copies: CopyState) {
        let own = self.node.cluster.incarnation();
        let are_all_current = before.sole_current_copy.is_none();
        let is_serving = before.phase_of(own) == Some(OwnerPhase::Serving);
        let (step, message) = match copies {
            CopyState::InSync if before.sole_current_copy == Some(own.node) => (
                VolumeStep::RecordInSync { revision: before.copy_revision },
                "both copies are current again",
            ),
            // The device asks no query if the peer loses its disk, or disconnects in order.
            CopyState::PeerBehind if is_serving && are_all_current => {
                (VolumeStep::ConfirmOwner, "the other host's copy is out of date")
            }
            CopyState::LocalBehind if is_serving && are_all_current => {
                (VolumeStep::RecordOwnerBehind, "this host's copy is out of date")
            }
            _ => return,
        };
        if self.submit(before.epoch, step).await == Some(Outcome::Done) {
            info!(volume = before.id.0, "{message}");
        }
    }

    async fn reconnect_if_needed(&self, copies: CopyState, mount: MountState) {
        let is_settled = match self.own_grant() {
            Some((_, owner)) => owner.phase == OwnerPhase::Serving,
            None => mount == MountState::Detached,
        };
        if copies == CopyState::InSync || !is_settled {
            return;
        }
        // Data is discarded only by the word of the current log.
        if self.node.cluster.read_index().await.is_err() {
            return;
        }
        let own_id = self.node.cluster.incarnation().node;
        let local_changes = match self.record().is_some_and(|volume| volume.is_outdated(own_id)) {
            true => LocalChanges::Discard,
            false => LocalChanges::Keep,
        };
        if let Err(error) = self.ports.device.reconnect(local_changes).await {
            warn!(volume = self.ports.id.0, %error, "cannot connect the device to its peer");
        }
    }

    pub(super) async fn report_changes(&self) {
        loop {
            shared_ticks::sleep(POLL_INTERVAL).await;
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
                    sleep(BACKOFF_MIN).await;
                }
            }
        }
    }

    /// This incarnation's report in the log.
    pub(super) fn recorded_report(&self) -> Option<DeviceReport> {
        let own = self.node.cluster.incarnation();
        let state = self.node.cluster.state();
        let host = state.moving_volume(self.ports.id)?.host(own.node)?;
        (host.incarnation == own).then(|| host.report.clone())
    }

    /// `None` until the device has responded, or has failed to.
    fn current_report(&self) -> Option<DeviceReport> {
        let now = self.node.clock.boot();
        let stall = self.node.storage_health.timers().stall;
        let is_owner = self.own_grant().is_some();
        let observations = self.observations.lock();
        let is_stalled = observations.inspecting_since.is_some_and(|since| since + stall <= now);
        let recent_failure =
            observations.attach_failure.as_ref().filter(|it| now < it.at + it.backoff);
        let mut obstacle = match (&observations.status, recent_failure) {
            _ if is_stalled => Some("its device does not respond".to_owned()),
            (_, Some(AttachFailure { error, .. })) | (Some(Err(error)), _) => {
                Some(error.to_string())
            }
            (None, None) => return None,
            (Some(Ok(status)), None) => status.obstacle.clone().or_else(|| {
                let has_stale_mount = !is_owner && observations.has_mount();
                has_stale_mount.then(|| "its earlier mount is still being removed".to_owned())
            }),
        };
        if let Some(reason) = &mut obstacle {
            limits::truncate_reason(reason);
        }
        let status = observations.status.as_ref().and_then(|status| status.as_ref().ok());
        Some(DeviceReport {
            is_replicated: self.ports.is_replicated,
            obstacle,
            is_behind: status.is_some_and(|status| status.copies == Some(CopyState::LocalBehind)),
            is_draining: self.node.service.hands_volumes_over(),
        })
    }

    pub(super) async fn answer_queries(&self) {
        let volume = self.ports.id.0;
        loop {
            let query = match self.ports.device.next_query().await {
                Ok(query) => query,
                // An inspection fails for the same reason, and reports it.
                Err(error) => {
                    debug!(volume, %error, "cannot wait for queries of the device");
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            let answer = match self.submit(query.epoch, VolumeStep::ConfirmOwner).await {
                Some(Outcome::Done) => OwnershipAnswer::Confirmed,
                Some(_) => OwnershipAnswer::Denied,
                None => return,
            };
            info!(volume, ?answer, "the device has asked whether this host may use it alone");
            if let Err(error) = self.ports.device.answer(query, answer).await {
                warn!(volume, %error, "cannot answer the device: trying again");
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}
