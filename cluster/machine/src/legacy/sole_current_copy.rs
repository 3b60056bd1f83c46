//! The copies of a moving volume before version 24: the log names the node whose copy alone is current.

use holdfast_proto::types::{NodeId, VolumeId};

use crate::apply::StateTransition;
use crate::command::VolumeStep;
use crate::outcome::CommandRefusal;
use crate::require;
use crate::state::{CopyStatus, MovingVolume, OwnerPhase, limits};

impl StateTransition<'_> {
    pub(crate) fn legacy_execute_step(
        &mut self,
        id: VolumeId,
        epoch: u64,
        step: &VolumeStep,
    ) -> Result<(), CommandRefusal> {
        use OwnerPhase::{Attaching, Detaching, Draining, Resuming, Serving};
        let submitter = self.submitter();
        let node = submitter.node;
        let mut volume = match step {
            VolumeStep::ReportDevice { report } => self.volume_for_report(id, report)?,
            VolumeStep::RecordInSync { .. } => {
                self.state.moving_volume(id).cloned().ok_or(CommandRefusal::NotFound)?
            }
            _ => self.volume_in_epoch(id, epoch)?,
        };
        match step {
            VolumeStep::ReportDevice { report } => drop(volume.store_report(submitter, report)),
            VolumeStep::ConfirmOwner => {
                let is_owner = volume.phase_of(submitter).is_some() && !volume.is_outdated(node);
                require!(is_owner, CommandRefusal::NotFound);
                volume.set_sole_current_copy(node);
            }
            VolumeStep::RecordOwnerBehind => {
                self.own_grant(&volume, &[Serving, Draining])?;
                volume.prefer_peer_of(node)?;
            }
            VolumeStep::RecordInSync { revision } => {
                require!(*revision == volume.copy_revision, CommandRefusal::NotFound);
                require!(volume.sole_current_copy.take() == Some(node), CommandRefusal::NotFound);
            }
            VolumeStep::Serve { .. } => {
                let owner = self.own_grant(&volume, &[Attaching, Resuming])?;
                self.begin_serving(volume, owner);
                return Ok(());
            }
            VolumeStep::Release { failure: Some(reason) } => {
                require!(
                    reason.len() <= limits::TROUBLE_REASON_BYTES,
                    CommandRefusal::InvalidParameter
                );
                self.own_grant(&volume, &[Attaching, Resuming, Detaching])?;
                volume.failure = Some(reason.clone());
                self.revoke_volume(volume);
                return Ok(());
            }
            VolumeStep::Force { node } => {
                self.check_force(&volume, *node)?;
                volume.set_sole_current_copy(*node);
                self.grant_by_force(volume, *node);
                return Ok(());
            }
            _ => return self.execute_step(id, epoch, step),
        }
        self.store_volume(volume);
        Ok(())
    }
}

impl MovingVolume {
    fn set_sole_current_copy(&mut self, node: NodeId) {
        if self.is_replicated() {
            self.sole_current_copy = Some(node);
            self.copy_revision += 1;
        }
    }

    /// Makes the peer's copy the only current one. A peer that is outdated itself does not become current by that.
    fn prefer_peer_of(&mut self, owner: NodeId) -> Result<(), CommandRefusal> {
        let nodes = self.hosts.iter().map(|host| host.incarnation.node);
        let peers: Vec<NodeId> = nodes.filter(|node| *node != owner).collect();
        let (&[peer], None) = (peers.as_slice(), self.sole_current_copy) else {
            return Err(CommandRefusal::NotFound);
        };
        self.sole_current_copy = Some(peer);
        self.copy_revision += 1;
        Ok(())
    }

    /// Converts the record at the activation of version 24. The volume's server then gives it its first generation.
    pub(super) fn convert_to_copy_statuses(&mut self) {
        self.last_untagged_epoch = self.epoch;
        self.last_server = self.server();
        let Some(current) = self.sole_current_copy.take() else { return };
        self.is_owner_alone = self.owner.is_some_and(|owner| owner.incarnation.node == current);
        for host in self.hosts.iter_mut().filter(|host| host.incarnation.node != current) {
            host.copy = CopyStatus::Outdated;
        }
    }
}
