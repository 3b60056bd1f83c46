//! Carries out the phases of a grant: attaches the volume, hands it over, and removes a mount whose grant is lost.

use std::time::Duration;

use holdfast_cluster::command::VolumeStep;
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{OwnerPhase, VolumeOwner, limits};
use holdfast_cluster::{shared_ticks, sometimes};
use holdfast_device::{AttachError, DetachMode, DeviceError, MountState, VolumeGrant};
use holdfast_proto::types::FileKey;
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info, warn};

use super::{POLL_INTERVAL, VolumeKeeper, poll_until};
use crate::volume::Volume;

/// Pause between two checks while clients wait for a move.
const HAND_OVER_INTERVAL: Duration = Duration::from_millis(5);
/// How long an unmount is repeated while the mount is in use. Files that this process closes in the background need a moment.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after a mount could not be removed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl VolumeKeeper {
    pub(super) async fn follow_grants(&self) {
        while !self.node.cluster.node_lease().is_fenced() {
            let before = self.own_grant();
            match before {
                None => self.remove_stale_mount().await,
                Some((epoch, owner)) => match owner.phase {
                    OwnerPhase::Attaching | OwnerPhase::Resuming => self.take(epoch, owner).await,
                    OwnerPhase::Serving => {}
                    OwnerPhase::Draining => self.drain(epoch).await,
                    OwnerPhase::Detaching => self.give_back(epoch).await,
                },
            }
            if self.own_grant() == before {
                shared_ticks::sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn remove_stale_mount(&self) {
        if !self.observations.lock().has_mount() {
            return;
        }
        sometimes!("mount_of_a_lost_grant_is_removed");
        info!(
            volume = self.ports.id.0,
            "removing the mount of a volume that this node does not own"
        );
        if !self.abandon().await {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Attaches and serves the volume, or gives the grant back.
    async fn take(&self, epoch: u64, owner: VolumeOwner) {
        let volume = self.ports.id;
        info!(volume = volume.0, epoch, "the volume is granted to this node");
        // Without its lease this node may have lost the grant, and would fence its successor for nothing.
        if !self.node.cluster.node_lease().wait_until_valid(&*self.node.clock).await {
            return;
        }
        if owner.phase == OwnerPhase::Resuming && !self.has_usable_mount(epoch).await {
            warn!(volume = volume.0, "the mount of this node's earlier process is lost");
            self.submit(epoch, VolumeStep::Release { failure: None }).await;
            return;
        }
        match self.attach(VolumeGrant { epoch, is_forced: owner.is_forced }).await {
            Ok(opened) => self.serve(epoch, opened).await,
            Err(error) => self.give_up(epoch, error).await,
        }
        self.inspection_requested.notify_one();
    }

    async fn has_usable_mount(&self, epoch: u64) -> bool {
        let status = self.ports.device.inspect().await;
        status.is_ok_and(|status| status.mount == MountState::Mounted { epoch })
    }

    async fn attach(&self, grant: VolumeGrant) -> Result<Volume, AttachError> {
        self.ports.device.attach(grant).await?;
        info!(volume = self.ports.id.0, "the volume is attached");
        match self.ports.opener.open(grant).await {
            Ok(vfs) => Ok(self.node.new_volume(vfs)),
            Err(DeviceError(reason)) if self.has_usable_mount(grant.epoch).await => {
                Err(AttachError::FileSystem(reason))
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn serve(&self, epoch: u64, opened: Volume) {
        let id = self.ports.id;
        self.observations.lock().record_attach_success();
        // Before the entry, which gives this node the storage steps of the former owner.
        self.node.volumes.insert(opened);
        if self.submit(epoch, VolumeStep::Serve).await == Some(Outcome::Done) {
            self.node.storage_health.set_attached(id, true);
            info!(volume = id.0, epoch, "the volume is served");
        } else {
            sometimes!("grant_is_lost_during_the_attach");
            self.close_volume().await;
            self.abandon().await;
        }
    }

    async fn give_up(&self, epoch: u64, error: AttachError) {
        error!(volume = self.ports.id.0, %error, "cannot attach the volume");
        let failure = match error {
            AttachError::FileSystem(mut reason) => {
                limits::truncate_reason(&mut reason);
                self.detach().await;
                Some(reason)
            }
            AttachError::Device(error) => {
                self.observations.lock().record_attach_failure(error, self.node.clock.boot());
                // Otherwise the log would grant the volume to this node again at once.
                let is_reported = || self.recorded_report().is_some_and(|it| it.obstacle.is_some());
                tokio::select! {
                    biased;
                    () = poll_until(is_reported) => {}
                    () = sleep(RETRY_PAUSE) => {}
                }
                None
            }
        };
        self.submit(epoch, VolumeStep::Release { failure }).await;
    }

    /// Ends all use of the volume, and records that.
    async fn drain(&self, epoch: u64) {
        let node = &self.node;
        let id = self.ports.id;
        info!(volume = id.0, "handing the volume over");
        // A client that is disconnected while the address still responds would connect again, and be refused.
        while node.holds_address_of(id) {
            sleep(HAND_OVER_INTERVAL).await;
        }
        node.storage_health.set_attached(id, false);
        loop {
            node.disconnect_clients_of(id, "a volume that the client uses moves to another node");
            // Every tree connect and every request in flight has a reference.
            if !node.volumes.is_referenced(id) {
                self.return_delegations().await;
                let is_used =
                    node.cluster.state().volumes_used_by(node.cluster.incarnation()).contains(&id);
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
            if self.own_grant().is_none_or(|(_, owner)| owner.phase != OwnerPhase::Draining) {
                return;
            }
            sleep(HAND_OVER_INTERVAL).await;
        }
    }

    async fn return_delegations(&self) {
        let cluster = &self.node.cluster;
        let state = cluster.state();
        let own = state.delegations().filter(|(dir, delegation)| {
            dir.volume == self.ports.id && delegation.holder == cluster.incarnation()
        });
        let directories: Vec<FileKey> = own.map(|(dir, _)| dir).collect();
        drop(state);
        let returns = directories.into_iter().map(|dir| cluster.return_delegation(dir));
        if let Err(error) =
            futures::future::join_all(returns).await.into_iter().collect::<Result<(), _>>()
        {
            debug!(%error, "a delegation is not returned yet");
        }
    }

    async fn give_back(&self, epoch: u64) {
        self.sync_names().await;
        self.close_volume().await;
        self.detach().await;
        self.submit(epoch, VolumeStep::Release { failure: None }).await;
        self.inspection_requested.notify_one();
        info!(volume = self.ports.id.0, "the volume is released");
    }

    /// Clients then lose nothing even if a program of the host prevents the unmount. Their files are synced already.
    async fn sync_names(&self) {
        let Some(volume) = self.node.volume(self.ports.id) else { return };
        let Ok(namespace) = volume.enter(&self.node.gate).await else { return };
        if let Err(error) = namespace.sync_all_names(self.node.issuer()).await {
            warn!(volume = self.ports.id.0, %error, "cannot sync the volume before it moves");
        }
    }

    /// Returns when no task of this process uses the mount.
    async fn close_volume(&self) {
        let Some(volume) = self.node.volumes.remove(self.ports.id) else { return };
        self.node.watches.forget_volume(self.ports.id);
        while volume.has_clones() {
            sleep(HAND_OVER_INTERVAL).await;
        }
    }

    /// Unmounts in order if that is possible. Otherwise the next owner's fence deals with what is left.
    async fn detach(&self) {
        let started_at = Instant::now();
        while let Err(error) = self.ports.device.detach(DetachMode::Orderly).await {
            if started_at.elapsed() >= BUSY_TIMEOUT {
                warn!(volume = self.ports.id.0, %error, "cannot unmount the volume: removing it by force");
                self.abandon().await;
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
        self.observations.lock().record_detached();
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
