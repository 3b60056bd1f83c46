//! Begins a rename ([MS-FSA] 2.1.5.15.11): both names are reserved until it is carried out on the storage.

use holdfast_proto::types::{AccessMask, LeaseState, ShareAccess};

use super::directory_move::MovedOpens;
use crate::apply::*;
use crate::command::{DutyId, Place};
use crate::outcome::{Duty, DutyKind};
use crate::state::{Beneath, Contender, FileState, LeaseId, Open, ShareMode, surplus};
use crate::version::RENAME_AWAITS_DELETIONS;

impl Transition<'_> {
    pub(in crate::apply) fn begin_rename(&mut self, who: SubmitId, command: &Command) -> Decided {
        let Command::BeginRename { open, to, replace, aside, link, .. } = command else {
            return Refusal::InvalidParameter.into();
        };
        let replace = *replace;
        let aside = aside.as_ref();
        let link = *link;
        let found = match self.own_open(*open, life_of(who)) {
            Ok(found) => found.clone(),
            Err(refusal) => return refusal.into(),
        };
        let Some(file) = self.state.file_of(open.open) else {
            return Refusal::StaleOpen.into();
        };
        if found.place == *to {
            // The file has that name already: an earlier sending of the request was carried out.
            sometimes!("rename_sent_again_after_it_was_done");
            return Decided::Now(Outcome::Done);
        }
        if let Err(refusal) = self.check_rename(&found, file, command) {
            return refusal.into();
        }
        let target = replace.filter(|target| *target != file);
        let set_aside = target.filter(|_| aside.is_some());
        if let Some(on) = self.names_in_use(&found.place, to, file, set_aside) {
            sometimes!("rename_waits_for_a_name");
            return Decided::Wait(on);
        }
        if !to.is_stream()
            && let Some(decided) = self.add_to(to.parent, file)
        {
            return decided;
        }
        let moved = Some(file).filter(|_| !link);
        let moved_opens = self.moved_opens(&found, file, command);
        if let Err(refusal) = self.check_moved_places(&moved_opens, &found, file, to) {
            return refusal.into();
        }
        if let Some(decided) = self.clear_way(&found, moved, &moved_opens, target, set_aside) {
            return decided;
        }
        if let Some(decided) = set_aside.and_then(|target| self.contend_replacement(target, to)) {
            return decided;
        }
        // A disconnected open that gave way may have been the last one of a file. Its deletion comes first.
        if let Some(on) = self.names_in_use(&found.place, to, file, set_aside) {
            return Decided::Wait(on);
        }
        let duty = self.begin_move(life_of(who), (file, found), to, target, (aside, link));
        self.begin_directory_move(&moved_opens);
        Decided::Now(Outcome::Begun { duty })
    }

    /// Creates the duty that moves the file. A file that is replaced needs a place aside only if it is open.
    fn begin_move(
        &mut self,
        owner: NodeLife,
        (file, found): (FileKey, Open),
        to: &Place,
        target: Option<FileKey>,
        (aside, link): (Option<&Place>, bool),
    ) -> Duty {
        let name = NameKey::of(to);
        let replaced = target.and_then(|target| self.state.file(target));
        let aside = aside.filter(|_| replaced.is_some_and(|state| state.is_open_by(&name)));
        let directory = self.state.file(file).is_some_and(FileState::is_directory);
        let state = self.file_mut(file);
        state.known_to = state.directory_lease(&found);
        let share = found.share;
        let from = found.place;
        self.begin_duty(owner, file, |id| {
            let numbered = |place: &Place| {
                let path = format!("{}{:x}", place.path, id.0);
                Place { path, ..place.clone() }
            };
            let to = to.clone();
            let aside = aside.map(numbered);
            let kind = DutyKind::Rename { file, from, to, replace: target, directory, aside, link };
            Duty { id, share, kind }
        })
    }

    /// What the rename has to wait for: a reservation of one of its names, or another duty about one of its files.
    fn names_in_use(
        &self,
        from: &Place,
        to: &Place,
        file: FileKey,
        set_aside: Option<FileKey>,
    ) -> Option<WaitOn> {
        let is_moving =
            |file: &FileKey| self.state.file(*file).is_some_and(|state| state.duty().is_some());
        let moving = || [Some(file), set_aside].into_iter().flatten().find(is_moving);
        self.state
            .name_in_use(from)
            .or_else(|| self.state.name_in_use(to))
            .or_else(|| moving().map(WaitOn::File))
    }

    /// Checks the opens of the file that loses its name. They stay without a name, or prevent the rename. `None`: none
    /// prevents it.
    fn contend_replacement(&mut self, target: FileKey, to: &Place) -> Option<Decided> {
        let reachable = |lease| self.state.is_reachable(lease);
        let met = self.state.file(target)?.contend_replacement(&NameKey::of(to), &reachable);
        if let Some(refusal) = met.refusal {
            sometimes!("open_file_keeps_its_name_from_a_rename");
            return Some(refusal.into());
        }
        let waits = self.meet(target, met).waits;
        waits.then_some(Decided::Wait(WaitOn::File(target)))
    }

    fn check_rename(&self, open: &Open, file: FileKey, command: &Command) -> Result<(), Refusal> {
        let Command::BeginRename { to, replace, replace_if_exists, aside, link, .. } = command
        else {
            return Err(Refusal::InvalidParameter);
        };
        Self::check_place(to)?;
        aside.iter().try_for_each(Self::check_place)?;
        let may_move = *link || open.access.contains(AccessMask::DELETE);
        if !may_move || open.place.path.is_empty() {
            return Err(Refusal::AccessDenied);
        }
        if to.path.is_empty() || to.parent == file || to.ancestors.contains(&file) {
            return Err(Refusal::InvalidParameter);
        }
        if self.state.is_deleted_at(file, &open.place) || self.state.delete_pending(to.parent) {
            return Err(Refusal::DeletePending);
        }
        // All opens of the file get the new path.
        let opens = self.state.file(file).map_or(0, FileState::open_count) as u64;
        let more = opens * surplus(to.bytes());
        let session = open.bound_to().map(|(_, session)| session);
        if session.is_some_and(|session| !self.state.indexes.surplus.has_room(session, more)) {
            return Err(Refusal::InsufficientResources);
        }
        if let Some(target) = replace.filter(|target| *target != file) {
            if !*replace_if_exists {
                return Err(Refusal::ObjectNameCollision);
            }
            if self.state.is_deleted_at(target, to) {
                return Err(Refusal::DeletePending);
            }
        }
        Ok(())
    }

    /// Checks the directory that gets the name, as if it were opened for a moment without sharing DELETE (<185>).
    /// `None`: nothing prevents the rename.
    fn add_to(&mut self, dir: FileKey, file: FileKey) -> Option<Decided> {
        let directory = self.state.file(file).is_some_and(FileState::is_directory);
        let access = if directory { AccessMask::APPEND_DATA } else { AccessMask::WRITE_DATA };
        let share = ShareAccess::READ | ShareAccess::WRITE;
        let contender =
            Contender { lease: None, mode: ShareMode { access, share }, overwrites: false };
        let reachable = |lease| self.state.is_reachable(lease);
        let doomed = |life| self.state.is_doomed(life);
        let met = self.state.file(dir)?.contend(&contender, &reachable, &doomed);
        if let Some(refusal) = met.refusal {
            return Some(refusal.into());
        }
        self.meet(dir, met).waits.then_some(Decided::Wait(WaitOn::File(dir)))
    }

    /// Breaks the cached handles that the rename concerns. These are handles of the file that moves, of the file that
    /// is replaced unless it is `set_aside`, and of everything beneath both except `moved_opens`. `None` once nothing
    /// prevents the rename any more.
    fn clear_way(
        &mut self,
        open: &Open,
        moved: Option<FileKey>,
        moved_opens: &MovedOpens,
        target: Option<FileKey>,
        set_aside: Option<FileKey>,
    ) -> Option<Decided> {
        let name = self.goes_by_name().then(|| NameKey::of(&open.place));
        let is_by_name = |other: &Open| name.as_ref().is_none_or(|name| other.is_by(name));
        if let Some(file) = moved
            && self.break_handles(file, open.lease_id(), &is_by_name)
        {
            sometimes!("rename_waits_for_a_handle_lease");
            return Some(Decided::Wait(WaitOn::File(file)));
        }
        let mut in_the_way: Vec<FileKey> = target.into_iter().collect();
        in_the_way.retain(|target| Some(*target) != set_aside);
        let beneath = |state: &State| -> Vec<Beneath> {
            let both = [moved, target].into_iter().flatten();
            let is_moved =
                |what: &Beneath| matches!(what, Beneath::Open(id) if moved_opens.contains(id));
            both.flat_map(|above| state.beneath(above)).filter(|what| !is_moved(what)).collect()
        };
        for beneath in beneath(self.state) {
            match beneath {
                Beneath::Open(below) => in_the_way.extend(self.state.file_of(below)),
                Beneath::Duty(duty) => return Some(self.meet_duty_beneath(duty)),
                Beneath::Intent(_) => return Some(Refusal::AccessDenied.into()),
            }
        }
        // One file may have thousands of these opens.
        let mut known = BTreeSet::new();
        in_the_way.retain(|file| known.insert(*file));
        // If a lease cannot be broken, the rename is refused, and then no other lease is broken either.
        let stays_behind = |other: &Open| !moved_opens.contains(&other.id);
        if in_the_way.iter().any(|file| self.is_held_open(*file, &stays_behind)) {
            return Some(Refusal::AccessDenied.into());
        }
        let mut waits = None;
        for other in in_the_way {
            if self.break_handles(other, None, &stays_behind) {
                waits = waits.or(Some(Decided::Wait(WaitOn::File(other))));
            }
        }
        if waits.is_none() && !beneath(self.state).is_empty() {
            return Some(Refusal::AccessDenied.into());
        }
        waits
    }

    /// The rename of a directory waits for a deletion beneath it, whose client may have got its response already. Another
    /// storage step means that a file is open there.
    fn meet_duty_beneath(&self, duty: DutyId) -> Decided {
        match self.state.duty(duty).map(|record| &record.duty.kind) {
            Some(DutyKind::Delete { file, .. })
                if self.state.version() >= RENAME_AWAITS_DELETIONS =>
            {
                sometimes!("rename_waits_for_a_deletion_beneath");
                Decided::Wait(WaitOn::File(*file))
            }
            _ => Refusal::AccessDenied.into(),
        }
    }

    /// True if an open of the file stays whatever is broken: one without a handle lease, or a
    /// persistent one whose client is away. Only opens count for which `concerns` is true.
    fn is_held_open(&self, file: FileKey, concerns: &dyn Fn(&Open) -> bool) -> bool {
        self.state.file(file).is_some_and(|state| {
            state.opens().filter(|open| concerns(open)).any(|open| {
                let cached = open
                    .lease_id()
                    .and_then(|lease| state.lease(lease))
                    .is_some_and(|lease| lease.state.contains(LeaseState::HANDLE));
                !cached || open.is_disconnected() && open.is_persistent()
            })
        })
    }

    /// Breaks the handle leases on a file, except `own`, if `concerns` is true for one of their opens. Returns true if
    /// a break must be waited for.
    fn break_handles(
        &mut self,
        file: FileKey,
        own: Option<LeaseId>,
        concerns: &dyn Fn(&Open) -> bool,
    ) -> bool {
        let reachable = |lease| self.state.is_reachable(lease);
        let state = self.state.file(file);
        let met = state.map(|state| state.contend_name(own, concerns, &reachable));
        self.meet(file, met.unwrap_or_default()).waits
    }
}
