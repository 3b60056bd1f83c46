//! Carries out one [`VolumeStep`]. Most steps name the epoch that their submitter has seen, so a late one changes nothing.

use holdfast_proto::types::{NodeId, VolumeId};

use crate::apply::*;
use crate::command::{DeviceReport, GenerationChange, ProgressMark, VolumeStep};
use crate::legacy::LegacyRule;
use crate::require;
use crate::state::{MovingVolume, OwnerPhase, VolumeOwner, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn change_volume(
        &mut self,
        id: VolumeId,
        epoch: u64,
        step: &VolumeStep,
    ) -> CommandResult {
        match self.state.has_legacy_rule(LegacyRule::SoleCurrentCopy) {
            true => self.legacy_execute_step(id, epoch, step)?,
            false => self.execute_step(id, epoch, step)?,
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn execute_step(
        &mut self,
        id: VolumeId,
        epoch: u64,
        step: &VolumeStep,
    ) -> StepResult {
        let record = self.state.moving_volume(id).cloned().ok_or(CommandRefusal::NotFound);
        let in_epoch = || self.volume_in_epoch(id, epoch);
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
            VolumeStep::RecordProgress { mark } => self.record_progress(in_epoch()?, *mark),
            VolumeStep::RecordRestoredCopy => self.record_restored_copy(record?),
            VolumeStep::RecordInvalidatedCopy => self.record_invalidated_copy(record?),
        }
    }

    pub(crate) fn volume_in_epoch(
        &self,
        id: VolumeId,
        epoch: u64,
    ) -> Result<MovingVolume, CommandRefusal> {
        let volume = self.state.moving_volume(id).filter(|volume| volume.epoch == epoch);
        volume.cloned().ok_or(CommandRefusal::NotFound)
    }

    fn report_device(&mut self, id: VolumeId, report: &DeviceReport) -> StepResult {
        let mut volume = self.volume_for_report(id, report)?;
        let earlier = volume.store_report(self.submitter(), report);
        let was_generation_due = volume.is_generation_due;
        volume.review_copy(self.submit.node, earlier.as_ref());
        if !self.state.has_legacy_rule(LegacyRule::DoubtfulCopiesAreTrusted) {
            match earlier {
                None => volume.review_new_host(self.submit.node),
                Some(earlier) => volume.review_order_of_failures(&earlier, was_generation_due),
            }
        }
        self.store_volume(volume);
        Ok(())
    }

    /// The record that gets the report. The first report begins it.
    pub(crate) fn volume_for_report(
        &self,
        id: VolumeId,
        report: &DeviceReport,
    ) -> Result<MovingVolume, CommandRefusal> {
        check_reason(report.obstacle.as_deref())?;
        require!(self.state.is_active(self.submitter()), CommandRefusal::NodeGone);
        if let Some(volume) = self.state.moving_volume(id) {
            return Ok(volume.clone());
        }
        require!(
            self.state.moving_volumes.len() < limits::VOLUME_GUIDS,
            CommandRefusal::InsufficientResources
        );
        // A node that mounts the volume as a shared one must be gone first.
        require!(!self.is_volume_in_use(id), CommandRefusal::InUse);
        Ok(MovingVolume { id, ..MovingVolume::default() })
    }

    fn is_volume_in_use(&self, id: VolumeId) -> bool {
        let running = self.state.nodes().filter(|(_, record)| !record.has_ended());
        running
            .map(|(node, record)| record.node_incarnation(node))
            .any(|incarnation| self.state.volumes_used_by(incarnation).contains(&id))
    }

    /// The submitter's grant, if it is in one of `phases`.
    pub(crate) fn own_grant(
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
        // A node that has attached before version 24 has no generation, and neither has the log.
        let copy_revision = volume.copy_revision;
        let unchanged = GenerationChange { previous: None, next: None, copy_revision };
        volume.advance_generation(generation.unwrap_or(unchanged))?;
        volume.record_server(owner.incarnation.node);
        self.begin_serving(volume, owner);
        Ok(())
    }

    pub(crate) fn begin_serving(&mut self, mut volume: MovingVolume, owner: VolumeOwner) {
        if owner.phase == OwnerPhase::Resuming {
            self.record_sync_of_volume(volume.id);
        }
        volume.owner = Some(VolumeOwner { phase: OwnerPhase::Serving, is_forced: false, ..owner });
        self.store_volume(volume);
        self.extend_reconnect_deadlines();
        self.reassign_orphaned_steps();
    }

    fn stop_serving_volume(&mut self, mut volume: MovingVolume) -> StepResult {
        let owner = self.own_grant(&volume, &[OwnerPhase::Draining])?;
        if self.state.has_work_on(owner.incarnation, volume.id) {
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
            volume.record_mount_failure(node, reason);
        }
        self.revoke_volume(volume);
        Ok(())
    }

    fn reject_copy(&mut self, mut volume: MovingVolume, reason: &str) -> StepResult {
        check_reason(Some(reason))?;
        let owner = self.own_grant(&volume, &[OwnerPhase::Attaching, OwnerPhase::Resuming])?;
        volume.reject_copy(owner.incarnation.node, Some(reason));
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

    fn record_progress(&mut self, mut volume: MovingVolume, mark: ProgressMark) -> StepResult {
        self.own_grant(&volume, &[OwnerPhase::Serving, OwnerPhase::Draining])?;
        volume.record_progress(mark);
        self.store_volume(volume);
        Ok(())
    }

    fn record_restored_copy(&mut self, mut volume: MovingVolume) -> StepResult {
        require!(self.state.is_active(self.submitter()), CommandRefusal::NodeGone);
        // The mount of an owner compares the copy, and a forced grant may have accepted it since the disk was read.
        require!(volume.phase_of(self.submitter()).is_none(), CommandRefusal::InUse);
        // Without a failure, a mount may still try the copy, and its result counts more than a block of the disk.
        volume.reject_copy(self.submit.node, None);
        self.store_volume(volume);
        Ok(())
    }

    fn record_invalidated_copy(&mut self, mut volume: MovingVolume) -> StepResult {
        require!(self.state.is_active(self.submitter()), CommandRefusal::NodeGone);
        volume.record_invalidation(self.submit.node);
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
        volume.record_owner_alone(node, phase != OwnerPhase::Attaching);
        self.store_volume(volume);
        Ok(())
    }

    fn record_owner_behind(&mut self, mut volume: MovingVolume) -> StepResult {
        let owner = self.own_grant(&volume, &[OwnerPhase::Serving, OwnerPhase::Draining])?;
        volume.record_server_on_peer(owner.incarnation.node);
        self.store_volume(volume);
        Ok(())
    }

    fn record_in_sync(&mut self, mut volume: MovingVolume, revision: u64) -> StepResult {
        // The link may have broken again since the host looked, and the owner may have written on alone.
        let is_current = revision == volume.copy_revision;
        sometimes!("late_sync_report_is_refused", !is_current);
        require!(is_current, CommandRefusal::NotFound);
        // Two equal copies can both be stale.
        require!(volume.has_current_data(), CommandRefusal::NotFound);
        volume.record_copies_equal();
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
        self.check_force(&volume, node)?;
        volume.accept_copy(node);
        self.grant_by_force(volume, node);
        Ok(())
    }

    pub(crate) fn check_force(&self, volume: &MovingVolume, node: NodeId) -> StepResult {
        require!(volume.owner.is_none(), CommandRefusal::InUse);
        require!(self.state.has_usable_device(volume, node), CommandRefusal::InvalidParameter);
        Ok(())
    }

    pub(crate) fn grant_by_force(&mut self, mut volume: MovingVolume, node: NodeId) {
        volume.forget_failures_of(node);
        volume.grant_to(node);
        volume.owner = volume.owner.map(|owner| VolumeOwner { is_forced: true, ..owner });
        let id = volume.id;
        self.store_volume(volume);
        // A client that got its handle back would not notice that its writes are gone.
        self.close_opens_on(id, |_| true);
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
