//! Watches the device of a moving volume. Tells the log which copies are current, and has it answer the device's queries.

use std::time::Duration;

use holdfast_cluster::command::VolumeStep;
use holdfast_cluster::inconsistency;
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{CopyStatus, MovingVolume, OwnerPhase};
use holdfast_device::{
    CopyPolicy, CopyState, DeviceStatus, DiskFinding, MountState, OwnershipAnswer,
};
use tracing::{debug, error, info, warn};

use super::{VolumeKeeper, decisions};
use crate::ports::{Node, wait_at_most};

const INSPECTION_INTERVAL: Duration = Duration::from_secs(1);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after the device or the log has refused a request.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

impl<N: Node> VolumeKeeper<N> {
    pub(super) async fn inspect_periodically(&self) {
        let mut had_peer = false;
        loop {
            // Read first: the device's state counts only for the epoch and the revision from before the inspection.
            let before = self.record();
            self.observations.lock().inspecting_since = Some(self.node.now());
            let status = self.ports.device.inspect().await;
            {
                let mut observations = self.observations.lock();
                observations.inspecting_since = None;
                observations.status = Some(status.clone());
            }
            if let (Ok(status), Some(before)) = (status, before) {
                self.check_own_mount(&before, status.mount);
                if let Some(copies) = status.copies {
                    let has_peer = status.is_confirmed_by_peer;
                    let has_lost_peer = std::mem::replace(&mut had_peer, has_peer) && !has_peer;
                    self.record_copies(&before, copies, status.mount, has_lost_peer).await;
                    self.reconnect_if_needed(copies, status.mount).await;
                } else {
                    self.probe_if_standby_is_better(&before, &status);
                }
            }
            // The next inspection is due either way.
            wait_at_most(&*self.node, INSPECTION_INTERVAL, self.inspection_requested.notified())
                .await;
        }
    }

    /// An idle owner would notice in no other way that it has lost the device.
    fn check_own_mount(&self, before: &MovingVolume, mount: MountState) {
        let was_serving = before.phase_of(self.node.incarnation()) == Some(OwnerPhase::Serving);
        let is_serving = self
            .own_grant()
            .is_some_and(|(epoch, owner)| epoch == before.epoch && owner.is_server());
        if was_serving && is_serving && mount != (MountState::Mounted { epoch: before.epoch }) {
            let reason = "its mount has lost the device, or its file system has shut down";
            error!(volume = before.id.0, "this node gives up a volume: {reason}");
            self.node.health().record_missing(before.id, reason.to_owned());
        }
    }

    /// A file system notices the loss of its disk only when it writes. Until then, clients would get errors for their reads.
    fn probe_if_standby_is_better(&self, before: &MovingVolume, status: &DeviceStatus) {
        let is_server = before.server() == Some(self.node.incarnation().node);
        let has_standby = || self.node.state().standbys(before).next().is_some();
        if is_server && status.obstacle.is_some() && has_standby() {
            self.node.health().request_probe();
        }
    }

    async fn record_copies(
        &self,
        before: &MovingVolume,
        copies: CopyState,
        mount: MountState,
        has_lost_peer: bool,
    ) {
        let own_id = self.node.incarnation().node;
        let Some(step) = decisions::step_for_copies(before, own_id, copies, mount, has_lost_peer)
        else {
            return;
        };
        if self.submit(before.epoch, step).await == Some(Outcome::Done) {
            self.update_response_hold();
            info!(volume = before.id.0, ?copies, "the log has recorded the state of the copies");
        }
    }

    async fn reconnect_if_needed(&self, copies: CopyState, mount: MountState) {
        let own_id = self.node.incarnation().node;
        let is_settled = || match self.own_grant() {
            Some((_, owner)) => owner.phase == OwnerPhase::Serving,
            None => mount == MountState::Detached,
        };
        let is_rejected =
            self.record().is_some_and(|it| it.copy_status(own_id) == CopyStatus::Rejected);
        if copies == CopyState::InSync && !is_rejected || !is_settled() {
            return;
        }
        // Data is discarded only by the word of the current log.
        if !self.node.catch_up().await || !is_settled() {
            return;
        }
        let Some(volume) = self.record() else { return };
        let policy = decisions::copy_policy(&volume, own_id, copies);
        let destroys_copy = matches!(policy, CopyPolicy::Discard | CopyPolicy::Overwrite);
        let is_copy_needed = volume.server().is_none_or(|server| server == own_id)
            || volume.current_copies().any(|node| node == own_id);
        if destroys_copy && is_copy_needed {
            return inconsistency::report("a copy that may be the best one is to be destroyed");
        }
        match self.ports.device.reconnect(policy, decisions::required_mark(&volume, own_id)).await {
            Ok(Some(finding)) => self.record_finding(finding).await,
            Ok(None) => {}
            Err(error) => {
                warn!(volume = self.ports.id.0, %error, "cannot connect the device to its peer");
            }
        }
    }

    async fn record_finding(&self, finding: DiskFinding) {
        let step = match finding {
            DiskFinding::Restored => {
                error!(
                    volume = self.ports.id.0,
                    "this host's disk is older than it has been: it is overwritten as soon as the other host serves"
                );
                VolumeStep::RecordRestoredCopy
            }
            DiskFinding::Invalidated => VolumeStep::RecordInvalidatedCopy,
        };
        self.submit(0, step).await;
    }

    /// Needs neither the log nor the storage, so that the device keeps its mount while those are away.
    pub(super) async fn send_heartbeats(&self) {
        while !self.node.is_fenced() {
            self.observations.lock().heartbeat_since = Some(self.node.now());
            let reply = self.ports.device.heartbeat().await;
            self.observations.lock().heartbeat_since = None;
            // An inspection fails for the same reason, and reports it.
            if let Err(error) = reply {
                debug!(volume = self.ports.id.0, %error, "cannot send a heartbeat to the device");
            }
            self.node.sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    pub(super) async fn answer_queries(&self) {
        let volume = self.ports.id.0;
        loop {
            let query = match self.ports.device.next_query().await {
                Ok(query) => query,
                // An inspection fails for the same reason, and reports it.
                Err(error) => {
                    debug!(volume, %error, "cannot wait for queries of the device");
                    self.node.sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            let answer = match self.submit(query.epoch, VolumeStep::ConfirmOwner).await {
                Some(Outcome::Done) => OwnershipAnswer::Confirmed,
                Some(_) => OwnershipAnswer::Denied,
                None => return,
            };
            self.update_response_hold();
            info!(volume, ?answer, "the device has asked whether this host may use it alone");
            if let Err(error) = self.ports.device.answer(query, answer).await {
                warn!(volume, %error, "cannot answer the device: trying again");
                self.node.sleep(RETRY_PAUSE).await;
            }
        }
    }
}
