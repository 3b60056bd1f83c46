//! The footprint of a command: every file, name, lease and CreateGuid that it refers to.
//!
//! A command is decided where its whole footprint is. A delegated step that writes a file outside its footprint is
//! discarded.

use holdfast_proto::types::{AccessMask, ClientGuid, CreateGuid, FileKey, OpenId, SessionId};

use crate::command::{Command, FileLocation, LeaseName, OpenTerms};
use crate::state::{ClusterState, GuidUse, LeaseId, NameKey, is_read_only};

/// Something that is decided either by one node or in the log, never in both places.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum FootprintResource {
    File(FileKey),
    Name(NameKey),
    Lease(LeaseId),
    CreateGuid(CreateGuid),
    /// All present and future opens of a session that ends.
    Session(SessionId),
    /// A directory whose state the log reads or changes, because a command concerns a name in it. Only pins have this.
    Listing(FileKey),
}

/// A name that a command concerns.
#[derive(Debug)]
pub(super) struct FootprintName {
    pub location: FileLocation,
    pub source: NameSource,
    /// The directory that has this name, if the command opens it or is about an open of it.
    pub directory: Option<FileKey>,
    /// True if the open of `directory` has no access right that could change the directory.
    pub is_read_only: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NameSource {
    /// The command contains the name. The log refuses it while another node holds that name.
    Command,
    /// One of the command's opens has the name.
    Open,
}

/// What one command refers to.
#[derive(Default, Debug)]
pub struct CommandFootprint {
    pub(super) resources: Vec<FootprintResource>,
    /// The names that the command contains, and those of its opens.
    pub(super) names: Vec<FootprintName>,
    /// The files whose names the command contains. Unlike those of existing opens, other nodes may have claimed them.
    pub(super) named_files: Vec<FileKey>,
    /// A directory that the command may lease or mark for deletion. Delegated storage steps in that directory would not
    /// notice this, so they must end before the command is submitted.
    pub(super) guarded_directory: Option<FileKey>,
}

impl CommandFootprint {
    /// The footprint of a command. Its opens and leases are looked up in both `states`.
    pub(super) fn of(command: &Command, states: [&ClusterState; 2]) -> CommandFootprint {
        let mut builder = FootprintBuilder { footprint: CommandFootprint::default(), states };
        builder.add_command(command);
        builder.footprint
    }

    /// True if the command refers to no file, name or session.
    pub fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    pub(super) fn files(&self) -> impl Iterator<Item = FileKey> {
        self.resources.iter().filter_map(|resource| match resource {
            FootprintResource::File(file) => Some(*file),
            _ => None,
        })
    }

    /// The directories of all names, also of those that the command's opens have.
    pub(super) fn parents(&self) -> impl Iterator<Item = FileKey> {
        self.resources.iter().filter_map(|resource| match resource {
            FootprintResource::Name(name) => Some(name.parent),
            _ => None,
        })
    }
}

struct FootprintBuilder<'s> {
    footprint: CommandFootprint,
    states: [&'s ClusterState; 2],
}

impl FootprintBuilder<'_> {
    /// Has no wildcard arm, so that each new kind of command must state its footprint.
    #[expect(clippy::too_many_lines, reason = "a table with one line for each command")]
    fn add_command(&mut self, command: &Command) {
        match command {
            Command::OpenFile { terms, file, location, directory } => {
                self.add_location(location, Some(*file));
                if *directory {
                    self.mark_as_directory(*file, terms.access);
                    self.footprint.guarded_directory = Some(*file);
                }
                self.add_terms(terms);
            }
            Command::BeginCreate { terms, location, target, .. } => {
                self.add_location(location, *target);
                self.add_terms(terms);
            }
            Command::ReservePath { location, .. } => self.add_location(location, None),
            Command::AfterSteps { command, .. } => self.add_command(command),
            Command::GrantCreate { file, .. } | Command::EndCreate { file, .. } => self.add_file(*file),
            Command::BeginRename { open, to, replace, .. } => {
                self.add_open(open.open);
                self.add_location(to, *replace);
            }
            Command::BeginRestore { step, .. } => self.add_location(&step.location, step.replace),
            Command::SetDeletePending { open, .. } => {
                self.add_open(open.open);
                self.footprint.guarded_directory = self.footprint.names.last().and_then(|name| name.directory);
            }
            Command::ReconnectOpen { open, .. } => self.add_open(*open),
            Command::ReleaseOpen { open }
            | Command::CloseOpen { open, .. }
            | Command::CloseDisconnected { open }
            | Command::GrantBarrierPassed { open }
            | Command::RecordOpenUsed { open }
            | Command::MakeResilient { open, .. }
            | Command::SetPosition { open, .. }
            | Command::AckOplockBreak { open, .. }
            | Command::BreakForIo { open }
            | Command::BreakHandles { open }
            | Command::BreakListing { open }
            | Command::Lock { open, .. }
            | Command::Unlock { open, .. }
            | Command::WithdrawLock { open, .. }
            | Command::WatchTree { open }
            | Command::RecordSearchPosition { open, .. } => self.add_open(open.open),
            Command::CloseOpens { opens, .. } => opens.iter().for_each(|open| self.add_open(*open)),
            Command::ReportChanges { opens } => opens.iter().for_each(|it| self.add_open(it.open.open)),
            Command::EndSession { session, .. } => self.add_session(*session),
            Command::SuspendSessions { sessions } => sessions.iter().for_each(|session| self.add_session(*session)),
            Command::BreakSent { client_guid, key, .. }
            | Command::WithdrawLease { client_guid, key, .. } => self.add_lease(*client_guid, *key),
            Command::AckLeaseBreak { client_guid, key, .. } => {
                self.add_lease(*client_guid, (*key).into());
            }
            Command::BreakDirectoryLeases { dir } => self.add_file(*dir),
            // The intent, duty or wait has its footprint already.
            Command::FailCreate { .. }
            | Command::EndDuty { .. }
            | Command::CancelWait { .. }
            | Command::ResumeWait { .. }
            // These commands concern only opens that are in the log.
            | Command::EndLostSessions { .. }
            | Command::AdoptCreateGuid { .. }
            | Command::BeginTakeover { .. }
            | Command::EndTakeover { .. }
            | Command::RecordSyncs { .. }
            | Command::MoveSessions { .. }
            // These commands refer to no file.
            | Command::Delegate { .. }
            | Command::DelegateShared { .. }
            | Command::DelegateTree { .. }
            | Command::DelegateDirectories { .. }
            | Command::ReturnDelegations { .. }
            | Command::NarrowDelegation { .. }
            | Command::PromiseDeletions { .. }
            | Command::RecordFiles { .. }
            | Command::Tick
            | Command::Cluster(_)
            | Command::LogOn { .. } => {}
        }
    }

    fn add_resource(&mut self, resource: FootprintResource) {
        self.footprint.resources.push(resource);
    }

    fn add_file(&mut self, file: FileKey) {
        self.add_resource(FootprintResource::File(file));
    }

    fn add_terms(&mut self, terms: &OpenTerms) {
        if let Some(lease) = terms.lease {
            self.add_lease(terms.client_guid, lease.key.into());
        }
        let Some(guid) = terms.create_guid else { return };
        self.add_resource(FootprintResource::CreateGuid(guid));
        for state in self.states {
            for (_, guid_use) in state.create_guid_uses(guid) {
                if let GuidUse::Open(open) = guid_use {
                    self.add_open(open);
                }
            }
        }
    }

    /// Adds a name that the command contains, and the file that has this name.
    fn add_location(&mut self, location: &FileLocation, file: Option<FileKey>) {
        self.add_name(location, NameSource::Command);
        self.footprint.resources.extend(file.map(FootprintResource::File));
        self.footprint.named_files.extend(file);
        self.footprint.named_files.extend(location.is_stream().then_some(location.parent));
    }

    /// Adds a name. For a stream, also adds its base file and that file's name.
    fn add_name(&mut self, location: &FileLocation, source: NameSource) {
        self.add_resource(FootprintResource::Name(NameKey::of(location)));
        self.footprint.names.push(FootprintName {
            location: location.clone(),
            source,
            directory: None,
            is_read_only: false,
        });
        if location.is_stream() {
            self.add_file(location.parent);
            self.add_resource(FootprintResource::Name(NameKey::of(&location.parent_location())));
        }
    }

    /// Records that the name which was added last is that of the directory `dir`, in an open with `access`.
    fn mark_as_directory(&mut self, dir: FileKey, access: AccessMask) {
        if let Some(name) = self.footprint.names.last_mut() {
            name.directory = Some(dir);
            name.is_read_only = is_read_only(access);
        }
    }

    fn add_open(&mut self, id: OpenId) {
        let Some((key, file, open)) = self.states.into_iter().find_map(|it| it.open_with_file(id))
        else {
            return;
        };
        self.add_file(key);
        self.add_name(&open.location, NameSource::Open);
        if file.is_directory() {
            self.mark_as_directory(key, open.access);
        }
    }

    fn add_lease(&mut self, client_guid: ClientGuid, key: LeaseName) {
        let id = LeaseId { client_guid, key };
        self.add_resource(FootprintResource::Lease(id));
        if let Some((file, _)) = self.states.into_iter().find_map(|state| state.lease(id)) {
            self.add_file(file);
        }
    }

    fn add_session(&mut self, session: SessionId) {
        self.add_resource(FootprintResource::Session(session));
        for state in self.states {
            state.session_opens(session).for_each(|open| self.add_open(open));
        }
    }
}
