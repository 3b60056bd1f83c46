//! Decides who owns each moving volume, after every entry that may concern nodes or volumes.

use holdfast_proto::types::{NodeId, OpenId, VolumeId};

use crate::apply::*;
use crate::legacy::LegacyRule;
use crate::state::{MovingVolume, Open, OwnerPhase, VolumeOwner};

impl StateTransition<'_> {
    /// Takes volumes from owners that are lost or stuck, begins planned moves, and grants volumes without an owner.
    pub(in crate::apply) fn settle_volumes(&mut self) {
        if self.state.moving_volumes.is_empty() {
            return;
        }
        let volumes: Vec<VolumeId> = self.state.moving_volumes.keys().copied().collect();
        for id in volumes {
            self.settle_volume(id);
        }
        self.assign_addresses();
    }

    fn settle_volume(&mut self, id: VolumeId) {
        let Some(mut volume) = self.state.moving_volume(id).cloned() else { return };
        volume.hosts.retain(|host| !self.state.is_removed(host.incarnation.node));
        volume.destination =
            volume.destination.filter(|node| self.state.can_take_volume(&volume, *node));
        match volume.owner {
            Some(owner) if self.must_revoke(&volume, owner) => return self.revoke_volume(volume),
            Some(owner) if owner.phase == OwnerPhase::Serving => {
                if self.must_hand_over(&volume, owner) {
                    volume.owner = Some(VolumeOwner { phase: OwnerPhase::Draining, ..owner });
                }
            }
            Some(_) => {}
            None => self.grant_to_best_host(&mut volume, None),
        }
        self.store_volume(volume);
    }

    fn must_revoke(&self, volume: &MovingVolume, owner: VolumeOwner) -> bool {
        // A node that does not serve has no clients to protect, and the device keeps it out if it continues later.
        let is_any_obstacle_enough =
            self.state.has_legacy_rule(LegacyRule::RevocationAtAnyObstacle);
        let lacks_progress = volume.host(owner.incarnation.node).is_some_and(|host| {
            host.incarnation == owner.incarnation
                && (host.report.is_stuck
                    || is_any_obstacle_enough && host.report.obstacle.is_some())
        });
        let mut candidates = self.state.grant_candidates(volume);
        let is_stuck = !owner.is_server()
            && lacks_progress
            && candidates.any(|node| node != owner.incarnation.node);
        is_stuck || self.state.is_fenced_on(owner.incarnation, volume.id)
    }

    fn must_hand_over(&self, volume: &MovingVolume, owner: VolumeOwner) -> bool {
        let node = owner.incarnation.node;
        let is_draining = volume
            .host(node)
            .is_some_and(|host| host.incarnation == owner.incarnation && host.report.is_draining);
        let has_lost_copy =
            volume.is_outdated(node) && self.state.standbys(volume).next().is_some();
        volume.destination.is_some() || is_draining || has_lost_copy
    }

    /// Ends the owner's grant, and grants the volume again if a host can take it.
    pub(crate) fn revoke_volume(&mut self, mut volume: MovingVolume) {
        let Some(owner) = volume.owner.take() else { return };
        let id = volume.id;
        volume.is_owner_alone = false;
        self.grant_to_best_host(&mut volume, Some(owner.incarnation.node));
        self.store_volume(volume);
        if owner.phase == OwnerPhase::Resuming {
            sometimes!("volume_moves_before_its_restarted_owner_has_synced");
            self.close_opens_with_cached_writes(id, owner.incarnation.node);
        }
    }

    /// The opens have survived the end of a process because its host kept their data. Their clients would now flush through
    /// another mount, and get a success response for data that is lost.
    fn close_opens_with_cached_writes(&mut self, volume: VolumeId, host: NodeId) {
        self.mark_page_cache_lost(host, |_| true);
        self.close_opens_on(volume, |open| open.is_disconnected() && !open.writes_are_stable());
    }

    pub(super) fn close_opens_on(&mut self, volume: VolumeId, is_lost: impl Fn(&Open) -> bool) {
        let files = self.state.files().filter(|(key, _)| key.volume == volume);
        let opens = files.flat_map(|(_, file)| file.opens());
        let lost: Vec<OpenId> = opens.filter(|open| is_lost(open)).map(|open| open.id).collect();
        self.expire_opens(lost);
    }

    /// Prefers a standby to a host that can only try, then the destination of a planned move, then any host but the last
    /// owner, then the host with the fewest volumes.
    fn grant_to_best_host(&self, volume: &mut MovingVolume, last_owner: Option<NodeId>) {
        let volume_count = |node: NodeId| {
            let owners = self.state.moving_volumes().filter_map(|other| other.owner);
            owners.filter(|owner| owner.incarnation.node == node).count()
        };
        let best = self.state.grant_candidates(volume).min_by_key(|node| {
            let is_trial = !self.state.can_take_volume(volume, *node);
            (
                is_trial,
                volume.destination != Some(*node),
                last_owner == Some(*node),
                volume_count(*node),
            )
        });
        if let Some(node) = best {
            sometimes!(
                "volume_is_granted_to_another_host",
                last_owner.is_some_and(|it| it != node)
            );
            volume.grant_to(node);
        }
    }

    /// Lets a process that has restarted on the same kernel continue with the mounts of the one before it.
    pub(in crate::apply) fn inherit_volumes(
        &mut self,
        previous: NodeIncarnation,
        next: NodeIncarnation,
    ) {
        let volumes: Vec<MovingVolume> = self.state.moving_volumes().cloned().collect();
        for mut volume in volumes {
            let Some(owner) = volume.owner.as_mut().filter(|it| it.incarnation == previous) else {
                continue;
            };
            owner.phase = match owner.phase {
                OwnerPhase::Attaching => OwnerPhase::Attaching,
                OwnerPhase::Resuming | OwnerPhase::Serving | OwnerPhase::Draining => {
                    OwnerPhase::Resuming
                }
                OwnerPhase::Detaching => continue,
            };
            sometimes!("restarted_owner_keeps_its_volume");
            owner.incarnation = next;
            self.store_volume(volume);
        }
    }

    pub(crate) fn store_volume(&mut self, volume: MovingVolume) {
        let owner_node = |volume: &MovingVolume| volume.owner.map(|owner| owner.incarnation.node);
        if let Some(before) = self.state.moving_volume(volume.id) {
            invariant!(
                volume.epoch >= before.epoch && volume.copy_revision >= before.copy_revision,
                "the epoch and the revision of a volume never fall"
            );
            invariant!(
                volume.owner.is_none()
                    || owner_node(&volume) == owner_node(before)
                    || volume.epoch > before.epoch,
                "a volume gets a new owner only in a new epoch"
            );
        }
        invariant!(
            volume.owner.is_none() || volume.failure.is_none(),
            "a failed volume has no owner"
        );
        invariant!(volume.owner.is_some() || !volume.is_owner_alone, "only an owner writes alone");
        self.state.moving_volumes.insert(volume.id, volume);
    }
}

impl MovingVolume {
    /// Begins a new epoch for a node that has reported its device.
    pub(super) fn grant_to(&mut self, node: NodeId) {
        invariant!(self.owner.is_none(), "a volume is granted only after its last grant has ended");
        self.epoch += 1;
        self.destination = None;
        self.owner = self.host(node).map(|host| VolumeOwner {
            incarnation: host.incarnation,
            phase: OwnerPhase::Attaching,
            is_forced: false,
        });
    }
}
