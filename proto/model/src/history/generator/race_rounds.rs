//! Draws histories that consist of races: in each round, several requests in a row overtake one that is slow.

use std::time::Duration;

use holdfast_proto::types::{AccessMask, CreateDisposition, ShareAccess};

use super::HistoryGenerator;
use crate::deviation::ModelTolerances;
use crate::event::{HistoryRequestId, ModelResponse, ServerMessage};
use crate::history::{ClientCommand, HistoryStep, ServerFeature, StepPacing};
use crate::model::ServerModel;
use crate::operation::{HandleOperation, HistoryClientId, ModelFileKind};
use crate::path::ModelPath;

/// The time between the slow request of a round and the first request that overtakes it.
pub const RACE_HEAD_START: Duration = Duration::from_millis(40);
/// The time for each overtaking request. Waiting for its response would end the race if it waits for the slow one.
const OVERTAKE_TIME: Duration = Duration::from_millis(16);
/// Rounds of a history. Races rarely shrink, so their histories have to be short.
const ROUNDS: usize = 4;
/// Commands that are drawn for one step before it is left out.
const ATTEMPTS_MAX: usize = 40;
/// How likely an overtaking request is accepted although it concerns none of the round's paths.
const UNRELATED_PERCENT: u8 = 15;
/// The paths that are open when a round begins. `a` and `b` are files, the others directories.
const SCENES: [&[&str]; 8] = [
    &["a"],
    &["a", "a"],
    &["a", "a", "b"],
    &[".", "a", "a"],
    &["d"],
    &["d", "d", "a"],
    &["d", "d/a"],
    &["d", "e", "d/d"],
];

impl HistoryGenerator<'_> {
    pub(super) fn generate_race_rounds(&mut self) {
        self.profile.favour_races(&mut self.random);
        let scene = self.pick(&SCENES);
        for _ in 0..ROUNDS {
            self.set_scene(scene);
            self.append_race_step(StepPacing::Overlap, Self::is_worth_stalling);
            if self.percent(35) {
                self.append_race_step(StepPacing::Overlap, Self::is_worth_stalling);
            }
            self.steps.push(HistoryStep::Pause(RACE_HEAD_START));
            for position in 0..self.random.usize(3..7) {
                if position > 0 && self.percent(25) {
                    self.probe_contested_name();
                } else {
                    self.append_race_step(StepPacing::Overlap, Self::joins_race);
                }
                self.steps.push(HistoryStep::Pause(OVERTAKE_TIME));
            }
            if let Some(client) = self.clients.connected.first().copied() {
                self.append_step(client, ClientCommand::Echo, StepPacing::Settle);
            }
        }
    }

    /// Brings all clients back, and replaces most opens by ones of the scene that prevent few requests.
    fn set_scene(&mut self, scene: &[&str]) {
        for client in (0..self.shares.len() as u8).map(HistoryClientId) {
            if !self.clients.connected.contains(&client) {
                self.log_on(client);
            }
        }
        let opens: Vec<_> =
            self.clients.handles.iter().map(|(id, handle)| (handle.client, *id)).collect();
        for (client, handle) in opens {
            if self.percent(65) {
                self.append_step(
                    client,
                    ClientCommand::OnHandle(handle, HandleOperation::Close),
                    StepPacing::Settle,
                );
            }
        }
        for path in scene {
            self.open_for_scene(path.parse().expect("scenes have valid paths"));
            while let Some((client, reaction)) = self.react_to_break_or_loss()
                && self.append_step(client, reaction, StepPacing::Settle)
            {}
        }
        for _ in 0..self.random.usize(..3) {
            self.append_race_step(StepPacing::Settle, Self::is_worth_stalling);
        }
        self.burst_paths.clear();
    }

    fn open_for_scene(&mut self, mut path: ModelPath) {
        let Some(client) = self.random.choice(self.clients.connected.iter().copied()) else {
            return;
        };
        let kind = match path.names.last() {
            Some('a' | 'b') => ModelFileKind::File,
            _ => ModelFileKind::Directory,
        };
        if kind == ModelFileKind::File && self.uses(ServerFeature::Streams) && self.percent(35) {
            path.stream = Some('s');
        }
        let Some(ClientCommand::Open(handle, mut open)) = self.open_path(client, path, kind) else {
            return;
        };
        open.disposition = CreateDisposition::OPEN_IF;
        open.share = ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE;
        if !open.path.names.is_empty() && self.percent(70) {
            open.access |= AccessMask::DELETE;
            open.delete_on_close = self.percent(25);
        }
        let command = ClientCommand::Open(handle, open);
        if self.has_room_for(&command) {
            self.append_step(client, command, StepPacing::Settle);
        }
    }

    /// Appends a random command for which `is_wanted` is true. Later steps prefer its paths and their directories.
    fn append_race_step(
        &mut self,
        pace: StepPacing,
        is_wanted: fn(&mut Self, HistoryClientId, &ClientCommand) -> bool,
    ) {
        for _ in 0..ATTEMPTS_MAX {
            let Some((client, command)) = self.next_command() else { continue };
            // Opens are always possible, and would crowd out the requests that need one.
            let is_skipped = matches!(command, ClientCommand::Open(..)) && self.percent(50);
            if is_skipped || command.is_listing() || !is_wanted(self, client, &command) {
                continue;
            }
            let paths = self.affected_paths(&command);
            if self.append_step(client, command, pace) {
                if self.burst_paths.is_empty() {
                    self.burst_paths.extend(paths.iter().filter_map(ModelPath::parent));
                }
                self.burst_paths.extend(paths);
                return;
            }
        }
    }

    /// Appends a CREATE that a server can refuse from its storage alone.
    fn probe_contested_name(&mut self) {
        let named = self.burst_paths.iter().filter(|path| !path.names.is_empty());
        let Some(path) = self.random.choice(named.cloned().collect::<Vec<_>>()) else { return };
        let disposition = self.pick(&[CreateDisposition::CREATE, CreateDisposition::OPEN]);
        self.open_by_any_client(path, StepPacing::Overlap, |open| open.disposition = disposition);
    }

    /// A request that fails has few steps at which it can stall.
    fn is_worth_stalling(&mut self, client: HistoryClientId, command: &ClientCommand) -> bool {
        *command != ClientCommand::Echo && (self.percent(15) || !self.would_fail(client, command))
    }

    /// True if the model may refuse the command in its first step.
    fn would_fail(&self, client: HistoryClientId, command: &ClientCommand) -> bool {
        let Some(operation) = self.clients.operation_for(client, command, &self.model) else {
            return false;
        };
        let mut model = self.model.clone();
        model.submit(client, HistoryRequestId(self.steps.len() as u32), operation);
        let outcomes = model.due_step(&ModelTolerances::of_holdfast()).unwrap_or_default();
        outcomes.iter().flat_map(ServerModel::outbox).any(|(_, message)| {
            matches!(message, ServerMessage::Response(_, ModelResponse::Status(status)) if status.is_error())
        })
    }

    fn joins_race(&mut self, _client: HistoryClientId, command: &ClientCommand) -> bool {
        let paths = self.affected_paths(command);
        let is_contested = |path: &ModelPath| {
            let names = path.folded().names;
            self.burst_paths.iter().any(|other| {
                other.folded().names == names
                    || !other.names.is_empty() && names.starts_with(&other.folded().names)
            })
        };
        paths.is_empty() || paths.iter().any(is_contested) || self.percent(UNRELATED_PERCENT)
    }

    /// The path of a command, and the source of a rename or link.
    fn affected_paths(&self, command: &ClientCommand) -> Vec<ModelPath> {
        let source = match command {
            ClientCommand::OnHandle(
                handle,
                HandleOperation::Rename { .. } | HandleOperation::Link(_),
            ) => self.model.path_of(*handle),
            _ => None,
        };
        self.path_of(command).into_iter().chain(source).collect()
    }
}
