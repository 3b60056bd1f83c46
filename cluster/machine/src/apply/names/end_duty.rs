//! Ends a duty: its storage step was carried out, or could not be.

use holdfast_proto::types::{OpenId, ShareId};

use crate::apply::opens::closing::DirectoryContent;
use crate::apply::*;
use crate::command::{DutyId, FileLocation, OpenTerms};
use crate::outcome::DutyKind;
use crate::state::{DeletePendingName, GuidUse, LeaseId};

impl StateTransition<'_> {
    pub(in crate::apply) fn end_duty(&mut self, id: DutyId, done: bool) -> CommandResult {
        let record = self
            .state
            .duty(id)
            .filter(|record| record.owner == self.submitter())
            .ok_or(CommandRefusal::StaleOpen)?
            .clone();
        let file = record.file();
        self.remove_duty(id, done);
        if let DutyKind::CheckEmpty { .. } = record.duty.kind {
            self.end_emptiness_check(
                file,
                if done { DirectoryContent::Empty } else { DirectoryContent::Entries },
            );
            return Ok(Outcome::Done);
        }
        sometimes!("storage_step_failed", !done);
        if let DutyKind::Rename { to, .. } = &record.duty.kind {
            // A rename that has failed may have left its name missing for a moment.
            self.state.record_added_name(to);
        }
        // If the step failed, or was carried out only in part, the client that requested it does not know the listing
        // either.
        let exempt_lease = self.file_mut(file).exempt_lease.take().filter(|_| done);
        for dir in record.duty.changed_directories() {
            self.break_listing_leases(dir, exempt_lease);
        }
        if done {
            self.report_completed_duty(&record.duty.kind);
        }
        if let DutyKind::Rename { to, directory: true, .. } = &record.duty.kind {
            self.end_directory_move(file, done.then_some(to));
        }
        match record.duty.kind {
            DutyKind::Delete { location, .. } => {
                let state = self.file_mut(file);
                state.delete_pending = false;
                state.clear_name_delete_pending(&NameKey::of(&location));
                if done {
                    self.on_name_lost(file, None);
                }
            }
            DutyKind::Rename { from, to, replace, hidden_location, link, .. } if done => {
                if let (Some(replaced), Some(hidden_location)) = (replace, hidden_location) {
                    self.hide_replaced_file(replaced, &to, hidden_location, record.duty.share);
                }
                if !link {
                    self.move_name(file, &from, &to);
                    self.on_name_lost(file, Some(file));
                }
                if let Some(replaced) = replace {
                    self.on_name_lost(replaced, None);
                }
            }
            DutyKind::Restore { step } => self.end_restore(&step, done),
            DutyKind::Rename { .. } | DutyKind::CheckEmpty { .. } => {}
        }
        Ok(Outcome::Done)
    }

    /// Records that `file` has lost a name, and refuses waiting requests whose path is out of date: opens of the file, and
    /// renames to a location beneath `moved`. Other requests concern opens, and are decided again.
    pub(super) fn on_name_lost(&mut self, file: FileKey, moved: Option<FileKey>) {
        self.state.record_name_change(file);
        let waiters = self.state.file(file).map(|state| OrdSet::clone(&state.waiters));
        let stale = waiters.unwrap_or_default().into_iter().filter(|number| {
            match self.state.waits.get(number).map(|wait| &wait.command) {
                Some(Command::OpenFile { terms, .. } | Command::BeginCreate { terms, .. }) => {
                    !self.has_open_of(file, terms)
                }
                Some(Command::BeginRename { to, .. }) => {
                    moved.is_some_and(|dir| to.parent == dir || to.ancestors.contains(&dir))
                }
                _ => false,
            }
        });
        let stale: OrdSet<WaitNumber> = stale.collect();
        sometimes!("waits_for_a_file_that_moved", !stale.is_empty());
        self.refuse_waiters(stale, CommandRefusal::PlaceChanged);
        self.mark_dirty(file);
    }

    /// True for a replayed CREATE that has an open of the file. It is given that open, wherever the file is now.
    fn has_open_of(&self, file: FileKey, terms: &OpenTerms) -> bool {
        terms.replay
            && terms.create_guid.is_some_and(|guid| {
                self.state.create_guid_uses(guid).any(|(_, guid_use)| match guid_use {
                    GuidUse::Open(open) => self.state.file_of_open(open) == Some(file),
                    GuidUse::Intent(_) | GuidUse::Wait(_) => false,
                })
            })
    }

    /// Moves a name of the file from `from` to `to`, with the opens by it.
    fn move_name(&mut self, file: FileKey, from: &FileLocation, to: &FileLocation) {
        let is_moved = self.opens_by_name(from);
        let opens = self.state.file(file).into_iter().flat_map(|state| state.opens());
        let moved: Vec<OpenId> = opens.filter(|open| is_moved(open)).map(|open| open.id).collect();
        for open in moved {
            self.move_open(open, to);
        }
        self.legacy_move_deletion(file, from, to);
    }

    pub(super) fn move_open(&mut self, open: OpenId, to: &FileLocation) {
        let mut from = to.clone();
        self.update_open(open, |open| {
            std::mem::swap(&mut open.location, &mut from);
            *open.former_path = Some(from.path.clone());
        });
        self.legacy_wake_name_waits(&from);
    }

    /// Called when an open file has lost its name at `from` to another file. The file stays at `hidden_location` for
    /// its opens, and is deleted with the last of them.
    fn hide_replaced_file(
        &mut self,
        file: FileKey,
        from: &FileLocation,
        hidden_location: FileLocation,
        share: ShareId,
    ) {
        sometimes!("open_file_loses_its_name");
        self.move_name(file, from, &hidden_location);
        let name = NameKey::of(&hidden_location);
        let state = self.file_mut(file);
        state.clear_name_delete_pending(&name);
        state.delete_pending_names.push(DeletePendingName {
            name: name.clone(),
            irrevocable: true,
            recycle: None,
        });
        let leases = state.leases().map(|(id, _)| id);
        let leases: Vec<LeaseId> = leases
            .filter(|id| state.lease_opens(*id).any(|open| open.was_opened_by(&name)))
            .collect();
        for lease in leases {
            // The client may use the lease's key for the file that has the name now.
            self.update_lease(file, lease, |state| {
                if let Some(lease) = state.lease_mut(lease) {
                    lease.file_delete_on_close = true;
                }
            });
        }
        if !self.file_mut(file).is_open_by(&name) {
            sometimes!("nameless_file_was_closed_meanwhile");
            self.queue_deletion(file, share, hidden_location);
        }
        self.mark_dirty(file);
    }
}
