//! Draws requests whose file or directory loses its name while they are under way.

use holdfast_proto::types::{AccessMask, CreateDisposition};

use super::HistoryGenerator;
use super::profile::HistoryFocus;
use crate::history::{ClientCommand, HandleState, StepPacing};
use crate::operation::{
    HandleOperation, HistoryClientId, HistoryHandleId, ModelFileKind, OpenParameters,
};
use crate::path::ModelPath;

impl HistoryGenerator<'_> {
    /// Perhaps sends an open of a file, renames or deletes that file, and opens what it has become. If the first request is
    /// slow, it must not disturb the later ones.
    pub(super) fn maybe_race_for_name(&mut self) {
        if !self.begins_race(40) {
            return;
        }
        let Some((client, handle, mut path)) = self.open_that_may_delete() else { return };
        let overwrites = self.random.bool();
        self.open_by_any_client(path.clone(), StepPacing::Overlap, |open| {
            if overwrites {
                open.disposition = CreateDisposition::OVERWRITE_IF;
            }
        });
        let changes = if self.percent(75) {
            path = self.path(ModelFileKind::File);
            vec![HandleOperation::Rename { to: path.clone(), replace: true }]
        } else {
            vec![HandleOperation::SetDeletePending(true), HandleOperation::Close]
        };
        for change in changes {
            let command = ClientCommand::OnHandle(handle, change);
            self.append_step(client, command, StepPacing::AwaitResponse);
        }
        self.open_by_any_client(path, StepPacing::AwaitResponse, |open| {
            open.disposition = CreateDisposition::OPEN_IF;
        });
        self.append_step(client, ClientCommand::Echo, StepPacing::Settle);
    }

    /// Perhaps deletes a new directory while a file is created in it. Only one of them may succeed.
    pub(super) fn maybe_race_for_empty_directory(&mut self) {
        if !self.begins_race(20) {
            return;
        }
        let Some(client) = self.random.choice(self.clients.connected.iter().copied()) else {
            return;
        };
        let directory = self.path(ModelFileKind::Directory);
        let Some(ClientCommand::Open(handle, mut open)) =
            self.open_path(client, directory.clone(), ModelFileKind::Directory)
        else {
            return;
        };
        open.disposition = CreateDisposition::CREATE;
        open.access |= AccessMask::DELETE;
        open.delete_on_close = self.random.bool();
        let deletion = match open.delete_on_close {
            true => HandleOperation::Close,
            false => HandleOperation::SetDeletePending(true),
        };
        self.append_step(client, ClientCommand::Open(handle, open), StepPacing::Settle);
        if self.model.path_of(handle).is_none() {
            return;
        }
        self.open_by_any_client(directory.join('a'), StepPacing::Overlap, |open| {
            open.disposition = CreateDisposition::OPEN_IF;
        });
        self.append_step(client, ClientCommand::OnHandle(handle, deletion), StepPacing::Settle);
        self.append_step(
            client,
            ClientCommand::OnHandle(handle, HandleOperation::Close),
            StepPacing::Settle,
        );
    }

    fn begins_race(&mut self, percent: u8) -> bool {
        self.profile.focus == HistoryFocus::NameRaces
            && self.clients.requests.is_empty()
            && self.percent(percent)
    }

    /// An open of a file with DELETE access, with its client and its present name.
    fn open_that_may_delete(&mut self) -> Option<(HistoryClientId, HistoryHandleId, ModelPath)> {
        let opens = self.clients.handles.iter().filter(|(_, handle)| {
            handle.state == HandleState::Open
                && handle.request.kind == ModelFileKind::File
                && handle.request.access.contains(AccessMask::DELETE)
        });
        let opens =
            opens.filter_map(|(id, handle)| Some((handle.client, *id, self.model.path_of(*id)?)));
        self.random.choice(opens.collect::<Vec<_>>())
    }

    pub(super) fn open_by_any_client(
        &mut self,
        path: ModelPath,
        pace: StepPacing,
        adjust: impl FnOnce(&mut OpenParameters),
    ) {
        if let Some(client) = self.random.choice(self.clients.connected.iter().copied())
            && let Some(ClientCommand::Open(handle, mut open)) =
                self.open_path(client, path, ModelFileKind::File)
        {
            adjust(&mut open);
            self.append_step(client, ClientCommand::Open(handle, open), pace);
        }
    }
}
