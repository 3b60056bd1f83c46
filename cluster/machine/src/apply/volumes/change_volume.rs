//! Carries out one [`VolumeStep`]. Most steps name the epoch that their submitter has seen, so a late one changes nothing.

use holdfast_proto::types::{NodeId, VolumeId};

use crate::apply::*;
use crate::command::{DeviceReport, VolumeStep};
use crate::planted::{self, PlantedBug};
use crate::state::{MovingVolume, OwnerPhase, VolumeHost, VolumeOwner, limits};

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
            VolumeStep::Serve => self.serve_volume(in_epoch()?),
            VolumeStep::StopServing => self.stop_serving_volume(in_epoch()?),
            VolumeStep::Release { failure } => self.release_volume(in_epoch()?, failure.as_deref()),
            VolumeStep::ConfirmOwner if planted::is(PlantedBug::FormerOwnerConfirmed) => {
                self.confirm_owner(record?).or(Ok(()))
            }
            VolumeStep::ConfirmOwner => self.confirm_owner(in_epoch()?),
            VolumeStep::RecordOwnerBehind => self.record_owner_behind(in_epoch()?),
            VolumeStep::Move { to } => self.move_volume(in_epoch()?, *to),
            VolumeStep::Force { node } => self.force_volume(in_epoch()?, *node),
            VolumeStep::Forget => self.forget_volume(&in_epoch()?),
        }?;
        Ok(Outcome::Done)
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
        let host = VolumeHost { incarnation, report: report.clone() };
        match volume.hosts.binary_search_by_key(&incarnation.node, |host| host.incarnation.node) {
            Ok(at) => volume.hosts[at] = host,
            Err(at) => volume.hosts.insert(at, host),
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

    fn serve_volume(&mut self, mut volume: MovingVolume) -> StepResult {
        let owner = self.own_grant(&volume, &[OwnerPhase::Attaching, OwnerPhase::Resuming])?;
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
        self.own_grant(&volume, &idle_phases)?;
        volume.failure = failure.map(str::to_owned);
        self.revoke_volume(volume);
        Ok(())
    }

    fn confirm_owner(&mut self, mut volume: MovingVolume) -> StepResult {
        let submitter = self.submitter();
        if volume.phase_of(submitter).is_none() || volume.is_outdated(submitter.node) {
            sometimes!("former_owner_is_denied");
            return Err(CommandRefusal::NotFound);
        }
        if volume.is_replicated() {
            volume.set_sole_current_copy(submitter.node);
            self.store_volume(volume);
        }
        Ok(())
    }

    fn record_owner_behind(&mut self, mut volume: MovingVolume) -> StepResult {
        let owner = self.own_grant(&volume, &[OwnerPhase::Serving, OwnerPhase::Draining])?;
        let nodes = volume.hosts.iter().map(|host| host.incarnation.node);
        let peers: Vec<NodeId> = nodes.filter(|node| *node != owner.incarnation.node).collect();
        // A peer that is outdated itself does not become current by that.
        let (&[peer], None) = (peers.as_slice(), volume.sole_current_copy) else {
            return Err(CommandRefusal::NotFound);
        };
        volume.set_sole_current_copy(peer);
        self.store_volume(volume);
        Ok(())
    }

    fn record_in_sync(&mut self, mut volume: MovingVolume, revision: u64) -> StepResult {
        // The link may have broken again since the host looked, and the owner may have written on alone.
        let is_recent =
            planted::assume(PlantedBug::LateSyncReportCounts, revision == volume.copy_revision);
        if !is_recent || volume.sole_current_copy != Some(self.submit.node) {
            sometimes!("sync_report_comes_too_late");
            return Err(CommandRefusal::NotFound);
        }
        volume.sole_current_copy = None;
        self.store_volume(volume);
        Ok(())
    }

    fn move_volume(&mut self, mut volume: MovingVolume, to: NodeId) -> StepResult {
        if !self.state.can_take_volume(&volume, to) {
            return Err(CommandRefusal::InvalidParameter);
        }
        let is_there = volume.owner.is_some_and(|owner| owner.incarnation.node == to);
        volume.destination = (!is_there).then_some(to);
        volume.failure = None;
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
        if volume.is_replicated() {
            volume.set_sole_current_copy(node);
        }
        volume.failure = None;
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

impl MovingVolume {
    fn set_sole_current_copy(&mut self, node: NodeId) {
        self.sole_current_copy = Some(node);
        self.copy_revision += 1;
    }
}
