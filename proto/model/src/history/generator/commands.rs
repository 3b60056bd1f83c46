//! Draws single commands over a tiny namespace, so that they collide.

use holdfast_proto::types::{AccessMask, CreateDisposition, LeaseState, ShareAccess};

use super::HistoryGenerator;
use super::profile::{CommandKind, HistoryFocus};
use crate::history::{ClientCommand, HandleState, ServerFeature};
use crate::operation::{
    BlockRange, CachingRequest, ClientOperation, HandleOperation, HistoryClientId, HistoryHandleId,
    LeaseNumber, ModelAppInstance, ModelDurability, ModelFileKind, OpenParameters,
};
use crate::path::{ModelPath, NameLetter};

/// Opens that exist at most. The search for the order in which failed sessions end grows exponentially with them.
const OPENS_MAX: usize = 8;
/// How likely a step in a burst concerns a path of that burst.
const RACE_PERCENT: u8 = 60;

impl HistoryGenerator<'_> {
    /// A command of any kind that the profile allows. None if nothing is there for the kind that was drawn.
    pub(super) fn random_command(&mut self) -> Option<(HistoryClientId, ClientCommand)> {
        let kind = self.profile.kinds[self.random.usize(..self.profile.kinds.len())];
        let client = self.random.choice(self.clients.connected.iter().copied())?;
        let command = match kind {
            CommandKind::OpenFile => self.open(client, ModelFileKind::File)?,
            CommandKind::OpenDirectory => self.open(client, ModelFileKind::Directory)?,
            CommandKind::Stat => {
                let kind = self.pick(&[
                    ModelFileKind::File,
                    ModelFileKind::File,
                    ModelFileKind::Directory,
                ]);
                ClientCommand::Stat(self.new_handle(), self.path(kind))
            }
            CommandKind::Echo => ClientCommand::Echo,
            CommandKind::Leave => self.leave_command(client),
            CommandKind::Cancel => {
                let (client, operation) = self.random.choice(self.clients.requests.values())?;
                return Some((*client, ClientCommand::Cancel(operation.handle()?)));
            }
            _ => return self.on_handle(kind),
        };
        Some((client, command))
    }

    pub(super) fn leave_command(&mut self, client: HistoryClientId) -> ClientCommand {
        let node = self.random.u8(..self.topology.nodes);
        let share = self.shares[usize::from(client.0)];
        let log_on_elsewhere = ClientCommand::LogOn { node, share };
        self.pick(&[
            ClientCommand::Drop,
            ClientCommand::Drop,
            log_on_elsewhere,
            ClientCommand::LogOff,
            ClientCommand::DisconnectTree,
        ])
    }

    fn name(&mut self, name: NameLetter) -> NameLetter {
        if self.percent(self.profile.upper_case_percent) { name.to_ascii_uppercase() } else { name }
    }

    /// A path that may or may not exist, usually in a directory that does.
    pub(super) fn path(&mut self, kind: ModelFileKind) -> ModelPath {
        let mut directories = self.model.paths();
        directories
            .retain(|(path, kind)| *kind == ModelFileKind::Directory && path.names.len() < 3);
        let directory = match self.percent(95) {
            true => self.pick(&directories).0,
            false => ModelPath::default().join(self.pick(&['d', 'e', 'a'])),
        };
        let name = match (kind == ModelFileKind::File) == self.percent(96) {
            true => self.pick(&['a', 'a', 'b']),
            false => self.pick(&['d', 'd', 'e']),
        };
        let names = directory.join(name).names.into_iter().map(|name| self.name(name)).collect();
        ModelPath { names, stream: None }
    }

    pub(super) fn open(
        &mut self,
        client: HistoryClientId,
        kind: ModelFileKind,
    ) -> Option<ClientCommand> {
        let path = self.path_to_open(kind);
        self.open_path(client, path, kind)
    }

    pub(super) fn open_path(
        &mut self,
        client: HistoryClientId,
        path: ModelPath,
        kind: ModelFileKind,
    ) -> Option<ClientCommand> {
        if self.clients.handles.len() >= OPENS_MAX {
            return None;
        }
        let handle = self.new_handle();
        let mut access = AccessMask::NONE;
        for (right, percent) in
            [(AccessMask::READ_DATA, 75), (AccessMask::WRITE_DATA, 60), (AccessMask::DELETE, 45)]
        {
            let is_possible = match right {
                AccessMask::WRITE_DATA => kind == ModelFileKind::File,
                AccessMask::DELETE => !path.names.is_empty(),
                _ => true,
            };
            if is_possible && self.percent(percent) {
                access |= right;
            }
        }
        let share =
            if self.percent(self.profile.share_all_percent) { 7 } else { self.random.u32(..8) };
        let durability = match self.uses(ServerFeature::DurableHandles) {
            true if self.profile.focus == HistoryFocus::ShortOpens => {
                self.pick(&[ModelDurability::Volatile, ModelDurability::Durable])
            }
            true => self.pick(&[
                ModelDurability::Volatile,
                ModelDurability::Durable,
                ModelDurability::Persistent,
            ]),
            false => ModelDurability::Volatile,
        };
        let request = OpenParameters {
            kind,
            disposition: self.disposition(kind),
            access,
            share: ShareAccess(share),
            caching: self.caching(client, handle, &path, kind),
            durability,
            delete_on_close: access.contains(AccessMask::DELETE)
                && self.percent(self.profile.delete_on_close_percent),
            app_instance: self
                .percent(self.profile.app_instance_percent)
                .then(|| ModelAppInstance { version: self.pick(&[None, None, Some(1), Some(2)]) }),
            attributes: self.initial_attributes(kind),
            write_dac: self.uses(ServerFeature::Permissions) && !access.is_empty(),
            apple: None,
            path,
        };
        Some(ClientCommand::Open(handle, request))
    }

    /// A path that a waiting request has examined, and that may be out of date when the request continues.
    fn contested_path(&mut self) -> Option<ModelPath> {
        let paths = self.clients.requests.values().filter_map(|(_, operation)| match operation {
            ClientOperation::Open(_, request) => Some(request.path.clone()),
            ClientOperation::OnHandle(_, HandleOperation::Rename { to, .. }) => Some(to.clone()),
            _ => None,
        });
        self.random.choice(paths.collect::<Vec<_>>())
    }

    /// Perhaps the path of a step that may not have taken effect yet.
    fn racing_path(&mut self) -> Option<ModelPath> {
        let path = self.random.choice(&self.burst_paths)?.clone();
        self.percent(RACE_PERCENT).then_some(path)
    }

    /// Perhaps an open that gets in the way of a waiting request.
    pub(super) fn interfering_open(&mut self) -> Option<(HistoryClientId, ClientCommand)> {
        let path =
            self.contested_path().filter(|_| self.percent(self.profile.interference_percent))?;
        let client = self.random.choice(self.clients.connected.iter().copied())?;
        Some((client, self.open_path(client, path, ModelFileKind::File)?))
    }

    fn path_to_open(&mut self, kind: ModelFileKind) -> ModelPath {
        let mut existing = self.model.paths();
        let is_directory =
            |path: &ModelPath| existing.contains(&(path.clone(), ModelFileKind::Directory));
        if let Some(path) = self.racing_path()
            && is_directory(&path) == (kind == ModelFileKind::Directory)
        {
            return path;
        }
        existing.retain(|(_, its_kind)| *its_kind == kind);
        let mut path = match !existing.is_empty() && self.percent(55) {
            true => self.pick(&existing).0,
            false => self.path(kind),
        };
        if kind == ModelFileKind::File && self.uses(ServerFeature::Streams) && self.percent(35) {
            let stream = self.pick(&['s', 's', 't']);
            path.stream = Some(self.name(stream));
        }
        path
    }

    fn disposition(&mut self, kind: ModelFileKind) -> CreateDisposition {
        match self.random.u8(..if kind == ModelFileKind::File { 20 } else { 16 }) {
            0..10 => CreateDisposition::OPEN_IF,
            10..14 => CreateDisposition::OPEN,
            14..16 => CreateDisposition::CREATE,
            16..18 => CreateDisposition::OVERWRITE_IF,
            18 => CreateDisposition::OVERWRITE,
            _ => CreateDisposition::SUPERSEDE,
        }
    }

    fn caching(
        &mut self,
        client: HistoryClientId,
        handle: HistoryHandleId,
        path: &ModelPath,
        kind: ModelFileKind,
    ) -> CachingRequest {
        let is_file = kind == ModelFileKind::File;
        if !self.percent(self.profile.caching_percent) {
            return CachingRequest::None;
        }
        if is_file && self.uses(ServerFeature::Oplocks) && self.percent(50) {
            return CachingRequest::Oplock(self.pick(&[
                LeaseState::READ,
                LeaseState::RW,
                LeaseState::RWH,
            ]));
        }
        if !self.uses(ServerFeature::Leases)
            || !is_file && !self.uses(ServerFeature::DirectoryLeases)
        {
            return CachingRequest::None;
        }
        let state = self.pick(&[
            LeaseState::READ,
            LeaseState::RH,
            LeaseState::RH,
            LeaseState::RW,
            LeaseState::RWH,
            LeaseState::RWH,
        ]);
        let key = self.lease_of(client, path).filter(|_| self.percent(60));
        let parent = path.parent().and_then(|directory| self.lease_of(client, &directory));
        CachingRequest::Lease {
            key: key.unwrap_or(LeaseNumber(handle.0)),
            state,
            parent: parent.filter(|_| self.percent(50)),
        }
    }

    /// The key of a lease that the client has asked for on this path.
    fn lease_of(&self, client: HistoryClientId, path: &ModelPath) -> Option<LeaseNumber> {
        self.clients.handles.values().find_map(|handle| match handle.request.caching {
            CachingRequest::Lease { key, .. }
                if handle.client == client && handle.request.path == *path =>
            {
                Some(key)
            }
            _ => None,
        })
    }

    pub(super) fn on_handle(
        &mut self,
        kind: CommandKind,
    ) -> Option<(HistoryClientId, ClientCommand)> {
        let access = if self.percent(4) { AccessMask::NONE } else { kind.access() };
        let racing_path = self.racing_path();
        let busy_handle = self.busy_handle();
        let mut handles: Vec<_> = self.clients.handles.iter().collect();
        handles.retain(|(_, handle)| {
            handle.state == HandleState::Open && handle.request.access.contains(access)
        });
        if handles.iter().any(|(id, _)| Some(**id) == busy_handle) {
            handles.retain(|(id, _)| Some(**id) == busy_handle);
        }
        let is_racing =
            |id: &HistoryHandleId| racing_path.is_some() && self.model.path_of(*id) == racing_path;
        if handles.iter().any(|(id, _)| is_racing(id)) {
            handles.retain(|(id, _)| is_racing(id));
        }
        let (id, handle) = self.random.choice(handles)?;
        let id = *id;
        let client = handle.client;
        let file_kind = handle.request.kind;
        let range = BlockRange { offset: self.random.u16(..5), length: self.random.u16(1..4) };
        let operation = match kind {
            CommandKind::Read => HandleOperation::Read(range),
            CommandKind::Write => HandleOperation::Write(range, self.steps.len() as u8),
            CommandKind::Zero => HandleOperation::Zero(range),
            CommandKind::Resize => HandleOperation::Resize(self.random.u16(..8)),
            CommandKind::Flush => HandleOperation::Flush,
            CommandKind::Lock => self.lock(range),
            CommandKind::Unlock => self.unlock(id, range),
            CommandKind::MakeResilient => HandleOperation::MakeResilient,
            CommandKind::Rename => {
                HandleOperation::Rename { to: self.path(file_kind), replace: self.percent(65) }
            }
            CommandKind::Link => HandleOperation::Link(self.path(file_kind)),
            CommandKind::Delete => HandleOperation::SetDeletePending(self.percent(80)),
            CommandKind::Touch => HandleOperation::Touch(self.steps.len() as u8),
            CommandKind::Query => HandleOperation::Query,
            CommandKind::ListStreams => HandleOperation::ListStreams,
            CommandKind::List => HandleOperation::List,
            CommandKind::Watch => self.watch(id),
            CommandKind::SetAttributes => HandleOperation::SetAttributes(self.attributes()),
            CommandKind::Deny => self.deny(),
            CommandKind::Append => HandleOperation::Append(self.steps.len() as u8),
            _ => HandleOperation::Close,
        };
        Some((client, ClientCommand::OnHandle(id, operation)))
    }
}
