//! Plays a history on a server, and has it judged.

mod connections;
mod ending;
mod requests;
mod responses;
mod target;
mod transcript;
mod workspace;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::NtStatus;
use tokio::time::{Instant, sleep, timeout};

use crate::deviation::Tolerances;
use crate::event::{Event, Message, Reply, RequestId};
use crate::history::{Clients, Command, History, Pace, Step};
use crate::judge::{Activity, Rejection};
use crate::operation::{ClientId, Operation};
use connections::{Connections, Incident};
use requests::Codec;
pub use target::{ConnectError, Limits, Share, Target};
pub use transcript::Violation;
use transcript::{Anomaly, Transcript};
pub use workspace::{Workspace, WorkspaceError};

/// States that the exhaustive search may visit: at first, and before a history is given up.
const QUICK_REVIEW: usize = 5_000;
const THOROUGH_REVIEW: usize = 25_000;
/// The pause before a client tries the next node.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The judgement of one history.
#[derive(Debug)]
pub enum Verdict {
    Passed,
    Violated(Violation),
    /// The history proves nothing.
    Undecided(Doubt),
}

/// Why a history was not decided.
#[derive(Debug, thiserror::Error)]
pub enum Doubt {
    #[error("the search for an order of the requests is too large")]
    TooManyStates,
    #[error("it took so long that the server's timeouts may have run out")]
    TooSlow,
    #[error(transparent)]
    NoSession(ConnectError),
}

#[derive(Debug)]
pub struct Outcome {
    pub verdict: Verdict,
    /// Responses that the judge has accepted.
    pub operations: usize,
    /// Connections that have failed.
    pub failures: usize,
}

/// Plays a history in `directory`, which must be empty. At the end the clients close all opens and read every file.
pub async fn play(
    history: &History,
    target: &Target,
    directory: &str,
    tolerances: &Tolerances,
) -> Outcome {
    let codec = Codec::new(target, directory, history.block_size);
    let mut player = Player {
        target,
        expects_failures: tolerances.failures,
        connections: Connections::new(target, codec),
        clients: Clients::default(),
        transcript: Transcript::new(tolerances),
        homes: BTreeMap::new(),
        failed: BTreeSet::new(),
        failures: 0,
        next_request: 0,
        deadline: Instant::now() + target.limits.history,
        doubt: None,
    };
    for step in &history.steps {
        if player.is_decided() {
            break;
        }
        player.step(step).await;
        player.recover().await;
    }
    player.finish().await;
    let verdict = player.verdict(history.block_size);
    let outcome = Outcome {
        verdict,
        operations: player.transcript.judged_operations(),
        failures: player.failures,
    };
    player.release_opens().await;
    outcome
}

/// Where a client has logged on last.
#[derive(Clone, Copy)]
struct Home {
    node: u8,
    share: u8,
}

struct Player<'a> {
    target: &'a Target,
    expects_failures: bool,
    connections: Connections<'a>,
    clients: Clients,
    transcript: Transcript,
    homes: BTreeMap<ClientId, Home>,
    /// Clients whose connection has failed, and that have not logged on again.
    failed: BTreeSet<ClientId>,
    failures: usize,
    next_request: u32,
    deadline: Instant,
    doubt: Option<Doubt>,
}

impl Player<'_> {
    /// True if no further step can change the verdict.
    fn is_decided(&self) -> bool {
        self.transcript.anomaly().is_some() || self.doubt.is_some()
    }

    fn verdict(&mut self, block_size: u32) -> Verdict {
        match self.doubt.take() {
            Some(doubt) => Verdict::Undecided(doubt),
            None => {
                self.transcript.violation(block_size).map_or(Verdict::Passed, Verdict::Violated)
            }
        }
    }

    async fn step(&mut self, step: &Step) {
        match step {
            Step::Pause(pause) => {
                self.transcript.add_step(step.clone());
                let end = Instant::now() + *pause;
                while let Some(incident) = self.next_incident_before(end).await {
                    self.take(incident);
                }
            }
            Step::Act(client, command, pace) => {
                self.act(*client, command, *pace).await;
                if *pace == Pace::Settle {
                    self.settle().await;
                }
            }
        }
        if self.transcript.anomaly().is_some() {
            self.examine_anomaly().await;
        }
        if Instant::now() > self.deadline {
            self.doubt.get_or_insert(Doubt::TooSlow);
        }
    }

    /// Carries out a command, if it makes sense now.
    async fn act(&mut self, client: ClientId, command: &Command, pace: Pace) {
        let step = Step::Act(client, command.clone(), pace);
        match command {
            Command::LogOn { node, share } => {
                self.transcript.add_step(step);
                self.log_on(client, Home { node: *node, share: *share }).await;
            }
            Command::Drop if self.clients.connected.contains(&client) => {
                self.transcript.add_step(step);
                self.note_departure(client);
                self.connections.close(client);
                self.record(Event::Disconnected(client));
            }
            Command::Cancel(handle) => {
                let requests = self.clients.requests_for(*handle).map(|(id, _)| id);
                // A compound is not cancelled: its parts would need a rule each.
                let requests: Vec<_> = requests
                    .filter(|_| {
                        self.clients.handles.get(handle).is_some_and(|it| it.client == client)
                    })
                    .collect();
                if !requests.is_empty() {
                    self.transcript.add_step(step);
                }
                for id in requests {
                    self.record(Event::Cancelled(client, id));
                    self.connections.cancel(client, id);
                }
            }
            _ => {
                let server = self.transcript.judge.any_state();
                let Some(operation) = self.clients.operation(client, command, server) else {
                    return;
                };
                self.transcript.add_step(step);
                if matches!(operation, Operation::LogOff | Operation::DisconnectTree) {
                    self.note_departure(client);
                }
                let id = self.submit(client, operation.clone());
                self.connections.send(client, id, &operation, &self.clients).await;
            }
        }
    }

    /// A client that leaves its connection never learns whether it had failed before.
    fn note_departure(&mut self, client: ClientId) {
        if self.expects_failures && self.clients.connected.contains(&client) {
            self.transcript.suspect_failure(client);
        }
    }

    fn submit(&mut self, client: ClientId, operation: Operation) -> RequestId {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.record(Event::Sent(client, id, operation));
        id
    }

    fn record(&mut self, event: Event) {
        self.clients.observe(&event);
        self.transcript.add_event(event);
    }

    async fn log_on(&mut self, client: ClientId, mut home: Home) {
        self.note_departure(client);
        self.failed.remove(&client);
        let continuously_available = self.target.share(home.share.into()).continuously_available;
        let id = self.submit(client, Operation::LogOn { continuously_available });
        while let Err(error) =
            self.connections.log_on(client, home.node.into(), home.share.into()).await
        {
            if !self.expects_failures || Instant::now() > self.deadline {
                self.doubt.get_or_insert(Doubt::NoSession(error));
                return;
            }
            home.node = home.node.wrapping_add(1);
            sleep(RETRY_PAUSE).await;
        }
        self.homes.insert(client, home);
        self.record(Event::Received(client, Message::Response(id, Reply::SUCCESS)));
    }

    /// Takes messages until the server owes none.
    async fn settle(&mut self) {
        let limits = self.target.limits;
        while !self.is_decided() {
            let is_arming = self.connections.awaits_interim_response();
            let activity =
                if is_arming { Activity::Busy } else { self.transcript.judge.activity() };
            let incident = match activity {
                Activity::Idle => None,
                Activity::Uncertain => {
                    self.next_incident_before(Instant::now() + limits.grace).await
                }
                Activity::Busy if is_arming => {
                    self.next_incident_before(Instant::now() + limits.response).await
                }
                Activity::Busy => self.await_owed_message().await,
            };
            match incident {
                Some(incident) => self.take(incident),
                None if !is_arming && self.transcript.judge.rest() => return,
                None if is_arming && !self.expects_failures => self.transcript.add_anomaly(
                    Anomaly::Protocol("a CHANGE_NOTIFY gets no interim response".to_owned()),
                ),
                None => self.transcript.add_anomaly(Anomaly::Silence),
            }
        }
    }

    /// Waits for a message that the likely states demand. Other states may demand none, and end the wait early.
    async fn await_owed_message(&mut self) -> Option<Incident> {
        let limits = self.target.limits;
        let begun = Instant::now();
        let soon = self.next_incident_before(begun + limits.grace * 10).await;
        if soon.is_some() || self.transcript.judge.rest() {
            return soon;
        }
        let later = self.next_incident_before(begun + limits.response / 10).await;
        if later.is_some() || self.transcript.review(QUICK_REVIEW).is_ok() {
            return later;
        }
        self.next_incident_before(begun + limits.response).await
    }

    /// Decides whether an anomaly is a violation. It may be none: the judge has followed only likely states, messages
    /// may be under way, and connections may have failed.
    async fn examine_anomaly(&mut self) {
        let limits = self.target.limits;
        let mut review = self.review_when_quiet(limits.grace * 4).await;
        if review.is_err() && self.expects_failures {
            self.find_failed_connections().await;
            review = self.review_when_quiet(limits.grace * 4).await;
        }
        if review.is_err() && self.expects_failures {
            // A node may answer an ECHO although it cannot serve. Only a notification can be missing after this.
            let waiting: BTreeSet<ClientId> =
                self.clients.requests.values().map(|(client, _)| *client).collect();
            waiting.into_iter().for_each(|client| self.fail(client));
            review = self.review_when_quiet(limits.grace).await;
        }
        let patience = if self.expects_failures { limits.history / 3 } else { limits.response };

        if review == Err(Rejection::Impossible) {
            review = self.review_when_quiet(patience).await;
        }
        if review == Err(Rejection::TooManyStates) {
            review = self.transcript.review(THOROUGH_REVIEW);
        }
        if review == Err(Rejection::TooManyStates) {
            self.doubt = Some(Doubt::TooManyStates);
        }
    }

    async fn review_when_quiet(&mut self, quiet_time: Duration) -> Result<(), Rejection> {
        while let Some(incident) = self.next_incident_before(Instant::now() + quiet_time).await {
            self.take(incident);
        }
        self.transcript.review(QUICK_REVIEW)
    }

    async fn next_incident_before(&mut self, end: Instant) -> Option<Incident> {
        timeout(end.saturating_duration_since(Instant::now()), self.connections.next_incident())
            .await
            .ok()
    }

    fn take(&mut self, incident: Incident) {
        match incident {
            Incident::Event(Event::Received(
                client,
                Message::Response(_, Reply::Status(status)),
            )) if self.expects_failures && is_failure(status) => {
                self.fail(client);
            }
            Incident::Event(event) => {
                let client_that_left = match &event {
                    Event::Received(client, _) if !self.clients.connected.contains(client) => {
                        Some(*client)
                    }
                    _ => None,
                };
                self.record(event);
                if let Some(client) = client_that_left {
                    self.connections.close(client);
                }
            }
            Incident::Closed(client) if self.expects_failures => self.fail(client),
            // The connection of a session that ends is closed at the first response without a valid signature.
            Incident::Closed(client) if !self.clients.connected.contains(&client) => {
                self.connections.close(client);
                self.record(Event::Disconnected(client));
            }
            Incident::Closed(client) => {
                self.connections.close(client);
                self.clients.observe(&Event::Disconnected(client));
                let what = format!("the server has closed the connection of {client}");
                self.transcript.add_anomaly(Anomaly::Protocol(what));
            }
            Incident::BadMessage(what) => {
                self.transcript.add_anomaly(Anomaly::Protocol(what));
            }
        }
    }

    /// Gives up a client's connection, because it has failed or may have.
    fn fail(&mut self, client: ClientId) {
        self.connections.close(client);
        self.transcript.suspect_failure(client);
        self.record(Event::Disconnected(client));
        self.failed.insert(client);
        self.failures += 1;
    }

    /// Sends an ECHO on each connection, and gives up those on which it is not answered.
    async fn find_failed_connections(&mut self) {
        for client in self.clients.connected.clone() {
            self.act(client, &Command::Echo, Pace::Overlap).await;
        }
        let end = Instant::now() + self.target.limits.response;
        let silent = |clients: &Clients| {
            let mut requests = clients.requests.values();
            requests.find(|(_, operation)| *operation == Operation::Echo).map(|(client, _)| *client)
        };
        while let Some(client) = silent(&self.clients) {
            match self.next_incident_before(end).await {
                Some(incident) => self.take(incident),
                None => self.fail(client),
            }
        }
    }

    /// Brings the clients whose connections have failed to the next node, and reclaims their opens.
    async fn recover(&mut self) {
        while !self.is_decided()
            && let Some(client) = self.failed.pop_first()
        {
            let Home { node, share } = self.homes[&client];
            let log_on = Command::LogOn {
                node: node.wrapping_add(1) % self.target.nodes.len() as u8,
                share,
            };
            self.step(&Step::Act(client, log_on, Pace::Settle)).await;
            for handle in self.clients.handles.keys().copied().collect::<Vec<_>>() {
                self.step(&Step::Act(client, Command::Reclaim(handle), Pace::Settle)).await;
            }
        }
    }
}

/// True if a status says that the node cannot serve the client, and not what has become of the request.
fn is_failure(status: NtStatus) -> bool {
    status.is_session_gone() || status.is_not_now() && status != NtStatus::FILE_NOT_AVAILABLE
}
