//! Begins and ends a restore: a duty that puts staged files in the place of a file or of a whole tree.
//!
//! Like the rename of a directory, the duty keeps every request away from the tree. No open may be there, so no lease has to be
//! broken before, and no location in the state changes.

use holdfast_proto::types::{OpenId, ShareId, VolumeId};

use crate::apply::*;
use crate::command::{FileLocation, NameVersion, RestoreStep};
use crate::outcome::{Duty, DutyKind};
use crate::state::{FileState, PathLookup, SnapshotStatus};

impl StateTransition<'_> {
    pub(in crate::apply) fn begin_restore(
        &mut self,
        command: &Command,
        step: &RestoreStep,
    ) -> CommandResult {
        let location = &step.location;
        Self::check_location(location)?;
        let keeps_root = step.replace == Some(step.file) && step.file == location.parent;
        let contains_itself =
            || location.enclosing_directories().any(|dir| step.files().any(|file| file == dir));
        let is_valid = if location.path.is_empty() { keeps_root } else { !contains_itself() };
        if !is_valid || location.is_stream() {
            return Err(CommandRefusal::InvalidParameter);
        }
        let owner = self.submitter();
        if self.state.default_duty_owner(owner, step.file.volume) != owner {
            return Err(CommandRefusal::NotFound);
        }
        if self.is_outdated(PathLookup::from_command(command)) {
            return Err(CommandRefusal::PlaceChanged);
        }
        if self.state.opens_preventing(step).next().is_some() {
            return Err(CommandRefusal::InUse);
        }
        let is_busy = |file| self.state.file(file).is_some_and(|state| !state.is_idle());
        let is_reserved_root =
            location.path.is_empty() && self.state.has_path_reservation(step.file.volume);
        if self.check_guards(command, None).is_some()
            || step.files().any(is_busy)
            || is_reserved_root
            || self.state.is_creating_snapshot(step.file.volume)
        {
            return Err(CommandRefusal::FileNotAvailable);
        }
        if self.state.delete_pending(location.parent) {
            return Err(CommandRefusal::DeletePending);
        }
        self.record_new_name(location);
        let kind = DutyKind::Restore { step: step.clone() };
        let share = ShareId::default();
        let duty = self.begin_duty(owner, step.file, |id| Duty { id, share, kind, recycle: None });
        Ok(Outcome::DutyStarted { duty })
    }

    /// A restore that has failed may have shown its files for a moment, so it outdates the same lookups.
    pub(super) fn end_restore(&mut self, step: &RestoreStep, done: bool) {
        let RestoreStep { file, location, directory, .. } = step.clone();
        for file in step.files() {
            self.on_name_lost(file, Some(file));
        }
        self.state.record_added_name(&location);
        self.state.record_added_name(&restore_marker(file.volume));
        if step.replace == Some(file) {
            self.report_change(DirectoryChange::TreeRestored { dir: file });
            self.report_change(DirectoryChange::unknown_in(file, &location));
        }
        if !done || step.replace == Some(file) {
            self.report_unknown_change_at(&location);
            return;
        }
        if step.replace.is_some() {
            self.report_change(DirectoryChange::Removed { location: location.clone(), directory });
        }
        self.report_change(DirectoryChange::Added { location, directory });
    }
}

/// The name under which the history of names records the end of each restore on a volume. No file has it.
fn restore_marker(volume: VolumeId) -> FileLocation {
    FileLocation { parent: FileKey { volume, file: 0 }, ..FileLocation::default() }
}

impl ClusterState {
    /// The opens at and beneath the location of a restore, including disconnected ones.
    pub fn opens_preventing(&self, step: &RestoreStep) -> impl Iterator<Item = OpenId> {
        step.files().flat_map(|file| {
            let own = self.file(file).into_iter().flat_map(FileState::opens).map(|open| open.id);
            own.chain(self.opens_beneath(file))
        })
    }

    fn has_path_reservation(&self, volume: VolumeId) -> bool {
        self.waits().any(|(_, wait)| {
            matches!(&wait.command, Command::ReservePath { location, .. } if location.parent.volume == volume)
        })
    }

    /// True while the storage may be taking a snapshot of the volume, which must not contain half of a restore.
    pub fn is_creating_snapshot(&self, volume: VolumeId) -> bool {
        self.snapshots().records.iter().any(|record| {
            record.id.volume == volume && matches!(record.status, SnapshotStatus::Creating { .. })
        })
    }

    /// The restores that are changing names on the volume.
    pub fn restores_on(&self, volume: VolumeId) -> impl Iterator<Item = &RestoreStep> {
        self.duties().filter_map(move |record| match &record.duty.kind {
            DutyKind::Restore { step } if step.file.volume == volume => Some(step),
            _ => None,
        })
    }

    /// True if a restore on the volume has ended since a lookup at `version` began.
    pub fn has_restore_ended_since(&self, version: NameVersion, volume: VolumeId) -> bool {
        self.is_name_added_since(version, &restore_marker(volume))
    }
}
