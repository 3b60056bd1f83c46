//! Carries out the phases of a grant: attaches the volume, hands it over, and removes a mount whose grant is lost.

use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_cluster::command::{GenerationChange, VolumeStep};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{OwnerPhase, VolumeOwner, limits};
use holdfast_cluster::{inconsistency, sometimes};
use holdfast_device::{
    AttachError, CopyState, DetachMode, DeviceError, GrantingCluster, MountState, VolumeGrant,
};
use tracing::{error, info, warn};

use super::{POLL_INTERVAL, VolumeKeeper};
use crate::ports::{Node, wait_at_most};

/// Pause between two checks while clients wait for a move.
const HAND_OVER_INTERVAL: Duration = Duration::from_millis(5);
/// How long an unmount is repeated while the mount is in use. Files that this process closes in the background need a moment.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after a mount could not be removed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How often an attach in progress checks that it still has its grant.
const REVOCATION_CHECK_INTERVAL: Duration = Duration::from_secs(5);

const STALE_DATA: &str = "its data is older than what clients have written, or is another volume's";

/// Why a grant is not served.
enum TakeError {
    Attach(AttachError),
    /// The mount lacks the log's generation, or is below its mark.
    StaleData,
}

impl<E: Into<AttachError>> From<E> for TakeError {
    fn from(error: E) -> TakeError {
        TakeError::Attach(error.into())
    }
}

impl<N: Node> VolumeKeeper<N> {
    pub(super) async fn follow_grants(&self) {
        let mut last_epoch = 0;
        while !self.node.is_fenced() {
            let before = self.own_grant();
            match before {
                None => self.remove_stale_mount().await,
                // DRBD and commands know no epoch, and would fence the newer owner.
                Some((epoch, _)) if epoch < last_epoch => {
                    inconsistency::report("a grant is older than the one before it");
                }
                Some((epoch, owner)) => {
                    last_epoch = epoch;
                    self.check_use(owner);
                    self.carry_out_phase(epoch, owner).await;
                }
            }
            if self.own_grant() == before {
                self.node.sleep_until_poll(POLL_INTERVAL).await;
            }
        }
    }

    /// The log names a server only after it has opened the volume, and until it has sent its clients away.
    fn check_use(&self, owner: VolumeOwner) {
        let id = self.ports.id;
        let health = self.node.health();
        if !owner.is_server() && health.serves(id) {
            inconsistency::report("clients may use a volume that this node does not serve");
            health.set_attached(id, false);
        }
        // An incarnation that has ended during its entry to serve has closed the volume, whatever became of the entry.
        let is_ending = self.has_ended.load(Ordering::Relaxed) || health.is_missing(id);
        if owner.is_server() && !is_ending && self.node.volume(id).is_none() {
            inconsistency::report("the server of a volume does not have it open");
            health.record_missing(id, "the node has lost its mount".to_owned());
        }
    }

    async fn carry_out_phase(&self, epoch: u64, owner: VolumeOwner) {
        match owner.phase {
            OwnerPhase::Attaching | OwnerPhase::Resuming => {
                self.while_changing(self.take(epoch, owner)).await;
            }
            OwnerPhase::Serving => {}
            OwnerPhase::Draining => self.drain(epoch).await,
            OwnerPhase::Detaching => self.while_changing(self.give_back(epoch)).await,
        }
    }

    async fn while_changing(&self, change: impl Future<Output = ()>) {
        self.observations.lock().changing_since = Some(self.node.now());
        change.await;
        self.observations.lock().changing_since = None;
        self.inspection_requested.notify_one();
    }

    async fn remove_stale_mount(&self) {
        // The grant may have been revoked at any step. Tasks that still use the volume fail with its mount.
        self.forget_volume();
        if !self.has_stale_mount() {
            return;
        }
        sometimes!("mount_of_a_lost_grant_is_removed");
        info!(
            volume = self.ports.id.0,
            "removing the mount of a volume that this node does not own"
        );
        if !self.abandon().await {
            self.node.sleep(RETRY_PAUSE).await;
        }
    }

    /// Attaches and serves the volume, or gives the grant back.
    async fn take(&self, epoch: u64, owner: VolumeOwner) {
        let volume = self.ports.id;
        info!(volume = volume.0, epoch, "the volume is granted to this node");
        // Without its lease this node may have lost the grant, and would fence its successor for nothing.
        if !self.node.wait_for_lease().await {
            return;
        }
        if owner.phase == OwnerPhase::Resuming && !self.has_usable_mount(epoch).await {
            warn!(volume = volume.0, "the mount of this node's earlier process is lost");
            self.submit(epoch, VolumeStep::Release { failure: None }).await;
            return;
        }
        let grant = VolumeGrant {
            epoch,
            is_forced: owner.is_forced,
            cluster: self.granting_cluster(epoch),
        };
        let taken = tokio::select! {
            biased;
            taken = self.attach_and_serve(grant) => taken,
            never = self.interrupt_revoked_attach(epoch) => match never {},
        };
        if let Err(error) = taken {
            self.give_up(epoch, error).await;
        }
    }

    /// An attach can wait for I/O that the device has suspended for good. Abandoning the mount makes it fail.
    async fn interrupt_revoked_attach(&self, epoch: u64) -> ! {
        loop {
            self.node.sleep(REVOCATION_CHECK_INTERVAL).await;
            if self.own_grant().is_none_or(|(granted, _)| granted != epoch) {
                self.abandon().await;
            }
        }
    }

    /// `None` for a grant that release 0.4.0 has made, whose mount keeps its reservation key.
    fn granting_cluster(&self, epoch: u64) -> Option<GrantingCluster> {
        let state = self.node.state();
        let id = u128::from_le_bytes(state.cluster()?.cluster_id.0);
        let last_untagged_epoch = state.moving_volume(self.ports.id)?.last_untagged_epoch;
        let tag = (id >> 64) as u64 ^ id as u64;
        (epoch > last_untagged_epoch).then_some(GrantingCluster { tag, last_untagged_epoch })
    }

    async fn has_usable_mount(&self, epoch: u64) -> bool {
        let status = self.ports.device.inspect().await;
        status.is_ok_and(|status| status.mount == MountState::Mounted { epoch })
    }

    async fn attach_and_serve(&self, grant: VolumeGrant) -> Result<(), TakeError> {
        let epoch = grant.epoch;
        let had_mount = self.observations.lock().mount() != MountState::Detached;
        self.ports.device.attach(grant).await?;
        info!(volume = self.ports.id.0, "the volume is attached");
        // A mount that was kept from the grant before may write alone already, and then raises no query.
        if had_mount && self.ports.is_replicated {
            let copies = self.ports.device.inspect().await?.copies;
            if copies != Some(CopyState::InSync) {
                self.submit(epoch, VolumeStep::ConfirmOwner).await;
            }
        }
        let _turn = self.stamp_turn.lock().await;
        let mut outcome = self.open(grant).await;
        if !matches!(outcome, Ok(Some(_))) {
            // The data is to blame only if it fails again on a device that has just been seen to work.
            self.check_device(grant).await?;
            outcome = self.open(grant).await;
        }
        let refusal = match outcome {
            Ok(Some((opened, generation))) => {
                self.serve(epoch, opened, generation).await;
                return Ok(());
            }
            Ok(None) => TakeError::StaleData,
            Err(DeviceError(reason)) => AttachError::FileSystem(reason).into(),
        };
        self.check_device(grant).await?;
        Err(refusal)
    }

    /// Fails unless the grant's mount still has its device, and can be synced.
    async fn check_device(&self, grant: VolumeGrant) -> Result<(), AttachError> {
        let status = self.ports.device.inspect().await?;
        let is_lost = status.mount != MountState::Mounted { epoch: grant.epoch };
        let loss = is_lost.then(|| "The device was lost during the attach.".to_owned());
        match status.obstacle.or(loss) {
            Some(problem) => Err(DeviceError(problem).into()),
            None => self.ports.device.attach(grant).await,
        }
    }

    /// Opens the mount, and writes the generation with which it is to be served. `None` if its data is stale.
    async fn open(
        &self,
        grant: VolumeGrant,
    ) -> Result<Option<(N::Mount, Option<GenerationChange>)>, DeviceError> {
        let mount = self.ports.opener.open(grant).await?;
        if !self.has_current_generation().await? || !self.has_current_progress().await? {
            return Ok(None);
        }
        // A node that has lost its grant must not take the generation of the next owner for its own.
        let record = self.record().filter(|volume| volume.epoch == grant.epoch);
        let generation = match record {
            Some(volume) => Some(self.write_generation(&volume).await?),
            None => None,
        };
        Ok(Some((mount, generation)))
    }

    async fn serve(&self, epoch: u64, opened: N::Mount, generation: Option<GenerationChange>) {
        let id = self.ports.id;
        // Before the entry, which gives this node the storage steps of the former owner.
        self.node.add_volume(opened);
        self.submit(epoch, VolumeStep::Serve { generation }).await;
        // The outcome does not tell: a command that was submitted twice is refused although it has taken effect.
        if self.own_grant().is_some_and(|(granted, owner)| granted == epoch && owner.is_server()) {
            self.observations.lock().record_served();
            self.update_response_hold();
            self.node.health().set_attached(id, true);
            info!(volume = id.0, epoch, "the volume is served");
        } else {
            sometimes!("grant_is_lost_during_the_attach");
            self.observations.lock().record_lost_grant();
            self.close_volume().await;
            self.abandon().await;
        }
    }

    async fn give_up(&self, epoch: u64, error: TakeError) {
        let volume = self.ports.id.0;
        let step = match error {
            TakeError::StaleData => {
                error!(volume, "this node does not serve the volume: {STALE_DATA}");
                self.detach_or_abandon().await;
                match self.ports.is_replicated {
                    true => VolumeStep::RejectCopy { reason: STALE_DATA.to_owned() },
                    false => VolumeStep::Release {
                        failure: Some(format!(
                            "{STALE_DATA}. If the disk was restored on purpose, see `holdfast volume force --help`"
                        )),
                    },
                }
            }
            TakeError::Attach(AttachError::FileSystem(mut reason)) => {
                error!(volume, reason, "cannot mount the volume");
                limits::truncate_reason(&mut reason);
                self.detach_or_abandon().await;
                VolumeStep::Release { failure: Some(reason) }
            }
            TakeError::Attach(AttachError::Device(error)) => {
                error!(volume, %error, "cannot attach the volume");
                self.observations.lock().record_attach_failure(error, self.node.now());
                // Otherwise the log would grant the volume to this node again at once.
                wait_at_most(&*self.node, RETRY_PAUSE, self.wait_until_obstacle_is_recorded())
                    .await;
                VolumeStep::Release { failure: None }
            }
        };
        self.submit(epoch, step).await;
    }

    async fn wait_until_obstacle_is_recorded(&self) {
        while self.recorded_report().is_none_or(|report| report.obstacle.is_none()) {
            self.node.sleep_until_poll(POLL_INTERVAL).await;
        }
    }

    /// Ends all use of the volume, and records that.
    async fn drain(&self, epoch: u64) {
        let node = &self.node;
        let id = self.ports.id;
        info!(volume = id.0, "handing the volume over");
        let is_draining =
            || self.own_grant().is_some_and(|(_, it)| it.phase == OwnerPhase::Draining);
        // A client that is disconnected while the address still responds would connect again, and be refused.
        while is_draining() && !node.are_volume_clients_at_rest(id) || self.holds_address() {
            self.node.sleep(HAND_OVER_INTERVAL).await;
        }
        node.health().set_attached(id, false);
        loop {
            node.disconnect_clients_of(id, "a volume that the client uses moves to another node");
            if !node.is_referenced(id) {
                node.return_delegations(id).await;
                let is_used = node.state().has_work_on(node.incarnation(), id);
                // A refusal means that a duty has begun meanwhile.
                if !is_used
                    && !matches!(
                        self.submit(epoch, VolumeStep::StopServing).await,
                        Some(Outcome::Refused(_))
                    )
                {
                    return;
                }
            }
            if !is_draining() {
                return;
            }
            self.node.sleep(HAND_OVER_INTERVAL).await;
        }
    }

    /// True if the log gives this incarnation a floating address that follows the volume, and that no handover needs.
    fn holds_address(&self) -> bool {
        let state = self.node.state();
        state.addresses().iter().any(|(address, record)| {
            record.holder == Some(self.node.incarnation())
                && state.followed_volume(record) == Some(self.ports.id)
                && !state.has_suspended_sessions_at(address)
        })
    }

    async fn give_back(&self, epoch: u64) {
        self.sync_names().await;
        self.close_volume().await;
        if let Err(error) = self.detach().await {
            let state = self.node.state();
            let has_standby = self.record().is_some_and(|it| state.standbys(&it).next().is_some());
            drop(state);
            // A mount that is removed by force keeps its device until the program ends, and no host could serve until then.
            if has_standby {
                self.abandon_after(&error).await;
            } else {
                warn!(volume = self.ports.id.0, %error, "keeping the mount, because no other host can take the volume");
            }
        }
        self.submit(epoch, VolumeStep::Release { failure: None }).await;
        info!(volume = self.ports.id.0, "the volume is released");
    }

    /// Clients then lose nothing even if a program of the host prevents the unmount. Their files are synced already.
    async fn sync_names(&self) {
        let Some(volume) = self.node.volume(self.ports.id) else { return };
        if let Err(error) = self.node.sync_names(&volume).await {
            warn!(volume = self.ports.id.0, %error, "cannot sync the volume before it moves");
        }
    }

    /// Removes the volume from the node's volumes, and returns it.
    fn forget_volume(&self) -> Option<N::Volume> {
        self.node.volume(self.ports.id)?;
        self.node.health().set_attached(self.ports.id, false);
        self.node.remove_volume(self.ports.id)
    }

    /// Returns when no task of this process uses the mount.
    async fn close_volume(&self) {
        let Some(volume) = self.forget_volume() else { return };
        while N::has_clones(&volume) {
            self.node.sleep(HAND_OVER_INTERVAL).await;
        }
    }

    /// Unmounts in order.
    async fn detach(&self) -> Result<(), DeviceError> {
        let started_at = self.node.now();
        while let Err(error) = self.ports.device.detach(DetachMode::Orderly).await {
            if started_at + BUSY_TIMEOUT <= self.node.now() {
                return Err(error);
            }
            self.node.sleep(POLL_INTERVAL).await;
        }
        self.observations.lock().record_detached();
        Ok(())
    }

    async fn detach_or_abandon(&self) {
        if let Err(error) = self.detach().await {
            self.abandon_after(&error).await;
        }
    }

    /// The next owner's fence deals with what is left.
    async fn abandon_after(&self, error: &DeviceError) {
        warn!(volume = self.ports.id.0, %error, "cannot unmount the volume: removing it by force");
        self.abandon().await;
    }

    /// True if the device is free.
    async fn abandon(&self) -> bool {
        let device = &self.ports.device;
        let abandoned = async {
            device.detach(DetachMode::Abandon).await?;
            Ok::<MountState, DeviceError>(device.inspect().await?.mount)
        };
        let mount = abandoned.await.inspect_err(|error| {
            warn!(volume = self.ports.id.0, %error, "cannot remove the mount of the volume");
        });
        let is_free = mount == Ok(MountState::Detached);
        if is_free {
            self.observations.lock().record_detached();
        }
        self.inspection_requested.notify_one();
        is_free
    }
}
