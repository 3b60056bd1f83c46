//! Draws single commands over a tiny namespace, so that they collide.

use fastrand::Rng;
use holdfast_proto::types::{AccessMask, CreateDisposition, LeaseState, ShareAccess};

use super::{Features, Generator, Topology};
use crate::history::{Command, HandleState, Step};
use crate::operation::{
    Caching, ClientId, Durability, FileKind, HandleId, HandleOperation, LeaseNumber, LockRequest,
    OpenRequest, Operation, Range,
};
use crate::path::{Name, Path};

/// Opens that exist at most. The search for the order in which failed sessions end grows exponentially with them.
const OPENS_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    OpenFile,
    OpenDirectory,
    Close,
    Stat,
    Read,
    Write,
    Zero,
    Resize,
    Flush,
    Lock,
    Unlock,
    Rename,
    Link,
    Delete,
    Touch,
    Query,
    ListStreams,
    List,
    Watch,
    Cancel,
    Echo,
    Leave,
}

/// How often each kind of command is drawn. Every history has the first two.
const WEIGHTS: [(Kind, usize); 22] = [
    (Kind::OpenFile, 20),
    (Kind::Close, 10),
    (Kind::OpenDirectory, 8),
    (Kind::Stat, 4),
    (Kind::Read, 6),
    (Kind::Write, 9),
    (Kind::Zero, 1),
    (Kind::Resize, 3),
    (Kind::Flush, 1),
    (Kind::Lock, 9),
    (Kind::Unlock, 3),
    (Kind::Rename, 12),
    (Kind::Link, 3),
    (Kind::Delete, 5),
    (Kind::Touch, 2),
    (Kind::Query, 3),
    (Kind::ListStreams, 1),
    (Kind::List, 4),
    (Kind::Watch, 5),
    (Kind::Cancel, 2),
    (Kind::Echo, 1),
    (Kind::Leave, 3),
];

/// The preferences of one history. Each switches some commands and features off, so that the others meet more often.
pub(super) struct Profile {
    kinds: Vec<Kind>,
    features: Features,
    share_all_percent: u8,
    caching_percent: u8,
    delete_on_close_percent: u8,
    upper_case_percent: u8,
    pub pause_percent: u8,
    /// How likely a client deals with a break or a lost open before the next command.
    pub prompt_percent: u8,
    /// How likely a client opens a path while a request about it waits.
    interference_percent: u8,
    pub home_node: u8,
    pub home_node_percent: u8,
    /// Clients stay with one node and with plain files, for which a cluster may have a faster way.
    pub favours_one_node: bool,
}

impl Profile {
    pub fn draw(random: &mut Rng, topology: &Topology) -> Profile {
        let offered = topology.features;
        let favours_one_node = random.u8(..5) < 2;
        let features = Features {
            oplocks: offered.oplocks && random.u8(..3) == 0,
            leases: offered.leases && random.u8(..6) > 0,
            directory_leases: offered.directory_leases && random.bool(),
            durable_handles: offered.durable_handles && random.u8(..3) > 0,
            streams: offered.streams && random.u8(..if favours_one_node { 8 } else { 4 }) == 0,
            hard_links: offered.hard_links
                && random.u8(..if favours_one_node { 6 } else { 2 }) == 0,
            ..offered
        };
        let mut kinds = Vec::new();
        for (index, (kind, weight)) in WEIGHTS.into_iter().enumerate() {
            let is_offered = match kind {
                Kind::Zero => features.zero_data,
                Kind::Link => features.hard_links,
                Kind::ListStreams => features.streams,
                _ => true,
            };
            if index < 2 || random.u8(..3) > 0 && is_offered {
                let weight = match kind {
                    Kind::OpenDirectory if favours_one_node => weight / 3,
                    _ => weight,
                };
                kinds.extend(std::iter::repeat_n(kind, weight));
            }
        }
        let mut pick = |values: [u8; 3]| values[random.usize(..3)];
        Profile {
            kinds,
            features,
            share_all_percent: pick([40, 75, 95]),
            caching_percent: pick([20, 60, 90]),
            delete_on_close_percent: pick([0, 10, 30]),
            upper_case_percent: pick([0, 0, 40]),
            pause_percent: pick([0, 0, 10]),
            prompt_percent: pick([25, 60, 95]),
            interference_percent: pick([0, 40, 70]),
            home_node_percent: if favours_one_node { 95 } else { pick([0, 0, 75]) },
            favours_one_node,
            home_node: random.u8(..topology.nodes),
        }
    }
}

impl Generator<'_> {
    /// A command of any kind that the profile allows. None if nothing is there for the kind that was drawn.
    pub(super) fn any_command(&mut self) -> Option<(ClientId, Command)> {
        let kind = self.profile.kinds[self.random.usize(..self.profile.kinds.len())];
        let client = self.random.choice(self.clients.connected.iter().copied())?;
        let command = match kind {
            Kind::OpenFile => self.open(client, FileKind::File)?,
            Kind::OpenDirectory => self.open(client, FileKind::Directory)?,
            Kind::Stat => {
                let kind = self.pick(&[FileKind::File, FileKind::File, FileKind::Directory]);
                Command::Stat(self.new_handle(), self.path(kind))
            }
            Kind::Echo => Command::Echo,
            Kind::Leave => self.leave(client),
            Kind::Cancel => {
                let (client, operation) = self.random.choice(self.clients.requests.values())?;
                return Some((*client, Command::Cancel(operation.handle()?)));
            }
            _ => return self.on_handle(kind),
        };
        Some((client, command))
    }

    fn leave(&mut self, client: ClientId) -> Command {
        let node = self.random.u8(..self.topology.nodes);
        let share = self.shares[usize::from(client.0)];
        let moves = Command::LogOn { node, share };
        self.pick(&[Command::Drop, Command::Drop, moves, Command::LogOff, Command::DisconnectTree])
    }

    fn name(&mut self, name: Name) -> Name {
        if self.percent(self.profile.upper_case_percent) { name.to_ascii_uppercase() } else { name }
    }

    /// A path that may or may not exist, usually in a directory that does.
    fn path(&mut self, kind: FileKind) -> Path {
        let mut directories = self.model.paths();
        directories.retain(|(path, kind)| *kind == FileKind::Directory && path.names.len() < 3);
        let directory = match self.percent(95) {
            true => self.pick(&directories).0,
            false => Path::default().join(self.pick(&['d', 'e', 'a'])),
        };
        let name = match (kind == FileKind::File) == self.percent(96) {
            true => self.pick(&['a', 'a', 'b']),
            false => self.pick(&['d', 'd', 'e']),
        };
        let names = directory.join(name).names.into_iter().map(|name| self.name(name)).collect();
        Path { names, stream: None }
    }

    fn open(&mut self, client: ClientId, kind: FileKind) -> Option<Command> {
        let path = self.path_to_open(kind);
        self.open_path(client, path, kind)
    }

    fn open_path(&mut self, client: ClientId, path: Path, kind: FileKind) -> Option<Command> {
        if self.clients.handles.len() >= OPENS_MAX {
            return None;
        }
        let handle = self.new_handle();
        let mut access = AccessMask::NONE;
        for (right, percent) in
            [(AccessMask::READ_DATA, 75), (AccessMask::WRITE_DATA, 60), (AccessMask::DELETE, 45)]
        {
            let is_possible = match right {
                AccessMask::WRITE_DATA => kind == FileKind::File,
                AccessMask::DELETE => !path.names.is_empty(),
                _ => true,
            };
            if is_possible && self.percent(percent) {
                access |= right;
            }
        }
        let share =
            if self.percent(self.profile.share_all_percent) { 7 } else { self.random.u32(..8) };
        let durability = match self.profile.features.durable_handles {
            true => self.pick(&[Durability::Volatile, Durability::Durable, Durability::Persistent]),
            false => Durability::Volatile,
        };
        let request = OpenRequest {
            kind,
            disposition: self.disposition(kind),
            access,
            share: ShareAccess(share),
            caching: self.caching(client, handle, &path, kind),
            durability,
            delete_on_close: access.contains(AccessMask::DELETE)
                && self.percent(self.profile.delete_on_close_percent),
            path,
        };
        Some(Command::Open(handle, request))
    }

    /// A path that a waiting request has examined, and that may be out of date when the request goes on.
    fn contested_path(&mut self) -> Option<Path> {
        let paths = self.clients.requests.values().filter_map(|(_, operation)| match operation {
            Operation::Open(_, request) => Some(request.path.clone()),
            Operation::OnHandle(_, HandleOperation::Rename { to, .. }) => Some(to.clone()),
            _ => None,
        });
        self.random.choice(paths.collect::<Vec<_>>())
    }

    /// Perhaps an open that gets in the way of a waiting request.
    pub(super) fn interference(&mut self) -> Option<(ClientId, Command)> {
        let path =
            self.contested_path().filter(|_| self.percent(self.profile.interference_percent))?;
        let client = self.random.choice(self.clients.connected.iter().copied())?;
        Some((client, self.open_path(client, path, FileKind::File)?))
    }

    fn path_to_open(&mut self, kind: FileKind) -> Path {
        let mut existing = self.model.paths();
        existing.retain(|(_, its_kind)| *its_kind == kind);
        let mut path = match !existing.is_empty() && self.percent(55) {
            true => self.pick(&existing).0,
            false => self.path(kind),
        };
        if kind == FileKind::File && self.profile.features.streams && self.percent(35) {
            let stream = self.pick(&['s', 's', 't']);
            path.stream = Some(self.name(stream));
        }
        path
    }

    fn disposition(&mut self, kind: FileKind) -> CreateDisposition {
        match self.random.u8(..if kind == FileKind::File { 20 } else { 16 }) {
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
        client: ClientId,
        handle: HandleId,
        path: &Path,
        kind: FileKind,
    ) -> Caching {
        let features = self.profile.features;
        let is_file = kind == FileKind::File;
        if !self.percent(self.profile.caching_percent) {
            return Caching::None;
        }
        if is_file && features.oplocks && self.percent(50) {
            return Caching::Oplock(self.pick(&[
                LeaseState::READ,
                LeaseState::RW,
                LeaseState::RWH,
            ]));
        }
        if !features.leases || !is_file && !features.directory_leases {
            return Caching::None;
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
        let directory =
            path.names.split_last().map(|(_, names)| Path { names: names.to_vec(), stream: None });
        let parent = directory.and_then(|directory| self.lease_of(client, &directory));
        Caching::Lease {
            key: key.unwrap_or(LeaseNumber(handle.0)),
            state,
            parent: parent.filter(|_| self.percent(50)),
        }
    }

    /// The key of a lease that the client has asked for on this path.
    fn lease_of(&self, client: ClientId, path: &Path) -> Option<LeaseNumber> {
        self.clients.handles.values().find_map(|handle| match handle.request.caching {
            Caching::Lease { key, .. }
                if handle.client == client && handle.request.path == *path =>
            {
                Some(key)
            }
            _ => None,
        })
    }

    fn on_handle(&mut self, kind: Kind) -> Option<(ClientId, Command)> {
        let access = if self.percent(4) { AccessMask::NONE } else { kind.access() };
        let mut handles: Vec<_> = self.clients.handles.iter().collect();
        handles.retain(|(_, handle)| {
            handle.state == HandleState::Open && handle.request.access.contains(access)
        });
        let (id, handle) = self.random.choice(handles)?;
        let id = *id;
        let client = handle.client;
        let file_kind = handle.request.kind;
        let range = Range { offset: self.random.u16(..5), length: self.random.u16(1..4) };
        let operation = match kind {
            Kind::Read => HandleOperation::Read(range),
            Kind::Write => HandleOperation::Write(range, self.steps.len() as u8),
            Kind::Zero => HandleOperation::Zero(range),
            Kind::Resize => HandleOperation::Resize(self.random.u16(..8)),
            Kind::Flush => HandleOperation::Flush,
            Kind::Lock => HandleOperation::Lock(LockRequest {
                range,
                exclusive: self.percent(55),
                wait: self.percent(30),
            }),
            Kind::Unlock => HandleOperation::Unlock(self.locked_range(id).unwrap_or(range)),
            Kind::Rename => {
                HandleOperation::Rename { to: self.path(file_kind), replace: self.percent(65) }
            }
            Kind::Link => HandleOperation::Link(self.path(file_kind)),
            Kind::Delete => HandleOperation::SetDeletePending(self.percent(80)),
            Kind::Touch => HandleOperation::Touch(self.steps.len() as u8),
            Kind::Query => HandleOperation::Query,
            Kind::ListStreams => HandleOperation::ListStreams,
            Kind::List => HandleOperation::List,
            // The first request of an open decides what it watches ([MS-FSA] 2.1.5.11).
            Kind::Watch => HandleOperation::Watch { tree: id.0 % 2 == 0 },
            _ => HandleOperation::Close,
        };
        Some((client, Command::OnHandle(id, operation)))
    }

    /// A range that the open has asked to lock.
    fn locked_range(&mut self, handle: HandleId) -> Option<Range> {
        let ranges = self.steps.iter().filter_map(|step| match step {
            Step::Act(_, Command::OnHandle(id, HandleOperation::Lock(lock)), _)
                if *id == handle =>
            {
                Some(lock.range)
            }
            _ => None,
        });
        self.random.choice(ranges.collect::<Vec<_>>())
    }
}

impl Kind {
    /// The access that a command of this kind needs.
    fn access(self) -> AccessMask {
        match self {
            Kind::Read | Kind::List | Kind::Watch => AccessMask::READ_DATA,
            Kind::Write | Kind::Zero | Kind::Resize | Kind::Flush => AccessMask::WRITE_DATA,
            Kind::Rename | Kind::Delete => AccessMask::DELETE,
            _ => AccessMask::NONE,
        }
    }
}
