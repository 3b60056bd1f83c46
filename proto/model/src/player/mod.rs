//! Plays a history on a server, and has it judged.

mod connections;
mod ending;
mod probe;
mod recycle_bin;
mod requests;
mod responses;
mod target;
mod transcript;
mod workspace;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::NtStatus;
use tokio::time::{Instant, sleep, timeout};

use crate::deviation::ModelTolerances;
use crate::event::{HistoryEvent, HistoryRequestId, ModelResponse, SentCompound, ServerMessage};
use crate::history::{ClientCommand, ClientTracker, History, HistoryStep, StepPacing};
use crate::judge::{JudgeRejection, SearchLimits, ServerActivity};
use crate::operation::{ClientOperation, HistoryClientId};
pub use connections::SessionPool;
use connections::{ClientConnections, ConnectionEvent};
use requests::WireCodec;
pub use target::{ConnectError, PlayerTimeouts, TargetServer, TargetShare};
pub use transcript::HistoryViolation;
use transcript::{HistoryTranscript, SuspectedViolation};
pub use workspace::{DirectorySession, WorkspaceError};

/// Limits of the exhaustive search: at first, and before a history is given up.
const QUICK_REVIEW: SearchLimits = SearchLimits { states: 5_000, ..THOROUGH_REVIEW };
const THOROUGH_REVIEW: SearchLimits =
    SearchLimits { states: 100_000, duration: Duration::from_secs(30) };
/// With this many unanswered requests, clients acknowledge breaks without a step of the history. It can lack those
/// steps if the server has made other choices than the generator.
const UNANSWERED_MAX: usize = 6;
/// The pause before a client tries the next node.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The judgement of one history.
#[derive(Debug)]
pub enum HistoryVerdict {
    Passed,
    Violated(HistoryViolation),
    /// The history proves nothing.
    Undecided(UndecidedReason),
}

/// Why a history was not decided.
#[derive(Debug, thiserror::Error)]
pub enum UndecidedReason {
    #[error("the search for an order of the requests is too large")]
    TooManyStates,
    #[error("it took so long that the server's timeouts may have run out")]
    TooSlow,
    #[error("the server has run out of file descriptors")]
    OutOfDescriptors,
    #[error(transparent)]
    NoSession(ConnectError),
}

#[derive(Debug)]
pub struct HistoryOutcome {
    pub verdict: HistoryVerdict,
    /// Responses that the judge has accepted.
    pub operations: usize,
    /// Connections that have failed.
    pub failures: usize,
}

/// Plays a history in `directory`, which must be empty. At the end the clients close all opens and read every file.
pub async fn play(
    history: &History,
    target: &TargetServer,
    directory: &str,
    tolerances: &ModelTolerances,
    pool: &mut SessionPool,
) -> HistoryOutcome {
    let codec = WireCodec::new(target, directory, history.block_size);
    let mut player = HistoryPlayer {
        target,
        expects_failures: tolerances.failures,
        expects_exhaustion: tolerances.scarce_descriptors,
        keeps_abandoned_connections: tolerances.server_is_holdfast,
        connections: ClientConnections::new(target, pool, codec, history),
        clients: ClientTracker::default(),
        transcript: HistoryTranscript::new(history, tolerances),
        last_logons: BTreeMap::new(),
        failed_clients: BTreeMap::new(),
        failures: 0,
        next_request: 0,
        deadline: Instant::now() + target.timeouts.history,
        last_event_at: Instant::now(),
        undecided_reason: None,
    };
    let mut previous_pace = StepPacing::Settle;
    for step in &history.steps {
        if player.is_decided() {
            break;
        }
        if let HistoryStep::Act(_, _, pace) = step {
            let begins_race = previous_pace == StepPacing::Settle && *pace == StepPacing::Overlap;
            if let Some(time_until_slow) = target.time_until_slow.filter(|_| begins_race) {
                player.receive_for(time_until_slow()).await;
            }
            previous_pace = *pace;
        }
        player.step(step).await;
        player.recover().await;
        player.limit_waiting_requests().await;
    }
    player.finish().await;
    if tolerances.recycle_bin {
        player.inspect_recycle_bin(directory, history.block_size).await;
    }
    let verdict = player.verdict(history.block_size);
    let outcome = HistoryOutcome {
        verdict,
        operations: player.transcript.judged_operations(),
        failures: player.failures,
    };
    player.release_opens().await;
    if matches!(outcome.verdict, HistoryVerdict::Passed) && player.clients.handles.is_empty() {
        player.connections.return_to_pool();
    }
    outcome
}

/// Where a client has logged on last.
#[derive(Clone, Copy)]
struct LogonTarget {
    node: u8,
    share: u8,
}

struct HistoryPlayer<'a> {
    target: &'a TargetServer,
    expects_failures: bool,
    expects_exhaustion: bool,
    /// [MS-SMB2] 3.3.4.7 lets a server send breaks on a connection whose session was replaced. Holdfast does not.
    keeps_abandoned_connections: bool,
    connections: ClientConnections<'a>,
    clients: ClientTracker,
    transcript: HistoryTranscript,
    last_logons: BTreeMap<HistoryClientId, LogonTarget>,
    /// Clients whose connection has failed, and that have not logged on again, with the calls that they will send again.
    failed_clients: BTreeMap<HistoryClientId, Vec<ClientCommand>>,
    failures: usize,
    next_request: u32,
    deadline: Instant,
    last_event_at: Instant,
    undecided_reason: Option<UndecidedReason>,
}

impl HistoryPlayer<'_> {
    /// True if no further step can change the verdict.
    fn is_decided(&self) -> bool {
        self.transcript.anomaly().is_some() || self.undecided_reason.is_some()
    }

    fn verdict(&mut self, block_size: u32) -> HistoryVerdict {
        match self.undecided_reason.take() {
            Some(undecided_reason) => HistoryVerdict::Undecided(undecided_reason),
            None => self
                .transcript
                .violation(block_size)
                .map_or(HistoryVerdict::Passed, HistoryVerdict::Violated),
        }
    }

    async fn step(&mut self, step: &HistoryStep) {
        match step {
            HistoryStep::Pause(pause) => {
                self.transcript.add_step(step.clone());
                self.receive_for(*pause).await;
            }
            HistoryStep::Act(client, command, pace) => {
                let request = HistoryRequestId(self.next_request + 1);
                self.execute(*client, command, *pace).await;
                match pace {
                    StepPacing::Settle => self.settle(None).await,
                    StepPacing::AwaitResponse => self.settle(Some(request)).await,
                    StepPacing::Overlap => {}
                }
            }
        }
        if self.transcript.anomaly().is_some() {
            self.examine_anomaly().await;
        }
        // The time that it takes to confirm a violation does not excuse it.
        let is_violated = self.transcript.anomaly().is_some();
        let judged_until = if is_violated { self.last_event_at } else { Instant::now() };
        if judged_until > self.deadline && self.transcript.may_involve_timeouts() {
            self.undecided_reason.get_or_insert(UndecidedReason::TooSlow);
        }
    }

    async fn receive_for(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        while let Some(connection_event) = self.next_event_before(end).await {
            self.handle_event(connection_event);
        }
    }

    /// Acknowledges breaks while too many requests wait: the search grows exponentially with those.
    async fn limit_waiting_requests(&mut self) {
        while self.clients.requests.len() >= UNANSWERED_MAX
            && !self.is_decided()
            && let Some((client, handle)) = self.clients.open_with_break()
        {
            let acknowledge = ClientCommand::Acknowledge { handle, give_up: false };
            self.step(&HistoryStep::Act(client, acknowledge, StepPacing::Settle)).await;
            self.recover().await;
        }
    }

    /// Carries out a command, if it makes sense now.
    async fn execute(
        &mut self,
        client: HistoryClientId,
        command: &ClientCommand,
        pace: StepPacing,
    ) {
        let step = HistoryStep::Act(client, command.clone(), pace);
        match command {
            ClientCommand::LogOn { node, share } => {
                self.transcript.add_step(step);
                self.log_on(client, LogonTarget { node: *node, share: *share }).await;
            }
            ClientCommand::Drop if self.clients.connected.contains(&client) => {
                self.transcript.add_step(step);
                self.record_departure(client);
                self.connections.close(client);
                self.record(HistoryEvent::Disconnected(client));
            }
            ClientCommand::Cancel(handle) => {
                let mut requests = self.clients.cancellable_requests(*handle);
                requests.retain(|_| {
                    self.clients.handles.get(handle).is_some_and(|it| it.client == client)
                });
                if !requests.is_empty() {
                    self.transcript.add_step(step);
                }
                for id in requests {
                    self.record(HistoryEvent::Cancelled(client, id));
                    self.connections.cancel(client, id);
                }
            }
            ClientCommand::Compound(handle, compound) => {
                if let Some(operations) = self.clients.compound_for(client, *handle, compound) {
                    self.transcript.add_step(step);
                    self.send_compound(client, &operations, compound.is_related).await;
                }
            }
            _ => {
                let server = self.transcript.judge.any_state();
                let Some(operation) = self.clients.operation_for(client, command, server) else {
                    return;
                };
                self.transcript.add_step(step);
                if matches!(operation, ClientOperation::LogOff | ClientOperation::DisconnectTree) {
                    self.record_departure(client);
                }
                let id = self.submit(client, operation.clone());
                if self.clients.uses_old_file_id(command) {
                    self.record(HistoryEvent::UsedOldFileId(id));
                }
                self.connections.send(client, id, &operation, command, &self.clients).await;
            }
        }
    }

    async fn send_compound(
        &mut self,
        client: HistoryClientId,
        operations: &[ClientOperation],
        is_related: bool,
    ) {
        let first = HistoryRequestId(self.next_request + 1);
        for operation in operations {
            self.submit(client, operation.clone());
        }
        let compound =
            SentCompound { first, last: HistoryRequestId(self.next_request), is_related };
        self.record(HistoryEvent::Compounded(compound));
        self.connections.send_compound(client, compound, operations, &self.clients).await;
    }

    /// A client that leaves its connection never learns whether it had failed before.
    fn record_departure(&mut self, client: HistoryClientId) {
        if self.expects_failures && self.clients.connected.contains(&client) {
            self.transcript.suspect_failure(client);
        }
    }

    fn submit(&mut self, client: HistoryClientId, operation: ClientOperation) -> HistoryRequestId {
        self.next_request += 1;
        let id = HistoryRequestId(self.next_request);
        self.record(HistoryEvent::Sent(client, id, operation));
        id
    }

    fn record(&mut self, event: HistoryEvent) {
        self.last_event_at = Instant::now();
        self.clients.observe(&event);
        self.transcript.add_event(event);
    }

    async fn log_on(&mut self, client: HistoryClientId, mut logon: LogonTarget) {
        self.record_departure(client);
        self.failed_clients.remove(&client);
        let share = self.target.share(logon.share.into()).kind;
        let id = self.submit(client, ClientOperation::LogOn { share });
        while let Err(error) =
            self.connections.log_on(client, logon.node.into(), logon.share.into()).await
        {
            if !self.expects_failures || Instant::now() > self.deadline {
                self.undecided_reason.get_or_insert(UndecidedReason::NoSession(error));
                return;
            }
            logon.node = logon.node.wrapping_add(1);
            sleep(RETRY_PAUSE).await;
        }
        if !self.keeps_abandoned_connections {
            self.connections.close_abandoned();
        }
        self.last_logons.insert(client, logon);
        self.record(HistoryEvent::Received(
            client,
            ServerMessage::Response(id, ModelResponse::SUCCESS),
        ));
    }

    /// Receives messages until the server owes none, or until the request `awaited` is not outstanding.
    async fn settle(&mut self, awaited: Option<HistoryRequestId>) {
        let limits = self.target.timeouts;
        while !self.is_decided() && awaited.is_none_or(|id| self.clients.requests.contains_key(&id))
        {
            let awaits_interim = self.connections.awaits_interim_response();
            let activity = if awaits_interim {
                ServerActivity::Busy
            } else {
                self.transcript.judge.activity()
            };
            let connection_event = match activity {
                ServerActivity::Idle => None,
                ServerActivity::Uncertain => {
                    self.next_event_before(Instant::now() + limits.grace).await
                }
                ServerActivity::Busy if awaits_interim => {
                    self.next_event_before(Instant::now() + limits.response).await
                }
                ServerActivity::Busy => self.await_owed_message().await,
            };
            match connection_event {
                Some(connection_event) => self.handle_event(connection_event),
                None if !awaits_interim && self.transcript.judge.assume_quiescent() => return,
                None if awaits_interim && !self.expects_failures => {
                    self.transcript.add_anomaly(SuspectedViolation::Protocol(
                        "a CHANGE_NOTIFY gets no interim response".to_owned(),
                    ))
                }
                None => self.transcript.add_anomaly(SuspectedViolation::Silence),
            }
        }
    }

    /// Waits for a message that the likely states demand. Other states may demand none, and end the wait early.
    async fn await_owed_message(&mut self) -> Option<ConnectionEvent> {
        let limits = self.target.timeouts;
        let started_at = Instant::now();
        let soon = self.next_event_before(started_at + limits.grace * 10).await;
        if soon.is_some() || self.transcript.judge.assume_quiescent() {
            return soon;
        }
        let later = self.next_event_before(started_at + limits.response / 10).await;
        if later.is_some() || self.transcript.review(QUICK_REVIEW).is_ok() {
            return later;
        }
        self.next_event_before(started_at + limits.response).await
    }

    /// Decides whether a suspected violation is a violation. It may be none: the judge has followed only likely
    /// states, messages may be in flight, and connections may have failed.
    async fn examine_anomaly(&mut self) {
        let limits = self.target.timeouts;
        let mut review = self.review_when_quiet(limits.grace * 4, QUICK_REVIEW).await;
        if review.is_err() && self.expects_failures {
            self.find_failed_connections().await;
            review = self.review_when_quiet(limits.grace * 4, QUICK_REVIEW).await;
        }
        if review.is_err() && self.expects_failures {
            // A node may answer an ECHO although it cannot serve. Only a notification can be missing after this.
            let waiting: BTreeSet<HistoryClientId> =
                self.clients.requests.values().map(|(client, _)| *client).collect();
            waiting.into_iter().for_each(|client| self.fail_connection(client));
            review = self.review_when_quiet(limits.grace, QUICK_REVIEW).await;
        }
        let quiet_time = if self.expects_failures { limits.history / 3 } else { limits.response };
        if review == Err(JudgeRejection::TooManyStates) {
            review = self.review_when_quiet(limits.response / 10, THOROUGH_REVIEW).await;
        }
        // A message that is only late also makes the events impossible, so no violation is reported without this wait.
        if review == Err(JudgeRejection::Impossible) {
            review = self.review_when_quiet(quiet_time, THOROUGH_REVIEW).await;
        }
        if review == Err(JudgeRejection::TooManyStates) {
            self.undecided_reason = Some(UndecidedReason::TooManyStates);
        }
    }

    async fn review_when_quiet(
        &mut self,
        quiet_time: Duration,
        limits: SearchLimits,
    ) -> Result<(), JudgeRejection> {
        while let Some(connection_event) = self.next_event_before(Instant::now() + quiet_time).await
        {
            self.handle_event(connection_event);
        }
        self.transcript.review(limits)
    }

    async fn next_event_before(&mut self, end: Instant) -> Option<ConnectionEvent> {
        timeout(end.saturating_duration_since(Instant::now()), self.connections.next_event())
            .await
            .ok()
    }

    fn handle_event(&mut self, connection_event: ConnectionEvent) {
        match connection_event {
            ConnectionEvent::Event(HistoryEvent::Received(
                client,
                ServerMessage::Response(_, ModelResponse::Status(status)),
            )) if self.expects_failures && is_failure(status) => {
                self.fail_connection(client);
            }
            ConnectionEvent::Event(event) => {
                if self.expects_exhaustion && is_exhaustion(&event, &self.clients) {
                    self.undecided_reason.get_or_insert(UndecidedReason::OutOfDescriptors);
                }
                let client_that_left = match &event {
                    HistoryEvent::Received(client, _)
                        if !self.clients.connected.contains(client) =>
                    {
                        Some(*client)
                    }
                    _ => None,
                };
                self.record(event);
                if let Some(client) = client_that_left {
                    // The end of the connection would close whatever a TREE_DISCONNECT has left open.
                    self.connections.close_later(client);
                }
            }
            ConnectionEvent::Closed(client) if self.expects_failures => {
                self.fail_connection(client)
            }
            // The connection of a session that ends is closed at the first response without a valid signature.
            ConnectionEvent::Closed(client) if !self.clients.connected.contains(&client) => {
                self.connections.close(client);
                self.record(HistoryEvent::Disconnected(client));
            }
            ConnectionEvent::Closed(client) => {
                self.connections.close(client);
                self.clients.observe(&HistoryEvent::Disconnected(client));
                let description = format!("the server has closed the connection of {client}");
                self.transcript.add_anomaly(SuspectedViolation::Protocol(description));
            }
            ConnectionEvent::BadMessage(description) => {
                self.transcript.add_anomaly(SuspectedViolation::Protocol(description));
            }
        }
    }

    /// Gives up a client's connection, because it has failed or may have.
    fn fail_connection(&mut self, client: HistoryClientId) {
        self.connections.close(client);
        self.transcript.suspect_failure(client);
        self.failed_clients.insert(client, self.clients.calls_under_way(client));
        self.record(HistoryEvent::Disconnected(client));
        self.failures += 1;
    }

    /// Sends an ECHO on each connection, and gives up those on which it is not answered.
    async fn find_failed_connections(&mut self) {
        for client in self.clients.connected.clone() {
            self.execute(client, &ClientCommand::Echo, StepPacing::Overlap).await;
        }
        let end = Instant::now() + self.target.timeouts.response;
        let find_unresponsive = |clients: &ClientTracker| {
            let mut requests = clients.requests.values();
            requests
                .find(|(_, operation)| *operation == ClientOperation::Echo)
                .map(|(client, _)| *client)
        };
        while let Some(client) = find_unresponsive(&self.clients) {
            match self.next_event_before(end).await {
                Some(connection_event) => self.handle_event(connection_event),
                None => self.fail_connection(client),
            }
        }
    }

    /// Brings the clients whose connections have failed to the next node, reclaims their opens, and resends the calls of Macs.
    async fn recover(&mut self) {
        while !self.is_decided()
            && let Some((client, calls)) = self.failed_clients.pop_first()
        {
            let LogonTarget { node, share } = self.last_logons[&client];
            let log_on = ClientCommand::LogOn {
                node: node.wrapping_add(1) % self.target.nodes.len() as u8,
                share,
            };
            self.step(&HistoryStep::Act(client, log_on, StepPacing::Settle)).await;
            let reclaims = self.clients.handles.keys().copied().map(ClientCommand::Reclaim);
            for command in Vec::from_iter(reclaims.chain(calls)) {
                self.step(&HistoryStep::Act(client, command, StepPacing::Settle)).await;
            }
        }
    }
}

/// True for the response to a request that has met a limit. A reconnect is then told to try again.
fn is_exhaustion(event: &HistoryEvent, clients: &ClientTracker) -> bool {
    let HistoryEvent::Received(_, ServerMessage::Response(id, ModelResponse::Status(status))) =
        event
    else {
        return false;
    };
    let is_reconnect =
        matches!(clients.requests.get(id), Some((_, ClientOperation::Reconnect(..))));
    *status == NtStatus::INSUFFICIENT_RESOURCES
        || is_reconnect && *status == NtStatus::FILE_NOT_AVAILABLE
}

/// True if a status says that the node cannot serve the client, and not the outcome of the request.
fn is_failure(status: NtStatus) -> bool {
    status.is_session_gone() || status.is_not_now() && status != NtStatus::FILE_NOT_AVAILABLE
}
