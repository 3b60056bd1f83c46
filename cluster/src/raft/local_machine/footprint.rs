//! The footprint of a command: every file, name, lease and CreateGuid that it refers to.
//!
//! A command is decided where its whole footprint is. A local step that writes a file outside its footprint is dropped.

use holdfast_proto::types::{ClientGuid, CreateGuid, FileKey, OpenId, SessionId};

use crate::command::{Command, LeaseName, OpenTerms, Place};
use crate::state::{GuidUse, LeaseId, NameKey, State};

/// Something that is decided either by one node or in the log, never in both places.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Resource {
    File(FileKey),
    Name(NameKey),
    Lease(LeaseId),
    CreateGuid(CreateGuid),
    /// All present and future opens of a session that ends.
    Session(SessionId),
}

/// What one command refers to.
#[derive(Default, Debug)]
pub struct Footprint {
    pub(super) resources: Vec<Resource>,
    /// The directories of the names that the command itself contains. The log refuses it while another node holds one.
    pub(super) directories: Vec<FileKey>,
    /// A directory that the command may lease or mark for deletion. Storage steps that the node has begun there by itself
    /// would not notice that, and must end first.
    pub(super) guarded_directory: Option<FileKey>,
}

impl Footprint {
    /// The footprint of a command. Its opens and leases are looked up in both `states`.
    pub(super) fn of(command: &Command, states: [&State; 2]) -> Footprint {
        let mut builder = Builder { footprint: Footprint::default(), states };
        builder.command(command);
        builder.footprint
    }

    /// True if the command refers to no file, name or session.
    pub fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    pub(super) fn files(&self) -> impl Iterator<Item = FileKey> {
        self.resources.iter().filter_map(|resource| match resource {
            Resource::File(file) => Some(*file),
            _ => None,
        })
    }

    /// The directories of all names, also of those that the command's opens have.
    pub(super) fn parents(&self) -> impl Iterator<Item = FileKey> {
        self.resources.iter().filter_map(|resource| match resource {
            Resource::Name(name) => Some(name.parent),
            _ => None,
        })
    }
}

struct Builder<'s> {
    footprint: Footprint,
    states: [&'s State; 2],
}

impl Builder<'_> {
    /// A new kind of command has to be added here: the compiler asks for it.
    #[expect(clippy::too_many_lines, reason = "a table with one line for each command")]
    fn command(&mut self, command: &Command) {
        match command {
            Command::OpenFile { terms, file, place, directory } => {
                self.create(terms, place, Some(*file));
                self.footprint.guarded_directory = directory.then_some(*file);
            }
            Command::BeginCreate { terms, place, target, .. } => self.create(terms, place, *target),
            Command::GrantCreate { file, .. } | Command::EndCreate { file, .. } => self.file(*file),
            Command::BeginRename { open, to, replace, .. } => {
                self.open(open.open);
                self.place(to, *replace);
            }
            Command::SetDeletePending { open, .. } => {
                self.open(open.open);
                let is_directory = |file: &FileKey| {
                    self.states.iter().any(|it| it.file(*file).is_some_and(|it| it.is_directory()))
                };
                let directory = self.footprint.files().find(is_directory);
                self.footprint.guarded_directory = directory;
            }
            Command::ReconnectOpen { open, .. } => self.open(*open),
            Command::ReleaseOpen { open }
            | Command::CloseOpen { open, .. }
            | Command::CloseDisconnected { open }
            | Command::GrantEffective { open }
            | Command::NoteUse { open }
            | Command::MakeResilient { open, .. }
            | Command::SetPosition { open, .. }
            | Command::AckOplockBreak { open, .. }
            | Command::BreakForIo { open }
            | Command::BreakListing { open }
            | Command::Lock { open, .. }
            | Command::Unlock { open, .. }
            | Command::WithdrawLock { open, .. }
            | Command::WatchTree { open }
            | Command::NoteSearch { open, .. } => self.open(open.open),
            Command::CloseOpens { opens, .. } => opens.iter().for_each(|open| self.open(*open)),
            Command::NoteChanges { opens } => opens.iter().for_each(|it| self.open(it.open.open)),
            Command::EndSession { session, .. } => self.session(*session),
            Command::BreakSent { client_guid, key, .. }
            | Command::WithdrawLease { client_guid, key, .. } => self.lease(*client_guid, *key),
            Command::AckLeaseBreak { client_guid, key, .. } => {
                self.lease(*client_guid, (*key).into());
            }
            // The intent, duty or wait has its footprint already. Directories are always in the log.
            Command::FailCreate { .. }
            | Command::EndDuty { .. }
            | Command::CancelWait { .. }
            | Command::BreakDirectoryLeases { .. }
            // These commands refer to no file.
            | Command::Delegate { .. }
            | Command::RecordFiles { .. }
            | Command::Tick
            | Command::FoundCluster { .. }
            | Command::BeginVersion { .. }
            | Command::JoinNode { .. }
            | Command::LeaveNode { .. }
            | Command::RemoveNode { .. }
            | Command::SuspectNode { .. }
            | Command::NoteFencing { .. }
            | Command::ClearSuspicion { .. }
            | Command::FenceNode { .. }
            | Command::PutShare { .. }
            | Command::RemoveShare { .. }
            | Command::PutUser { .. }
            | Command::RemoveUser { .. }
            | Command::ChangeShareAccess { .. }
            | Command::SetAudit { .. }
            | Command::ImportUsers { .. }
            | Command::PutGroup { .. }
            | Command::RemoveGroup { .. }
            | Command::ChangeMembers { .. }
            | Command::ImportShare { .. }
            | Command::ImportGroup { .. }
            | Command::SetEncryption { .. }
            | Command::SetDomain { .. }
            | Command::JudgeVolume { .. }
            | Command::MarkVolume { .. }
            | Command::RecordCoherence { .. }
            | Command::ReportVolumes { .. }
            | Command::AddAddress { .. }
            | Command::RemoveAddress { .. }
            | Command::MoveAddress { .. }
            | Command::SpreadAddresses
            | Command::CarryAddresses { .. }
            | Command::ReleaseAddress { .. }
            | Command::ClientsTold { .. }
            | Command::RecordAuthenticator { .. }
            | Command::LogOn { .. } => {}
        }
    }

    fn add(&mut self, resource: Resource) {
        self.footprint.resources.push(resource);
    }

    fn file(&mut self, file: FileKey) {
        self.add(Resource::File(file));
    }

    fn create(&mut self, terms: &OpenTerms, place: &Place, file: Option<FileKey>) {
        self.place(place, file);
        if let Some(lease) = terms.lease {
            self.lease(terms.client_guid, lease.key.into());
        }
        let Some(guid) = terms.create_guid else { return };
        self.add(Resource::CreateGuid(guid));
        for state in self.states {
            for (_, by) in state.create_guid_uses(guid) {
                if let GuidUse::Open(open) = by {
                    self.open(open);
                }
            }
        }
    }

    /// A name that the command contains, and the file that has it.
    fn place(&mut self, place: &Place, file: Option<FileKey>) {
        self.footprint.directories.push(place.listed_in());
        self.name(place);
        self.footprint.resources.extend(file.map(Resource::File));
    }

    /// A name. That of a stream depends on its file, and on the file's name.
    fn name(&mut self, place: &Place) {
        self.add(Resource::Name(NameKey::of(place)));
        if place.is_stream() {
            self.file(place.parent);
            self.add(Resource::Name(NameKey::of(&place.of_parent())));
        }
    }

    fn open(&mut self, id: OpenId) {
        let found = self.states.into_iter().find_map(|it| it.file_of(id).zip(it.open(id)));
        if let Some((file, open)) = found {
            self.file(file);
            self.name(&open.place);
        }
    }

    fn lease(&mut self, client_guid: ClientGuid, key: LeaseName) {
        let id = LeaseId { client_guid, key };
        self.add(Resource::Lease(id));
        if let Some((file, _)) = self.states.into_iter().find_map(|state| state.lease(id)) {
            self.file(file);
        }
    }

    fn session(&mut self, session: SessionId) {
        self.add(Resource::Session(session));
        for state in self.states {
            state.session_opens(session).for_each(|open| self.open(open));
        }
    }
}
