//! Draws histories. The generator follows the model, so that most commands find what they need.

mod commands;
mod compounds;
mod departures;
mod locks;
mod macs;
mod metadata;
mod name_races;
mod overtaken_changes;
mod pipelining;
mod profile;
mod prologues;
mod race_rounds;
mod takeovers;

use std::time::Duration;

use super::clients::TrackedHandle;
use super::{
    ClientCommand, ClientTracker, CompoundCommand, HandleState, History, HistoryStep,
    ServerFeatures, StepPacing,
};
use crate::deviation::ModelTolerances;
use crate::event::{HistoryEvent, HistoryRequestId};
use crate::model::ServerModel;
use crate::operation::{
    ClientOperation, HandleOperation, HistoryClientId, HistoryHandleId, OpenParameters, ShareKind,
};
use crate::path::ModelPath;
use fastrand::Rng;
use macs::MacClients;
use profile::{GeneratorProfile, HistoryFocus};
use prologues::PROLOGUE_CLIENTS;
pub use race_rounds::RACE_HEAD_START;

/// Requests that overlap at most.
const BURST_MAX: usize = 4;
/// Requests that wait at most. The search grows with the factorial of those that one acknowledgement wakes.
const WAITING_MAX: usize = 4;
/// What a history consists of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GenerationMode {
    /// Each request is sent when the server has settled.
    Stepwise,
    /// Requests overlap.
    Concurrent,
    /// Several requests in a row overtake one that the server must be made to serve slowly.
    Races,
}

impl GenerationMode {
    /// Stepwise and concurrent in turn.
    pub fn of_seed(seed: u64) -> GenerationMode {
        if seed.is_multiple_of(2) { GenerationMode::Stepwise } else { GenerationMode::Concurrent }
    }
}

/// The server for which a history is drawn.
#[derive(Clone, Debug)]
pub struct ServerTopology {
    pub nodes: u8,
    /// All shares have the same directory.
    pub shares: Vec<ShareKind>,
    pub features: ServerFeatures,
    /// Some clients may be Macs. Only Holdfast is known to serve them as the model demands.
    pub allows_macs: bool,
}

struct HistoryGenerator<'a> {
    random: Rng,
    /// Decides about compounds and channels.
    framing_random: Rng,
    topology: &'a ServerTopology,
    profile: GeneratorProfile,
    /// The share of each client.
    shares: Vec<u8>,
    /// None if no client is a Mac.
    macs: Option<MacClients>,
    model: ServerModel,
    clients: ClientTracker,
    steps: Vec<HistoryStep>,
    /// The paths of the steps since the server has last settled. Further steps prefer them, so that they race.
    burst_paths: Vec<ModelPath>,
    next_handle: u16,
    next_request: u32,
}

/// The history of a seed. Equal arguments give equal histories.
pub fn generate(seed: u64, mode: GenerationMode, topology: &ServerTopology) -> History {
    let mut random = Rng::with_seed(seed);
    let mut framing_random = Rng::with_seed(seed.rotate_left(41));
    let profile = GeneratorProfile::draw(&mut random, topology)
        .with_random_focus(&mut Rng::with_seed(!seed), topology)
        .with_random_metadata(&mut Rng::with_seed(seed.reverse_bits()), topology)
        .with_random_races(&mut Rng::with_seed(seed.swap_bytes()))
        .with_random_pipelining(&mut Rng::with_seed(seed.rotate_left(23)), topology)
        .with_random_framing(&mut framing_random, topology);
    let share_count = topology.shares.len() as u8;
    let ordinary_share = topology.shares.iter().position(|share| !share.continuously_available);
    let available_share = topology.shares.iter().position(|share| share.continuously_available);
    let usual_share = match (available_share, ordinary_share) {
        (Some(share), _) if profile.focus == HistoryFocus::Takeovers => share as u8,
        (_, Some(share)) if profile.favours_one_node && random.u8(..4) > 0 => share as u8,
        _ => random.u8(..share_count),
    };
    let is_mixed = random.u8(..4) == 0;
    let clients_min = if profile.prologue.is_some() { PROLOGUE_CLIENTS } else { 2 };
    let shares = (0..random.usize(clients_min..=5))
        .map(|_| if is_mixed { random.u8(..share_count) } else { usual_share })
        .collect();
    let block_size = if random.u8(..4) == 0 { 1024 } else { 1 };
    let mut generator = HistoryGenerator {
        random,
        framing_random,
        topology,
        profile,
        shares,
        macs: MacClients::draw(Rng::with_seed(seed.rotate_left(7)), topology),
        model: ServerModel::default(),
        clients: ClientTracker::default(),
        steps: Vec::new(),
        burst_paths: Vec::new(),
        next_handle: 1,
        next_request: 0,
    };
    if let Some(prologue) = generator.profile.prologue {
        generator.play_prologue(prologue);
    }
    for client in generator.clients.connected.len()..generator.shares.len() {
        generator.log_on(HistoryClientId(client as u8));
    }
    match mode {
        GenerationMode::Stepwise => generator.generate_steps(0),
        GenerationMode::Concurrent => generator.generate_steps(60),
        GenerationMode::Races => generator.generate_race_rounds(),
    }
    History { block_size, steps: generator.steps }
}

impl HistoryGenerator<'_> {
    fn percent(&mut self, percent: u8) -> bool {
        self.random.u8(..100) < percent
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.random.usize(..items.len())].clone()
    }

    fn new_handle(&mut self) -> HistoryHandleId {
        self.next_handle += 1;
        HistoryHandleId(self.next_handle - 1)
    }

    fn generate_steps(&mut self, overlap_percent: u8) {
        let mut length = self.steps.len() + self.random.usize(30..120);
        let mut burst = 0;
        // Attempts fail if the profile allows nothing that makes sense now.
        for _ in 0..length * 20 {
            if self.steps.len() >= length {
                break;
            }
            if self.percent(self.profile.pause_percent) {
                // Servers have timers of some ten milliseconds, and races take microseconds.
                let micros = if burst > 0 {
                    self.random.u64(50..3_000)
                } else {
                    self.random.u64(10..150) * 1_000
                };
                self.steps.push(HistoryStep::Pause(Duration::from_micros(micros)));
            }
            if self.maybe_log_on_again() {
                burst = 0;
                continue;
            }
            if burst == 0 {
                self.burst_paths.clear();
                length += self.maybe_lock_batches();
                self.maybe_change_node_with_opens();
                length += self.maybe_reconnect_mac(overlap_percent > 0);
                if overlap_percent > 0 {
                    self.maybe_race_for_name();
                    self.maybe_race_for_empty_directory();
                    self.maybe_leave_during_request();
                    self.maybe_overtake_change();
                    self.maybe_close_during_requests();
                    self.maybe_set_time_during_write();
                }
            }
            let Some((client, command)) = self.next_command() else { continue };
            let is_listing = command.is_listing();
            if is_listing && burst > 0 {
                continue;
            }
            let pace = if burst > 0 && self.percent(self.profile.overtake_percent) {
                StepPacing::AwaitResponse
            } else if !is_listing && burst + 1 < BURST_MAX && self.percent(overlap_percent) {
                StepPacing::Overlap
            } else {
                StepPacing::Settle
            };
            let path = self.path_of(&command);
            if self.append_step(client, command, pace) {
                match pace {
                    StepPacing::Settle => burst = 0,
                    StepPacing::AwaitResponse => {}
                    StepPacing::Overlap => burst += 1,
                }
                self.burst_paths.extend(path);
            }
        }
    }

    /// A random command, or a reaction to what has happened. None if the draw has found nothing to do.
    fn next_command(&mut self) -> Option<(HistoryClientId, ClientCommand)> {
        self.interfering_open()
            .or_else(|| self.react_to_break_or_loss())
            .or_else(|| self.random_command())
            .filter(|(_, command)| self.has_room_for(command))
            .map(|(client, command)| (client, self.maybe_compound(client, command)))
    }

    /// The name that a command opens or gives to a file, or else the name of its open.
    fn path_of(&self, command: &ClientCommand) -> Option<ModelPath> {
        match command {
            ClientCommand::Open(_, OpenParameters { path, .. })
            | ClientCommand::Stat(_, path)
            | ClientCommand::OnHandle(
                _,
                HandleOperation::Rename { to: path, .. } | HandleOperation::Link(path),
            ) => Some(path.clone()),
            ClientCommand::Compound(_, CompoundCommand { open: Some(open), .. }) => {
                Some(open.path.clone())
            }
            ClientCommand::OnHandle(handle, _) | ClientCommand::Compound(handle, _) => {
                self.model.path_of(*handle)
            }
            _ => None,
        }
    }

    /// False if the command could make one waiting request too many.
    fn has_room_for(&self, command: &ClientCommand) -> bool {
        let ends_waits = matches!(
            command,
            ClientCommand::Acknowledge { .. }
                | ClientCommand::Cancel(_)
                | ClientCommand::Drop
                | ClientCommand::Reclaim(_)
                | ClientCommand::OnHandle(_, HandleOperation::Close | HandleOperation::Unlock(..))
        );
        ends_waits || self.clients.requests.len() < WAITING_MAX
    }

    /// Perhaps logs a client on that is away.
    fn maybe_log_on_again(&mut self) -> bool {
        let client = HistoryClientId(self.random.u8(..self.shares.len() as u8));
        let returns = !self.clients.connected.contains(&client) && self.percent(60);
        if returns {
            self.log_on(client);
        }
        returns
    }

    /// Perhaps what a client does about a break, or about an open that it has lost.
    fn react_to_break_or_loss(&mut self) -> Option<(HistoryClientId, ClientCommand)> {
        let needs_reaction = |(id, handle): &(&HistoryHandleId, &TrackedHandle)| {
            self.clients.connected.contains(&handle.client)
                && match handle.state {
                    HandleState::Open => self.clients.is_breaking(**id),
                    HandleState::Unanswered | HandleState::Disconnected => true,
                    HandleState::Opening => false,
                }
        };
        let handles = self.clients.handles.iter().filter(needs_reaction);
        let handles: Vec<_> =
            handles.map(|(id, handle)| (*id, handle.client, handle.state)).collect();
        if handles.is_empty() || !self.percent(self.profile.prompt_percent) {
            return None;
        }
        let (handle, client, state) = self.pick(&handles);
        let command = match state {
            HandleState::Open if self.percent(25) => {
                ClientCommand::OnHandle(handle, HandleOperation::Close)
            }
            HandleState::Open => ClientCommand::Acknowledge { handle, give_up: self.percent(15) },
            _ => ClientCommand::Reclaim(handle),
        };
        Some((client, command))
    }

    fn log_on(&mut self, client: HistoryClientId) {
        let node = match self.percent(self.profile.home_node_percent) {
            true => self.profile.home_node,
            false => self.random.u8(..self.topology.nodes),
        };
        let share = self.shares[usize::from(client.0)];
        self.append_step(client, ClientCommand::LogOn { node, share }, StepPacing::Settle);
    }

    /// Appends a step and predicts what it causes. False if it makes no sense now.
    fn append_step(
        &mut self,
        client: HistoryClientId,
        command: ClientCommand,
        pace: StepPacing,
    ) -> bool {
        let command = self.adapt_to_mac(client, command);
        let command = self.maybe_pipelined(command);
        match &command {
            ClientCommand::LogOn { share, .. } => {
                let share = self.topology.shares[usize::from(*share)];
                self.submit(client, ClientOperation::LogOn { share });
            }
            ClientCommand::Drop => {
                self.clients.observe(&HistoryEvent::Disconnected(client));
                self.model.disconnect(client);
            }
            ClientCommand::Cancel(handle) => {
                for id in self.clients.cancellable_requests(*handle) {
                    self.model.cancel(id);
                }
            }
            ClientCommand::Compound(handle, compound) => {
                if !self.submit_compound(client, *handle, compound) {
                    return false;
                }
            }
            _ => match self.clients.operation_for(client, &command, &self.model) {
                Some(operation) => self.submit(client, operation),
                None => return false,
            },
        }
        let tolerances = ModelTolerances::of_holdfast();
        while let Some(outcomes) = self.model.due_step(&tolerances) {
            self.model = self.pick(&outcomes);
        }
        for (client, message) in self.model.take_outbox() {
            self.clients.observe(&HistoryEvent::Received(client, message));
        }
        self.steps.push(HistoryStep::Act(client, command, pace));
        true
    }

    fn submit(&mut self, client: HistoryClientId, operation: ClientOperation) {
        let id = HistoryRequestId(self.next_request);
        self.next_request += 1;
        self.clients.observe(&HistoryEvent::Sent(client, id, operation.clone()));
        self.model.submit(client, id, operation);
    }
}
