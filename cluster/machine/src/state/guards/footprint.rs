//! The guards that each command needs, and that each storage step holds.

use holdfast_proto::types::FileKey;

use super::GuardMode::{Exclusive, Shared};
use super::{Guard, GuardAccess, GuardMode, NameDigest};
use crate::command::{Command, FileLocation, OpenTerms, RestoreStep};
use crate::outcome::DutyKind;
use crate::state::{ClusterState, GuidUse, Intent, Open, is_stat_only};

/// Collects guards.
#[derive(Default)]
struct Footprint(Vec<GuardAccess>);

impl Footprint {
    fn add(&mut self, guard: Guard, mode: GuardMode) {
        self.0.push(GuardAccess { guard, mode });
    }

    /// A name with its path, and the file that has it.
    fn add_name(&mut self, location: &FileLocation, file: Option<FileKey>, mode: GuardMode) {
        let mut names = names_on_path(location);
        self.0.extend(names.next().map(|guard| GuardAccess { guard, mode }));
        // A directory that is being created has no key in the log yet, and the file of a stream may be being replaced.
        self.0.extend(names.next().map(Guard::shared));
        self.0.extend(location.enclosing_directories().map(|dir| Guard::Tree(dir).shared()));
        let file = if location.is_stream() { Some(location.parent) } else { file };
        self.0.extend(file.map(|file| GuardAccess { guard: Guard::File(file), mode }));
    }

    /// A name that is given to a file. `replaced` is the file that has it now.
    fn add_new_name(&mut self, location: &FileLocation, replaced: Option<FileKey>) {
        self.add_name(location, replaced, Exclusive);
        if !location.is_stream() {
            self.add(Guard::Entries(location.parent), Shared);
        }
    }

    /// A name that its file loses.
    fn add_old_name(&mut self, location: &FileLocation, file: FileKey, is_directory: bool) {
        self.add_name(location, Some(file), Exclusive);
        if is_directory {
            self.add(Guard::Tree(file), Exclusive);
        }
    }

    /// Paths lead through the old files or through the new ones while a restore runs.
    fn add_restore(&mut self, step: &RestoreStep) {
        self.add_new_name(&step.location, None);
        for file in step.files() {
            self.add(Guard::File(file), Exclusive);
            self.add(Guard::Tree(file), Exclusive);
        }
    }

    /// A CREATE that makes a file, or overwrites `target`.
    fn add_create(&mut self, location: &FileLocation, target: Option<FileKey>) {
        match target {
            Some(_) => self.add_name(location, target, Exclusive),
            None => self.add_new_name(location, None),
        }
    }

    /// A replayed CREATE is given its open, wherever that is now.
    fn add_replayed_opens(&mut self, state: &ClusterState, terms: &OpenTerms) {
        let Some(guid) = terms.create_guid.filter(|_| terms.replay) else { return };
        for (_, guid_use) in state.create_guid_uses(guid) {
            if let GuidUse::Open(id) = guid_use
                && let Some((file, _, open)) = state.open_with_file(id)
            {
                self.add_name(&open.location, Some(file), Shared);
            }
        }
    }
}

/// The guards of the names on a path, from the last one to the first.
fn names_on_path(location: &FileLocation) -> impl Iterator<Item = Guard> {
    let directories = [location.parent].into_iter().chain(location.ancestors.iter().rev().copied());
    directories
        .zip(location.path.rsplit('/'))
        .map(|(dir, name)| Guard::Name(NameDigest::new(dir, name)))
}

/// The guard of an open's file. A stream counts as the file that has it.
fn file_guard(file: FileKey, open: &Open) -> Guard {
    Guard::File(if open.location.is_stream() { open.location.parent } else { file })
}

pub(crate) fn guards_of_intent(intent: &Intent) -> Vec<GuardAccess> {
    let mut footprint = Footprint::default();
    footprint.add_create(&intent.location, intent.target);
    footprint.0
}

pub(crate) fn guards_of_duty(kind: &DutyKind) -> Vec<GuardAccess> {
    let mut footprint = Footprint::default();
    match kind {
        DutyKind::Delete { file, location, directory } => {
            footprint.add_old_name(location, *file, *directory)
        }
        DutyKind::CheckEmpty { file, location } => footprint.add_old_name(location, *file, true),
        DutyKind::Restore { step } => footprint.add_restore(step),
        DutyKind::Rename { file, from, to, replace, directory, .. } => {
            footprint.add_old_name(from, *file, *directory);
            footprint.add_new_name(to, *replace);
        }
    }
    footprint.0
}

/// What the open of an existing file needs for its path.
pub(crate) fn guards_of_open(location: &FileLocation, file: FileKey) -> Vec<GuardAccess> {
    let mut footprint = Footprint::default();
    footprint.add_name(location, Some(file), Shared);
    footprint.0
}

/// What a close needs that may begin the deletion of its name. Nothing but streams is beneath a file that is no directory.
pub(crate) fn guards_of_close(file: FileKey, open: &Open) -> Vec<GuardAccess> {
    let mut footprint = Footprint::default();
    footprint.add_old_name(&open.location, file, true);
    footprint.0
}

/// What keeps a path and its streams as they are. Only one lookup at a time has a name, so that its request is the next to change it.
pub(crate) fn guards_of_path(location: &FileLocation) -> Vec<GuardAccess> {
    let mut names = names_on_path(location).skip(usize::from(location.is_stream()));
    let last = names.next().map(Guard::exclusive);
    last.into_iter().chain(names.map(Guard::shared)).collect()
}

impl ClusterState {
    /// The guards that a command waits for. They include all that the storage step holds which it may begin. Empty if the
    /// command's open is gone, which its rule then reports.
    ///
    /// There is no wildcard arm, so that each new command has to state its guards or its exemption.
    #[expect(clippy::too_many_lines, reason = "a table with one line for each command")]
    pub(crate) fn guards_of_command(&self, command: &Command) -> Vec<GuardAccess> {
        let mut footprint = Footprint::default();
        match command {
            Command::OpenFile { terms, file, location, directory } => {
                footprint.add_name(location, Some(*file), Shared);
                footprint.add_replayed_opens(self, terms);
                // A share mode would refuse a rename that has begun. A lease or a watch would report a create whose client
                // has had its response.
                if *directory && (!is_stat_only(terms.access) || terms.lease.is_some()) {
                    footprint.add(Guard::Entries(*file), Exclusive);
                }
            }
            Command::BeginCreate { terms, location, target, .. } => {
                footprint.add_create(location, *target);
                footprint.add_replayed_opens(self, terms);
            }
            Command::BeginRename { open, to, replace, .. } => {
                if let Some((file, state, open)) = self.open_with_file(open.open) {
                    footprint.add_old_name(&open.location, file, state.is_directory());
                    footprint.add_new_name(to, *replace);
                }
            }
            Command::BeginRestore { step, .. } => footprint.add_restore(step),
            Command::ReservePath { location, .. } => return guards_of_path(location),
            // The new node of the open has to find the file at its path.
            Command::ReconnectOpen { .. } => {
                let open = self.find_for_reconnect(command);
                if let Some((file, _, open)) = open.and_then(|id| self.open_with_file(id)) {
                    footprint.add_name(&open.location, Some(file), Shared);
                }
            }
            Command::SetDeletePending { open, pending: true, .. } => {
                if let Some((file, _, open)) = self.open_with_file(open.open) {
                    footprint.add(file_guard(file, open), Exclusive);
                    footprint.add(Guard::Tree(file), Exclusive);
                }
            }
            Command::SetDeletePending { open, pending: false, .. }
            | Command::BreakForIo { open }
            | Command::BreakHandles { open }
            | Command::Lock { open, .. } => {
                if let Some((file, _, open)) = self.open_with_file(open.open) {
                    footprint.add(file_guard(file, open), Shared);
                }
            }
            // These end steps and waits. The command that the first one carries is checked afterwards.
            Command::AfterSteps { .. }
            | Command::GrantCreate { .. }
            | Command::FailCreate { .. }
            | Command::EndCreate { .. }
            | Command::EndDuty { .. }
            | Command::CancelWait { .. }
            // These may close opens. A close that needs a guard waits by itself, as a closing open.
            | Command::CloseOpen { .. }
            | Command::CloseOpens { .. }
            | Command::CloseDisconnected { .. }
            | Command::RecordSyncs { .. }
            | Command::ReleaseOpen { .. }
            | Command::EndSession { .. }
            | Command::EndLostSessions { .. }
            | Command::Tick
            | Command::Cluster(_)
            // These only reduce what clients cache or lock, which cannot make a step fail.
            | Command::BreakSent { .. }
            | Command::AckLeaseBreak { .. }
            | Command::AckOplockBreak { .. }
            | Command::BreakListing { .. }
            | Command::BreakDirectoryLeases { .. }
            | Command::WithdrawLease { .. }
            | Command::Unlock { .. }
            | Command::WithdrawLock { .. }
            // These record something about an open on which no step depends.
            | Command::GrantBarrierPassed { .. }
            | Command::RecordOpenUsed { .. }
            | Command::AdoptCreateGuid { .. }
            | Command::MakeResilient { .. }
            | Command::SetPosition { .. }
            | Command::RecordSearchPosition { .. }
            | Command::ReportChanges { .. }
            | Command::WatchTree { .. }
            // These change only who serves an open, or in which order requests wait.
            | Command::SuspendSessions { .. }
            | Command::MoveSessions { .. }
            | Command::ResumeWait { .. }
            // These skip or refuse files and directories that have a step.
            | Command::BeginTakeover { .. }
            | Command::EndTakeover { .. }
            | Command::Delegate { .. }
            | Command::DelegateShared { .. }
            | Command::DelegateTree { .. }
            | Command::DelegateDirectories { .. }
            | Command::ReturnDelegations { .. }
            | Command::NarrowDelegation { .. }
            | Command::PromiseDeletions { .. }
            | Command::RecordFiles { .. }
            // This concerns no file.
            | Command::LogOn { .. } => {}
        }
        footprint.0
    }
}
