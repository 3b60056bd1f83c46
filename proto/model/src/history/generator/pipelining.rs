//! Draws several requests at once on one open, as real clients send them.

use std::time::Duration;

use holdfast_proto::types::CreateDisposition;

use super::HistoryGenerator;
use super::profile::CommandKind;
use crate::history::{ClientCommand, HistoryStep, ServerFeature, StepPacing};
use crate::operation::{HandleOperation, HistoryHandleId, ModelFileKind};

/// How likely a burst is a CLOSE behind other requests on its open.
const CLOSE_BURST_PERCENT: u8 = 25;
/// How likely a burst sets the last write time behind writes.
const TIME_BURST_PERCENT: u8 = 15;
/// How likely a command is for the open of an unanswered request.
const SAME_OPEN_PERCENT: u8 = 60;
/// Commands whose effect the response to a CLOSE, or an open by another client, can show.
const CHANGE_KINDS: [CommandKind; 6] = [
    CommandKind::Write,
    CommandKind::Write,
    CommandKind::Resize,
    CommandKind::Rename,
    CommandKind::Rename,
    CommandKind::Delete,
];

impl HistoryGenerator<'_> {
    /// In a history with pipelining, a command on an open does not wait for earlier ones, and a CLOSE may ask for the size.
    pub(super) fn maybe_pipelined(&mut self, command: ClientCommand) -> ClientCommand {
        match command {
            ClientCommand::OnHandle(handle, mut operation)
                if self.uses(ServerFeature::Pipelining) =>
            {
                let open = self.clients.handles.get(&handle);
                let is_file = open.is_some_and(|open| open.request.kind == ModelFileKind::File);
                if operation == HandleOperation::Close && is_file && self.random.bool() {
                    operation = HandleOperation::CloseWithSize;
                }
                if self.uses(ServerFeature::Multichannel) && self.framing_random.bool() {
                    return ClientCommand::OnSecondChannel(handle, operation);
                }
                ClientCommand::Pipelined(handle, operation)
            }
            command => command,
        }
    }

    /// Perhaps the open of the last step whose response no client has waited for.
    pub(super) fn busy_handle(&mut self) -> Option<HistoryHandleId> {
        let steps = self.steps.iter().rev().filter_map(|step| match step {
            HistoryStep::Act(_, command, pace) => Some((command, *pace)),
            HistoryStep::Pause(_) => None,
        });
        let mut burst = steps.take_while(|(_, pace)| *pace != StepPacing::Settle);
        let handle = burst.find_map(|step| match step {
            (
                ClientCommand::Pipelined(handle, _) | ClientCommand::OnSecondChannel(handle, _),
                StepPacing::Overlap,
            ) => Some(*handle),
            _ => None,
        })?;
        self.percent(SAME_OPEN_PERCENT).then_some(handle)
    }

    /// Perhaps sends changes and the CLOSE of their open, and then looks at the file. No change may succeed after that CLOSE.
    pub(super) fn maybe_close_during_requests(&mut self) {
        let is_possible = self.uses(ServerFeature::Pipelining) && self.clients.requests.is_empty();
        if !is_possible || !self.percent(CLOSE_BURST_PERCENT) {
            return;
        }
        let mut last_change = None;
        for _ in 0..self.random.u8(1..4) {
            let kind = self.pick(&CHANGE_KINDS);
            let Some((client, command @ ClientCommand::OnHandle(handle, _))) = self.on_handle(kind)
            else {
                continue;
            };
            let path = self.path_of(&command);
            if self.append_step(client, command, StepPacing::Overlap) {
                last_change = Some((client, handle, path));
            }
        }
        let Some((client, handle, path)) = last_change else { return };
        if self.random.bool() {
            // Time for the server to decide the change.
            self.steps.push(HistoryStep::Pause(Duration::from_micros(self.random.u64(100..5_000))));
        }
        let close = ClientCommand::OnHandle(handle, HandleOperation::Close);
        self.append_step(client, close, StepPacing::AwaitResponse);
        if let Some(path) = path {
            self.open_by_any_client(path, StepPacing::AwaitResponse, |open| {
                open.disposition = CreateDisposition::OPEN;
            });
        }
        self.append_step(client, ClientCommand::Echo, StepPacing::Settle);
    }

    /// Perhaps sends writes and a last write time on one open, as a program does that copies a file, and then queries the time.
    pub(super) fn maybe_set_time_during_write(&mut self) {
        let is_possible = self.uses(ServerFeature::Pipelining) && self.clients.requests.is_empty();
        if !is_possible || !self.percent(TIME_BURST_PERCENT) {
            return;
        }
        let Some((client, ClientCommand::OnHandle(handle, write))) =
            self.on_handle(CommandKind::Write)
        else {
            return;
        };
        let touch = HandleOperation::Touch(self.steps.len() as u8 | 1);
        let mut burst = [write.clone(), write, touch];
        self.random.shuffle(&mut burst);
        for operation in burst {
            self.append_step(
                client,
                ClientCommand::OnHandle(handle, operation),
                StepPacing::Overlap,
            );
        }
        self.append_step(client, ClientCommand::Echo, StepPacing::Settle);
        let query = ClientCommand::OnHandle(handle, HandleOperation::Query);
        self.append_step(client, query, StepPacing::Settle);
    }
}
