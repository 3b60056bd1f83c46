//! Ends a duty: its storage step was carried out, or could not be.

use holdfast_proto::types::{OpenId, ShareId};

use crate::apply::*;
use crate::command::{DutyId, OpenTerms, Place};
use crate::outcome::DutyKind;
use crate::planted::{self, PlantedBug};
use crate::state::{DeletedName, GuidUse, LeaseId};

impl Transition<'_> {
    pub(in crate::apply) fn end_duty(&mut self, id: DutyId, done: bool) -> Verdict {
        let record = self
            .state
            .duty(id)
            .filter(|record| record.owner == self.submitter())
            .ok_or(Refusal::StaleOpen)?
            .clone();
        let file = record.file();
        sometimes!("storage_step_failed", !done);
        self.drop_duty(id, done);
        // If the step failed, or was carried out only in part, the client that asked for it does not know the listing
        // either.
        let known_to = self.file_mut(file).known_to.take().filter(|_| done);
        for dir in record.duty.dirs() {
            self.listing_changed(dir, known_to);
        }
        if done {
            self.tell_carried_out(&record.duty.kind);
        }
        if let DutyKind::Rename { to, directory: true, .. } = &record.duty.kind {
            self.end_directory_move(file, done.then_some(to));
        }
        match record.duty.kind {
            DutyKind::Delete { place, .. } => {
                let state = self.file_mut(file);
                state.delete_pending = false;
                state.set_deleted(NameKey::of(&place), false);
                if done {
                    self.place_changed(file, None);
                }
            }
            DutyKind::Rename { from, to, replace, aside, link, .. } if done => {
                if let (Some(replaced), Some(aside)) = (replace, aside) {
                    self.set_aside(replaced, &to, aside, record.duty.share);
                }
                if !link {
                    self.move_name(file, &from, &to);
                    self.place_changed(file, Some(file));
                }
                if let Some(replaced) = replace {
                    self.place_changed(replaced, None);
                }
            }
            DutyKind::Rename { .. } => {}
        }
        Ok(Outcome::Done)
    }

    /// Refuses waiting requests whose path is out of date: opens of the file, and renames to a place beneath `moved`.
    /// Other requests concern opens, and are decided again.
    fn place_changed(&mut self, file: FileKey, moved: Option<FileKey>) {
        let waiters = self.state.file(file).map(|state| state.waiters.clone());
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
        self.refuse_waiters(stale, Refusal::PlaceChanged);
        self.touch(file);
    }

    /// True for a replayed CREATE that has an open of the file. It is given that open, wherever the file is now.
    fn has_open_of(&self, file: FileKey, terms: &OpenTerms) -> bool {
        terms.replay
            && terms.create_guid.is_some_and(|guid| {
                self.state.create_guid_uses(guid).any(|(_, by)| match by {
                    GuidUse::Open(open) => self.state.file_of(open) == Some(file),
                    GuidUse::Intent(_) | GuidUse::Wait(_) => false,
                })
            })
    }

    /// Moves a name of the file from `from` to `to`, with the opens by it. Before version 4, all opens of the file
    /// moved.
    fn move_name(&mut self, file: FileKey, from: &Place, to: &Place) {
        let name = NameKey::of(from);
        let by_name = self.goes_by_name();
        let state = self.state.file(file);
        let moved = state.into_iter().flat_map(|state| state.opens());
        let moved = moved.filter(|open| !by_name || open.is_by(&name));
        let moved: Vec<OpenId> = moved.map(|open| open.id).collect();
        for open in moved {
            self.move_open(open, to);
        }
        // A deletion that waited for the rename follows the name.
        let state = self.file_mut(file);
        if state.delete_pending {
            if let Some((share, _)) = state.doomed.first().cloned() {
                self.doom(file, share, to.clone());
            }
            return;
        }
        if state.is_deleted_at(from) && !planted::is(PlantedBug::DeletionNotMoved) {
            state.set_deleted(name.clone(), false);
            state.set_deleted(NameKey::of(to), true);
        }
        if let Some((share, _)) = self.undoom(file, &name) {
            self.doom(file, share, to.clone());
        }
    }

    pub(super) fn move_open(&mut self, open: OpenId, to: &Place) {
        let mut name = None;
        self.change_open(open, |open| {
            let before = std::mem::replace(&mut open.place, to.clone());
            name = Some(NameKey::of(&before));
            open.former_path = Some(before.path);
        });
        // The open may have had another name, for which a rename of it waits. That rename does not need the name any
        // more.
        if let Some(name) = name
            && let Some(reserved) = self.state.indexes.names.get(&name)
        {
            let waiters = reserved.waiters.clone();
            self.freed_names.entry(name).or_default().extend(waiters);
        }
    }

    /// Called when an open file has lost its name at `from` to another file. The file stays at `aside` for its opens,
    /// and is deleted with the last of them.
    fn set_aside(&mut self, file: FileKey, from: &Place, aside: Place, share: ShareId) {
        sometimes!("open_file_loses_its_name");
        self.move_name(file, from, &aside);
        let name = NameKey::of(&aside);
        let state = self.file_mut(file);
        state.set_deleted(name.clone(), false);
        state.deleted.push(DeletedName { name: name.clone(), for_good: true });
        let leases = state.leases().map(|(id, _)| id);
        let leases: Vec<LeaseId> =
            leases.filter(|id| state.lease_opens(*id).any(|open| open.is_by(&name))).collect();
        for lease in leases {
            // The client may use the lease's key for the file that has the name now.
            self.change_lease(file, lease, |state| {
                if let Some(lease) = state.lease_mut(lease) {
                    lease.file_delete_on_close = true;
                }
            });
        }
        if !self.file_mut(file).is_open_by(&name) {
            sometimes!("nameless_file_was_closed_meanwhile");
            self.doom(file, share, aside);
        }
        self.touch(file);
    }
}
