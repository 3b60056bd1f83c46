//! Carries out one [`VolumeStep`]. Most steps name the epoch that their submitter has seen, so a late one changes nothing.

use holdfast_proto::types::{NodeId, VolumeId};

use crate::apply::*;
use crate::command::{DeviceReport, GenerationChange, VolumeStep};
use crate::legacy::LegacyRule;
use crate::require;
use crate::state::{CopyStatus, MovingVolume, OwnerPhase, VolumeOwner, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn change_volume(
        &mut self,
        id: VolumeId,
        epoch: u64,
        step: &VolumeStep,
    ) -> CommandResult {
        let record = self.state.moving_volume(id).cloned().ok_or(CommandRefusal::NotFound);
        let in_epoch = || match record.clone()? {
            volume if volume.epoch == epoch => Ok(volume),
            _ => Err(CommandRefusal::NotFound),
        };
        match step {
            VolumeStep::ReportDevice { report } => self.report_device(id, report),
            VolumeStep::RecordInSync { revision } => self.record_in_sync(record?, *revision),
            VolumeStep::Serve { generation } => self.serve_volume(in_epoch()?, *generation),
            VolumeStep::StopServing => self.stop_serving_volume(in_epoch()?),
            VolumeStep::Release { failure } => self.release_volume(in_epoch()?, failure.as_deref()),
            VolumeStep::ConfirmOwner => self.confirm_owner(in_epoch()?),
            VolumeStep::RecordOwnerBehind => self.record_owner_behind(in_epoch()?),
            VolumeStep::Move { to } => self.move_volume(in_epoch()?, *to),
            VolumeStep::Force { node } => self.force_volume(in_epoch()?, *node),
            VolumeStep::Forget => self.forget_volume(&in_epoch()?),
            VolumeStep::AdvanceGeneration { generation } => {
                self.advance_generation(in_epoch()?, *generation)
            }
            VolumeStep::RejectCopy { reason } => self.reject_copy(in_epoch()?, reason),
            VolumeStep::DistrustCopies => self.distrust_copies(record?),
        }?;
        Ok(Outcome::Done)
    }

    fn has_copy_statuses(&self) -> bool {
        !self.state.has_legacy_rule(LegacyRule::SoleCurrentCopy)
    }

    fn report_device(&mut self, id: VolumeId, report: &DeviceReport) -> StepResult {
        check_reason(report.obstacle.as_deref())?;
        let incarnation = self.submitter();
        if !self.state.is_active(incarnation) {
            return Err(CommandRefusal::NodeGone);
        }
        let mut volume = match self.state.moving_volume(id) {
            Some(volume) => volume.clone(),
            None if self.state.moving_volumes.len() >= limits::VOLUME_GUIDS => {
                return Err(CommandRefusal::InsufficientResources);
            }
            // A node that mounts the volume as a shared one must be gone first.
            None if self.is_volume_in_use(id) => return Err(CommandRefusal::InUse),
            None => MovingVolume { id, ..MovingVolume::default() },
        };
        let earlier = volume.store_report(incarnation, report);
        if self.has_copy_statuses() {
            volume.review_copy(incarnation.node, earlier.as_ref());
        }
        self.store_volume(volume);
        Ok(())
    }

    fn is_volume_in_use(&self, id: VolumeId) -> bool {
        let running = self.state.nodes().filter(|(_, record)| !record.has_ended());
        running
            .map(|(node, record)| record.node_incarnation(node))
            .any(|incarnation| self.state.volumes_used_by(incarnation).contains(&id))
    }

    /// The submitter's grant, if it is in one of `phases`.
    fn own_grant(
        &self,
        volume: &MovingVolume,
        phases: &[OwnerPhase],
    ) -> Result<VolumeOwner, CommandRefusal> {
        let owner = volume.owner.filter(|owner| owner.incarnation == self.submitter());
        owner.filter(|owner| phases.contains(&owner.phase)).ok_or(CommandRefusal::NotFound)
    }

    fn serve_volume(
        &mut self,
        mut volume: MovingVolume,
        generation: Option<GenerationChange>,
    ) -> StepResult {
        let owner = self.own_grant(&volume, &[OwnerPhase::Attaching, OwnerPhase::Resuming])?;
        if self.has_copy_statuses() {
            // A node that has attached before the version was activated has no generation, and neither has the log.
            let copy_revision = volume.copy_revision;
            let unchanged = GenerationChange { previous: None, next: None, copy_revision };
            volume.advance_generation(generation.unwrap_or(unchanged))?;
            volume.record_server(owner.incarnation.node);
        }
        if owner.phase == OwnerPhase::Resuming {
            self.record_sync_of_volume(volume.id);
        }
        volume.owner = Some(VolumeOwner { phase: OwnerPhase::Serving, is_forced: false, ..owner });
        self.store_volume(volume);
        self.extend_reconnect_deadlines();
        self.reassign_orphaned_steps();
        Ok(())
    }

    fn stop_serving_volume(&mut self, mut volume: MovingVolume) -> StepResult {
        let owner = self.own_grant(&volume, &[OwnerPhase::Draining])?;
        if self.state.volumes_used_by(owner.incarnation).contains(&volume.id) {
            return Err(CommandRefusal::InUse);
        }
        volume.owner = Some(VolumeOwner { phase: OwnerPhase::Detaching, ..owner });
        self.store_volume(volume);
        Ok(())
    }

    fn release_volume(&mut self, mut volume: MovingVolume, failure: Option<&str>) -> StepResult {
        check_reason(failure)?;
        let idle_phases = [OwnerPhase::Attaching, OwnerPhase::Resuming, OwnerPhase::Detaching];
        let node = self.own_grant(&volume, &idle_phases)?.incarnation.node;
        if let Some(reason) = failure {
            self.record_mount_failure(&mut volume, node, reason);
        }
        self.revoke_volume(volume);
        Ok(())
    }

    /// The file system is to blame only if no other host with a current copy is left to try it.
    fn record_mount_failure(&self, volume: &mut MovingVolume, node: NodeId, reason: &str) {
        let is_untried = |other: NodeId| {
            other != node && volume.host(other).is_some_and(|host| host.failure.is_none())
        };
        let has_untried_host = volume.current_copies().any(is_untried)
            && !self.state.has_legacy_rule(LegacyRule::MountFailureOfAllHosts);
        if has_untried_host && let Some(host) = volume.host_mut(node) {
            host.failure = Some(reason.to_owned());
            return;
        }
        volume.failure = Some(reason.to_owned());
        let hosts = volume.hosts.iter_mut().filter(|host| host.copy != CopyStatus::Rejected);
        hosts.for_each(|host| host.failure = None);
    }

    fn reject_copy(&mut self, mut volume: MovingVolume, reason: &str) -> StepResult {
        check_reason(Some(reason))?;
        let owner = self.own_grant(&volume, &[OwnerPhase::Attaching, OwnerPhase::Resuming])?;
        volume.reject_copy(owner.incarnation.node, reason);
        self.revoke_volume(volume);
        Ok(())
    }

    fn advance_generation(
        &mut self,
        mut volume: MovingVolume,
        generation: GenerationChange,
    ) -> StepResult {
        self.own_grant(&volume, &[OwnerPhase::Serving, OwnerPhase::Draining])?;
        volume.advance_generation(generation)?;
        self.store_volume(volume);
        Ok(())
    }

    fn distrust_copies(&mut self, mut volume: MovingVolume) -> StepResult {
        volume.distrust_copies();
        self.store_volume(volume.clone());
        self.revoke_volume(volume);
        Ok(())
    }

    fn confirm_owner(&mut self, mut volume: MovingVolume) -> StepResult {
        let node = self.submit.node;
        let Some(phase) = volume.phase_of(self.submitter()).filter(|_| !volume.is_outdated(node))
        else {
            sometimes!("former_owner_is_denied");
            return Err(CommandRefusal::NotFound);
        };
        if !volume.is_replicated() {
            return Ok(());
        }
        match self.has_copy_statuses() {
            true => volume.record_owner_alone(node, phase != OwnerPhase::Attaching),
            false => volume.set_sole_current_copy(node),
        }
        self.store_volume(volume);
        Ok(())
    }

    fn record_owner_behind(&mut self, mut volume: MovingVolume) -> StepResult {
        let owner = self.own_grant(&volume, &[OwnerPhase::Serving, OwnerPhase::Draining])?;
        match self.has_copy_statuses() {
            true => volume.record_server_on_peer(owner.incarnation.node),
            false => volume.prefer_peer_of(owner.incarnation.node)?,
        }
        self.store_volume(volume);
        Ok(())
    }

    fn record_in_sync(&mut self, mut volume: MovingVolume, revision: u64) -> StepResult {
        // The link may have broken again since the host looked, and the owner may have written on alone.
        let is_current = revision == volume.copy_revision;
        sometimes!("late_sync_report_is_refused", !is_current);
        require!(is_current, CommandRefusal::NotFound);
        let node = self.submit.node;
        if self.has_copy_statuses() {
            // Two equal copies can both be stale.
            if !volume.has_current_data() {
                return Err(CommandRefusal::NotFound);
            }
            volume.record_copies_equal();
        } else if volume.sole_current_copy.take() != Some(node) {
            return Err(CommandRefusal::NotFound);
        }
        self.store_volume(volume);
        Ok(())
    }

    fn move_volume(&mut self, mut volume: MovingVolume, to: NodeId) -> StepResult {
        if !self.state.may_move_volume(&volume, to) {
            return Err(CommandRefusal::InvalidParameter);
        }
        let is_there = volume.owner.is_some_and(|owner| owner.incarnation.node == to);
        volume.destination = (!is_there).then_some(to);
        volume.forget_failures_of(to);
        self.store_volume(volume);
        Ok(())
    }

    fn force_volume(&mut self, mut volume: MovingVolume, node: NodeId) -> StepResult {
        if volume.owner.is_some() {
            return Err(CommandRefusal::InUse);
        }
        if !self.state.has_usable_device(&volume, node) {
            return Err(CommandRefusal::InvalidParameter);
        }
        if self.has_copy_statuses() {
            volume.accept_copy(node);
        } else if volume.is_replicated() {
            volume.set_sole_current_copy(node);
        }
        volume.forget_failures_of(node);
        volume.grant_to(node);
        volume.owner = volume.owner.map(|owner| VolumeOwner { is_forced: true, ..owner });
        let id = volume.id;
        self.store_volume(volume);
        // A client that got its handle back would not notice that its writes are gone.
        self.close_opens_on(id, |_| true);
        Ok(())
    }

    fn forget_volume(&mut self, volume: &MovingVolume) -> StepResult {
        let has_running_host =
            volume.hosts.iter().any(|host| !self.state.has_ended(host.incarnation));
        if volume.owner.is_some() || has_running_host {
            return Err(CommandRefusal::InUse);
        }
        self.state.moving_volumes.remove(&volume.id);
        self.reassign_orphaned_steps();
        self.assign_addresses();
        Ok(())
    }
}

type StepResult = Result<(), CommandRefusal>;

fn check_reason(reason: Option<&str>) -> StepResult {
    match reason.is_some_and(|reason| reason.len() > limits::TROUBLE_REASON_BYTES) {
        true => Err(CommandRefusal::InvalidParameter),
        false => Ok(()),
    }
}
