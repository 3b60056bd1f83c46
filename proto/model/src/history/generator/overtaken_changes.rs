//! Draws changes of names and data that other requests overtake.
//!
//! A server may decide a change long before its storage shows it. A *rival* request meets that decision, and a *probe* meets
//! the storage. Both must agree on whether the change has happened.

use std::time::Duration;

use holdfast_proto::types::{AccessMask, CreateDisposition, ShareAccess};

use super::HistoryGenerator;
use crate::history::{ClientCommand, HistoryStep, ServerFeature, StepPacing};
use crate::operation::{
    CachingRequest, HandleOperation, HistoryClientId, HistoryHandleId, ModelFileKind,
};
use crate::path::ModelPath;

/// Attempts to draw a path that suits a change.
const DRAWS_MAX: usize = 8;

/// An open, and the client that has it.
type ClientHandle = (HistoryClientId, HistoryHandleId);

/// A change that was sent, and what may overtake it.
struct PendingChange {
    /// An open of a file or directory that the change concerns.
    rival: ClientHandle,
    /// The name that the change makes, removes or empties.
    path: ModelPath,
    /// CREATEs that a server can refuse from its storage alone, until the change has happened.
    probes: Vec<(ModelPath, CreateDisposition)>,
}

impl HistoryGenerator<'_> {
    /// Perhaps sends a change, and then a rival and probes that each wait for their response.
    pub(super) fn maybe_overtake_change(&mut self) {
        let percent = self.profile.overtaken_change_percent;
        // Other histories draw no number here, so that recorded seeds keep their steps.
        if percent == 0 || !self.clients.requests.is_empty() || !self.percent(percent) {
            return;
        }
        let first_handle = HistoryHandleId(self.next_handle);
        let kind = if self.percent(80) { ModelFileKind::File } else { ModelFileKind::Directory };
        let change = match self.random.u8(..4) {
            0 | 1 => self.send_rename(kind),
            2 => self.send_create(kind),
            _ => self.send_deletion(kind),
        };
        if let Some(change) = change {
            self.overtake(&change);
        }
        if let Some(client) = self.clients.connected.first().copied() {
            self.append_step(client, ClientCommand::Echo, StepPacing::Settle);
        }
        // The number of opens is limited, and these would crowd out all others.
        let opens = self.clients.handles.range(first_handle..);
        let opens: Vec<ClientHandle> = opens.map(|(id, handle)| (handle.client, *id)).collect();
        for open in opens {
            self.append_on_handle(open, HandleOperation::Close, StepPacing::Settle);
        }
    }

    /// Sends a rename or link. None if that makes no sense, for example because an open has failed.
    fn send_rename(&mut self, kind: ModelFileKind) -> Option<PendingChange> {
        let from = self.path(kind);
        let to = (0..DRAWS_MAX).map(|_| self.path(kind)).find(|to| to.folded() != from.folded())?;
        let open = self.open_for_deletion(from.clone(), kind, false)?;
        let rival = match self.random.u8(..5) {
            0 => self.open_rival(to.clone(), kind),
            // An open of the parent itself would prevent the rename.
            1 => self.open_rival(to.parent()?.parent()?, ModelFileKind::Directory),
            _ => self.open_rival(from.clone(), kind),
        }?;
        let is_link = self.uses(ServerFeature::HardLinks) && self.percent(20);
        let operation = match is_link {
            true => HandleOperation::Link(to.clone()),
            false => HandleOperation::Rename { to: to.clone(), replace: true },
        };
        self.append_on_handle(open, operation, StepPacing::Overlap);
        if is_link && self.random.bool() {
            // Both requests may find the name free.
            let rename = HandleOperation::Rename { to: to.clone(), replace: false };
            let contender = self.pick(&[rename, HandleOperation::Link(to.clone())]);
            self.append_on_handle(rival, contender, StepPacing::Overlap);
        }
        let old_name = (from, CreateDisposition::CREATE);
        let probes = vec![old_name.clone(), old_name, (to.clone(), CreateDisposition::OPEN)];
        Some(PendingChange { rival, path: to, probes })
    }

    /// Sends a CREATE that makes or overwrites a file.
    fn send_create(&mut self, kind: ModelFileKind) -> Option<PendingChange> {
        let (rival, path) = self.open_rival_at_or_above(kind)?;
        let client = self.random.choice(self.clients.connected.iter().copied())?;
        let ClientCommand::Open(handle, mut open) = self.open_path(client, path.clone(), kind)?
        else {
            return None;
        };
        open.disposition = match kind {
            ModelFileKind::File => CreateDisposition::OVERWRITE_IF,
            ModelFileKind::Directory => CreateDisposition::OPEN_IF,
        };
        self.append_step(client, ClientCommand::Open(handle, open), StepPacing::Overlap);
        Some(PendingChange { rival, probes: vec![(path.clone(), CreateDisposition::OPEN)], path })
    }

    /// Sends the CLOSE of an open with delete-on-close.
    fn send_deletion(&mut self, kind: ModelFileKind) -> Option<PendingChange> {
        let (rival, path) = self.open_rival_at_or_above(kind)?;
        let open = self.open_for_deletion(path.clone(), kind, true)?;
        self.append_on_handle(open, HandleOperation::Close, StepPacing::Overlap);
        Some(PendingChange { rival, probes: vec![(path.clone(), CreateDisposition::CREATE)], path })
    }

    /// Draws a path, and opens it or its directory.
    fn open_rival_at_or_above(&mut self, kind: ModelFileKind) -> Option<(ClientHandle, ModelPath)> {
        if self.percent(30) {
            let path = self.path(kind);
            return Some((self.open_rival(path.clone(), kind)?, path));
        }
        let directory = self.path(ModelFileKind::Directory);
        let rival = self.open_rival(directory.clone(), ModelFileKind::Directory)?;
        Some((rival, directory.join(if kind == ModelFileKind::File { 'a' } else { 'd' })))
    }

    fn open_rival(&mut self, path: ModelPath, kind: ModelFileKind) -> Option<ClientHandle> {
        let delete_on_close = self.random.bool();
        self.open_for_deletion(path, kind, delete_on_close)
    }

    /// Opens or creates a file with DELETE access. None if the open fails or waits.
    fn open_for_deletion(
        &mut self,
        path: ModelPath,
        kind: ModelFileKind,
        delete_on_close: bool,
    ) -> Option<ClientHandle> {
        // The directory of the history must stay.
        path.parent()?;
        let client = self.random.choice(self.clients.connected.iter().copied())?;
        let ClientCommand::Open(handle, mut open) = self.open_path(client, path, kind)? else {
            return None;
        };
        open.disposition = CreateDisposition::OPEN_IF;
        open.access |= AccessMask::DELETE;
        open.share = ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE;
        open.delete_on_close = delete_on_close;
        open.app_instance = None;
        // The change would wait for the break of a cached handle, and not for the storage.
        open.caching = CachingRequest::None;
        self.append_step(client, ClientCommand::Open(handle, open), StepPacing::Settle);
        self.model.path_of(handle).map(|_| (client, handle))
    }

    fn overtake(&mut self, change: &PendingChange) {
        // Time for the server to decide the change.
        self.steps.push(HistoryStep::Pause(Duration::from_micros(self.random.u64(500..10_000))));
        if self.percent(30) {
            self.probe(change);
        }
        if let Some(command) = self.rival_command(change) {
            self.append_step(change.rival.0, command, StepPacing::AwaitResponse);
        }
        self.probe(change);
    }

    /// A request whose result may depend on the change, or decide that of the change.
    fn rival_command(&mut self, change: &PendingChange) -> Option<ClientCommand> {
        let (client, handle) = change.rival;
        let operation = match self.random.u8(..8) {
            0 => return Some(self.leave_command(client)),
            1 => return self.open_path(client, change.path.parent()?, ModelFileKind::Directory),
            2 | 3 => HandleOperation::SetDeletePending(self.percent(75)),
            4 | 5 => {
                let kind = self.clients.handles.get(&handle)?.request.kind;
                HandleOperation::Rename { to: self.path(kind), replace: self.random.bool() }
            }
            6 => HandleOperation::Close,
            _ => HandleOperation::Query,
        };
        Some(ClientCommand::OnHandle(handle, operation))
    }

    fn probe(&mut self, change: &PendingChange) {
        let (path, disposition) = self.pick(&change.probes);
        self.open_by_any_client(path, StepPacing::AwaitResponse, |open| {
            open.disposition = disposition;
        });
    }

    fn append_on_handle(
        &mut self,
        (client, handle): ClientHandle,
        operation: HandleOperation,
        pace: StepPacing,
    ) {
        self.append_step(client, ClientCommand::OnHandle(handle, operation), pace);
    }
}
