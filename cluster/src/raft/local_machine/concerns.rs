//! What a command concerns: the files and names on which its decision depends, and the directories whose listings it
//! changes.

use holdfast_proto::types::{CreateGuid, CreateOptions, FileKey, ShareId};

use super::{LocalMachine, is_cached};
use crate::command::{Command, Durability, DutyId, OpenRef, OpenTerms, Place};
use crate::outcome::DutyKind;
use crate::planted::{self, PlantedBug};
use crate::state::{FileState, GuidUse, LeaseId, NameKey, Open, TransientOpen};
use crate::version::RENAME_AWAITS_DELETIONS;

/// What the decision about a command depends on.
#[derive(Default)]
pub(super) struct Concerns {
    pub files: Vec<FileKey>,
    pub names: Vec<NameKey>,
    /// Directories whose leases the command may break.
    pub dirs: Vec<FileKey>,
    /// The directory that the command renames.
    pub moved_dir: Option<FileKey>,
    /// The delegated directory in which it all happens.
    pub delegated: Option<FileKey>,
    /// The command promises something that survives this node, or concerns other directories.
    pub needs_log: bool,
    /// The command ends a storage step, or a wait, that was decided here.
    pub is_under_way_here: bool,
}

impl LocalMachine {
    /// True if nothing that the CREATE asks for has to be in the log before its client gets the answer.
    fn is_plain(&self, terms: &OpenTerms) -> bool {
        let may_wait = match terms.durability {
            Durability::None => true,
            Durability::Durable { .. } => !self.records_durable_first(terms),
            Durability::Persistent { .. } => planted::is(PlantedBug::PersistentDecidedAlone),
            Durability::Resilient { .. } => false,
        };
        may_wait && is_usual(terms)
    }

    /// True if names survive a power cut on this share. A node may fail after a name has appeared and before it is stable.
    /// Another node then has to make it stable, and finds that task only in the log.
    fn promises_names(&self, share: ShareId) -> bool {
        self.replicated.share(share).is_some_and(|share| share.settings.continuously_available)
    }

    /// True if the log may decide at any time to rename a directory above `place`. It has to know everything that is open
    /// or under way beneath that directory.
    fn may_move_in_log(&self, place: &Place) -> bool {
        let may_move = |dir: &FileKey| self.replicated.file(*dir).is_some_and(FileState::may_move);
        place.ancestors.iter().chain([&place.parent]).any(may_move)
            && !planted::is(PlantedBug::OpenedAloneBeneathRename)
    }

    fn records_durable_first(&self, terms: &OpenTerms) -> bool {
        let share = self.replicated.share(terms.share);
        share.is_some_and(|share| share.settings.record_durable_first)
    }

    /// The place of a CREATE that could be decided by one node.
    pub(super) fn plain_place<'c>(&self, command: &'c Command) -> Option<&'c Place> {
        match command {
            Command::OpenFile { terms, place, .. } | Command::BeginCreate { terms, place, .. } => {
                self.is_plain(terms).then_some(place)
            }
            _ => None,
        }
    }

    /// None if the command concerns nothing that this node may decide about.
    pub(super) fn concerns(&self, command: &Command) -> Option<Concerns> {
        match command {
            Command::OpenFile { terms, file, place, .. } => self.of_open_file(terms, *file, place),
            Command::BeginCreate { terms, place, target, .. } => Some(Concerns {
                delegated: Some(self.own(place, None)?),
                needs_log: !self.is_plain(terms)
                    || self.is_used_in_log(terms.create_guid)
                    || self.may_move_in_log(place)
                    || target.is_none() && self.promises_names(terms.share),
                files: match target {
                    Some(target) => self.with_streams(*target, place),
                    None => place.is_stream().then_some(place.parent).into_iter().collect(),
                }
                .into_iter()
                .chain(self.opened_as(terms.create_guid))
                .collect(),
                names: vec![NameKey::of(place)],
                dirs: vec![place.listed_in()],
                ..Concerns::default()
            }),
            Command::GrantCreate { intent, .. }
            | Command::FailCreate { intent }
            | Command::EndCreate { intent, .. }
                if self.state.intent(*intent).is_some() =>
            {
                Some(under_way_here())
            }
            Command::GrantCreate { file, place, .. } => {
                let dirs = vec![place.listed_in()];
                let delegated = Some(self.own(place, None)?);
                Some(Concerns {
                    files: vec![*file],
                    dirs,
                    delegated,
                    needs_log: true,
                    ..Concerns::default()
                })
            }
            Command::EndDuty { duty, .. } => match self.state.duty(*duty) {
                Some(_) => Some(under_way_here()),
                None => {
                    let dirs = self.replicated.duty(*duty)?.duty.dirs().into_iter().collect();
                    Some(Concerns { dirs, needs_log: true, ..Concerns::default() })
                }
            },
            Command::CancelWait { wait } => self.state.wait(*wait).map(|_| under_way_here()),
            Command::ReconnectOpen { open, .. } => {
                let (file, found) = (self.state.file_of(*open)?, self.state.open(*open)?);
                let delegated = self.own(&found.place, Some(file));
                Some(Concerns {
                    files: vec![file],
                    delegated,
                    needs_log: true,
                    ..Concerns::default()
                })
            }
            Command::BreakSent { client_guid, key, .. }
            | Command::WithdrawLease { client_guid, key, .. } => {
                self.of_lease(LeaseId { client_guid: *client_guid, key: *key })
            }
            Command::AckLeaseBreak { client_guid, key, .. } => {
                let key = (*key).into();
                self.of_lease(LeaseId { client_guid: *client_guid, key })
            }
            Command::BreakDirectoryLeases { dir } => {
                self.state.file(*dir).map(|_| Concerns { files: vec![*dir], ..Concerns::default() })
            }
            Command::BeginRename { .. } => self.of_rename(command),
            _ => self.of_open(command),
        }
    }

    fn of_open_file(&self, terms: &OpenTerms, file: FileKey, place: &Place) -> Option<Concerns> {
        let deletes = terms.create_options.contains(CreateOptions::DELETE_ON_CLOSE);
        let delegated = self.own(place, Some(file))?;
        let mut files = self.with_streams(file, place);
        files.extend(self.lease_in_log(terms));
        files.extend(self.opened_as(terms.create_guid));
        Some(Concerns {
            files,
            names: vec![NameKey::of(place)],
            delegated: Some(delegated),
            needs_log: !self.is_plain(terms)
                || self.is_used_in_log(terms.create_guid)
                || self.may_move_in_log(place)
                || deletes && delegated == file,
            ..Concerns::default()
        })
    }

    /// True if no other node can have changed what a transient open depends on: its file has one name, in a directory that
    /// this node holds and has not begun to return.
    pub fn holds_file_of(&self, open: TransientOpen<'_>) -> bool {
        let dir = self.own(open.place, Some(open.file));
        !open.terms.linked && dir.is_some_and(|dir| !self.returning.contains(&dir))
    }

    /// True if no client can tell whether the log has recorded the end of a deletion that the storage has carried out. No
    /// client may cache the directory's listing then, and no other node may be about to let one do so.
    pub fn may_end_later(&self, duty: DutyId) -> bool {
        let record = self.replicated.duty(duty);
        let Some(DutyKind::Delete { file, place, directory: false }) =
            record.map(|record| &record.duty.kind)
        else {
            return false;
        };
        let is_held = self.own(place, None).is_some_and(|dir| !self.returning.contains(&dir));
        let is_listed =
            [&self.state, &*self.replicated].iter().any(|it| is_cached(it, place.parent));
        self.replicated.version() >= RENAME_AWAITS_DELETIONS
            && !place.is_stream()
            && self.replicated.file(*file).is_some_and(|file| file.open_count() == 0)
            && (is_held && !is_listed || planted::is(PlantedBug::DeletionEndsLaterEverywhere))
    }

    /// The directory of this node in which a place lies.
    fn own(&self, place: &Place, file: Option<FileKey>) -> Option<FileKey> {
        let dir = self.replicated.delegated_at(place, file)?;
        self.replicated.delegation(dir).filter(|it| it.holder == self.life).map(|_| dir)
    }

    /// A file with its open streams, or a stream with its file: they are decided together.
    fn with_streams(&self, file: FileKey, place: &Place) -> Vec<FileKey> {
        let mut files = vec![file];
        match place.is_stream() {
            true => files.push(place.parent),
            false => {
                files.extend(self.state.open_streams(file));
                files.extend(self.replicated.open_streams(file));
            }
        }
        files
    }

    /// The file on which the client already has the lease that it asks for, if the log decides about it. A lease is on
    /// one file only.
    fn lease_in_log(&self, terms: &OpenTerms) -> Option<FileKey> {
        let id = LeaseId { client_guid: terms.client_guid, key: terms.lease?.key.into() };
        self.replicated.lease(id).map(|(file, _)| file)
    }

    /// The files that a CREATE with this CreateGuid has opened here. If it is sent again, it must find its open.
    fn opened_as(&self, guid: Option<CreateGuid>) -> Vec<FileKey> {
        let uses = guid.into_iter().flat_map(|guid| self.state.create_guid_uses(guid));
        let file = |by| match by {
            GuidUse::Open(open) => self.state.file_of(open),
            GuidUse::Intent(_) | GuidUse::Wait(_) => None,
        };
        uses.filter_map(|(_, by)| file(by)).collect()
    }

    fn is_used_in_log(&self, guid: Option<CreateGuid>) -> bool {
        guid.is_some_and(|guid| self.replicated.create_guid_uses(guid).next().is_some())
    }

    fn of_lease(&self, lease: LeaseId) -> Option<Concerns> {
        let (file, _) = self.state.lease(lease)?;
        Some(Concerns { files: vec![file], ..Concerns::default() })
    }

    /// Finds an open here or in the log, with its file.
    fn find(&self, open: OpenRef) -> Option<(FileKey, &Open, bool)> {
        match self.state.file_of(open.open) {
            Some(file) => Some((file, self.state.open(open.open)?, true)),
            None => {
                let file = self.replicated.file_of(open.open)?;
                Some((file, self.replicated.open(open.open)?, false))
            }
        }
    }

    fn of_open(&self, command: &Command) -> Option<Concerns> {
        let (open, lists, needs_log) = match command {
            Command::CloseOpen { open, .. } => (*open, true, false),
            Command::BreakListing { open } => (*open, true, false),
            Command::MakeResilient { open, .. } | Command::WatchTree { open } => {
                (*open, false, true)
            }
            Command::SetDeletePending { open, .. }
            | Command::ReleaseOpen { open }
            | Command::GrantEffective { open }
            | Command::NoteUse { open }
            | Command::SetPosition { open, .. }
            | Command::AckOplockBreak { open, .. }
            | Command::BreakForIo { open }
            | Command::Lock { open, .. }
            | Command::Unlock { open, .. }
            | Command::WithdrawLock { open, .. }
            | Command::NoteSearch { open, .. } => (*open, false, false),
            _ => return None,
        };
        let (file, found, is_here) = self.find(open)?;
        // The name of a delegated directory itself is not delegated.
        let deletes = matches!(command, Command::SetDeletePending { .. });
        let is_root = deletes && self.replicated.delegation(file).is_some();
        // The open waits for its client in the log, which every node sees.
        let is_left = matches!(command, Command::ReleaseOpen { .. });
        let is_left = is_left && found.durability != Durability::None;
        let dirs = if lists { vec![found.place.listed_in()] } else { Vec::new() };
        if !is_here && dirs.is_empty() {
            return None;
        }
        Some(Concerns {
            files: if deletes { self.with_streams(file, &found.place) } else { vec![file] },
            dirs,
            delegated: if is_here { self.own(&found.place, Some(file)) } else { None },
            needs_log: needs_log || is_root || is_left || !is_here,
            ..Concerns::default()
        })
    }

    fn of_rename(&self, command: &Command) -> Option<Concerns> {
        let Command::BeginRename { open, to, replace, link, .. } = command else { return None };
        let (file, found, _) = self.find(*open)?;
        let from = &found.place;
        let target = self.own(to, None);
        let source = self.own(from, None);
        if target.is_none() && source.is_none() {
            return None;
        }
        let mut files = self.with_streams(file, from);
        files.extend(replace.iter().flat_map(|file| self.with_streams(*file, to)));
        for state in [&self.state, &*self.replicated] {
            files.extend(state.opens_beneath(file).filter_map(|open| state.file_of(open)));
        }
        let row = self.state.file(file).or_else(|| self.replicated.file(file));
        let moved_dir = row.is_some_and(FileState::is_directory).then_some(file);
        Some(Concerns {
            files,
            names: vec![NameKey::of(from), NameKey::of(to)],
            dirs: vec![from.listed_in(), to.listed_in()],
            moved_dir,
            delegated: source,
            needs_log: *link
                || source != target
                // A command about something beneath the directory may be on its way to the log.
                || moved_dir.is_some()
                || self.may_move_in_log(from)
                || self.may_move_in_log(to)
                || self.promises_names(found.share),
            is_under_way_here: false,
        })
    }
}

/// True for a CREATE that does not depend on what other nodes know.
fn is_usual(terms: &OpenTerms) -> bool {
    let is_linked = terms.linked && !planted::is(PlantedBug::SecondNameUnnoticed);
    !is_linked && !terms.replay && terms.app_instance.is_none()
}

fn under_way_here() -> Concerns {
    Concerns { is_under_way_here: true, ..Concerns::default() }
}
