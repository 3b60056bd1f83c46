//! Draws clients that leave while one of their requests is under way.

use holdfast_proto::types::CreateDisposition;

use super::HistoryGenerator;
use super::profile::CommandKind;
use crate::history::{ClientCommand, StepPacing};
use crate::operation::{HistoryClientId, ModelFileKind};

/// Commands whose effect another client can see by an open.
const VISIBLE_KINDS: [CommandKind; 8] = [
    CommandKind::OpenFile,
    CommandKind::OpenFile,
    CommandKind::Close,
    CommandKind::Close,
    CommandKind::Rename,
    CommandKind::Delete,
    CommandKind::Write,
    CommandKind::Resize,
];

impl HistoryGenerator<'_> {
    /// Perhaps sends a request, ends its session or tree connect, and opens its file. If the request is slow, it must not
    /// take effect after the response to that end.
    pub(super) fn maybe_leave_during_request(&mut self) {
        let percent = self.profile.departure_percent;
        // Histories without departures draw no number here, so that recorded seeds keep their steps.
        if percent == 0 || !self.clients.requests.is_empty() || !self.percent(percent) {
            return;
        }
        let Some((client, command)) = self.visible_command() else { return };
        let Some(path) = self.path_of(&command) else { return };
        if !self.append_step(client, command, StepPacing::Overlap) {
            return;
        }
        let departure = self.leave_command(client);
        self.append_step(client, departure, StepPacing::AwaitResponse);
        self.open_by_any_client(path, StepPacing::AwaitResponse, |open| {
            open.disposition = CreateDisposition::OPEN;
        });
        if let Some(observer) = self.clients.connected.first().copied() {
            self.append_step(observer, ClientCommand::Echo, StepPacing::Settle);
        }
    }

    fn visible_command(&mut self) -> Option<(HistoryClientId, ClientCommand)> {
        let kind = self.pick(&VISIBLE_KINDS);
        if kind != CommandKind::OpenFile {
            return self.on_handle(kind);
        }
        let client = self.random.choice(self.clients.connected.iter().copied())?;
        let mut command = self.open(client, ModelFileKind::File)?;
        if let ClientCommand::Open(_, open) = &mut command {
            open.disposition = CreateDisposition::OVERWRITE_IF;
        }
        Some((client, command))
    }
}
