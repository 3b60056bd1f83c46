//! The record of a history that is being played, and its judgement.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use crate::deviation::{Deviation, ModelTolerances};
use crate::event::{HistoryEvent, HistoryRequestId, ModelResponse, ServerMessage};
use crate::failure_time::last_healthy_position;
use crate::history::{History, HistoryStep};
use crate::judge::{JudgeRejection, LinearizabilityJudge, SearchLimits};
use crate::operation::{
    CachingRequest, ClientOperation, HandleOperation, HistoryClientId, ModelDurability,
    ModelLeaseId,
};

/// Messages of the model that a dialogue shows at most.
const ALTERNATIVES_MAX: usize = 8;
/// States after which a history gets no further review. Each one searches from the first event, and a history can need one
/// for each step.
const REVIEWED_STATES_MAX: usize = 300_000;

/// Something that no server may do.
#[derive(Clone, Debug)]
pub struct HistoryViolation {
    /// The steps that were played until then.
    pub history: History,
    /// The steps with the server's messages as comments, and the model's messages beside the wrong one.
    pub dialogue: String,
    /// What the judge has rejected. None if no state could explain it.
    events: Option<Vec<HistoryEvent>>,
}

impl HistoryViolation {
    /// A known deviation that explains the violation if it is added to `tolerances`.
    pub fn known_deviation(&self, tolerances: &ModelTolerances) -> Option<Deviation> {
        let events = self.events.as_ref()?;
        Deviation::ALL.iter().copied().find(|deviation| {
            let mut tolerances = tolerances.clone();
            tolerances.deviations.insert(*deviation)
                && LinearizabilityJudge::search_exhaustively(
                    tolerances,
                    events,
                    super::THOROUGH_REVIEW,
                )
                .is_ok()
        })
    }
}

/// What seems wrong.
#[derive(Clone, Debug)]
pub(super) enum SuspectedViolation {
    /// The model is not likely to send the last message.
    UnexpectedMessage,
    /// The server seems to owe a message.
    Silence,
    /// The server has sent what is wrong in any state, or has closed a connection without a reason.
    Protocol(String),
}

enum TranscriptLine {
    Step(HistoryStep),
    Event(HistoryEvent),
    /// The position of the suspected violation.
    SuspectedViolation,
}

pub(super) struct HistoryTranscript {
    tolerances: ModelTolerances,
    unordered_clients: BTreeSet<HistoryClientId>,
    lines: Vec<TranscriptLine>,
    /// The judge after all events, or after the last one before the suspected violation.
    pub judge: LinearizabilityJudge,
    anomaly: Option<SuspectedViolation>,
    /// States that successful reviews have visited.
    reviewed_states: usize,
}

impl HistoryTranscript {
    pub fn new(history: &History, tolerances: &ModelTolerances) -> HistoryTranscript {
        let judge = LinearizabilityJudge::new(tolerances.clone());
        HistoryTranscript {
            tolerances: tolerances.clone(),
            unordered_clients: history.clients_with_unordered_messages(),
            lines: Vec::new(),
            judge,
            anomaly: None,
            reviewed_states: 0,
        }
    }

    pub fn anomaly(&self) -> Option<&SuspectedViolation> {
        self.anomaly.as_ref()
    }

    pub fn add_step(&mut self, step: HistoryStep) {
        self.lines.push(TranscriptLine::Step(step));
    }

    pub fn add_event(&mut self, event: HistoryEvent) {
        let is_unexpected = self.anomaly.is_none() && !self.judge.observe(&event);
        let is_early_break = self.is_break_before_grant(&event);
        self.lines.push(TranscriptLine::Event(event));
        if is_early_break {
            self.add_anomaly(SuspectedViolation::Protocol(format!(
                "a break has overtaken the response that grants its lease ({})",
                Deviation::BreakBeforeGrant
            )));
        } else if is_unexpected {
            self.add_anomaly(SuspectedViolation::UnexpectedMessage);
        }
    }

    fn is_break_before_grant(&self, event: &HistoryEvent) -> bool {
        let HistoryEvent::Received(client, ServerMessage::BreakNotification(notification)) = event
        else {
            return false;
        };
        // A response may be lost with an earlier connection of the client, or with one that is failing.
        let is_logon = |line: &&TranscriptLine| matches!(line, TranscriptLine::Event(HistoryEvent::Sent(sender, _, ClientOperation::LogOn { .. })) if sender == client);
        let is_ordered = !self.tolerances.failures
            && !self.unordered_clients.contains(client)
            && self.lines.iter().filter(is_logon).count() <= 1;
        is_ordered
            && !self.tolerances.deviations.contains(&Deviation::BreakBeforeGrant)
            && !self.has_response_for(notification.lease)
    }

    /// True if the server may have let a timeout run out in these events, given enough time. Without caching, durable opens and
    /// failures, time is no reason for any response, except for one that asks the client to try again.
    pub fn may_involve_timeouts(&self) -> bool {
        let starts_timer = |event: &HistoryEvent| match event {
            HistoryEvent::Sent(_, _, ClientOperation::Open(_, open)) => {
                open.caching != CachingRequest::None || open.durability != ModelDurability::Volatile
            }
            HistoryEvent::Sent(_, _, ClientOperation::OnHandle(_, operation)) => {
                *operation == HandleOperation::MakeResilient
            }
            HistoryEvent::Received(
                _,
                ServerMessage::Response(_, ModelResponse::Status(status)),
            ) => status.is_not_now(),
            _ => false,
        };
        // A server may also close a connection for which it has waited too long.
        self.tolerances.failures
            || matches!(self.anomaly, Some(SuspectedViolation::Protocol(_)))
            || self.events().iter().any(starts_timer)
    }

    /// True if a CREATE that asks for `lease` has been answered.
    fn has_response_for(&self, lease: ModelLeaseId) -> bool {
        let mut requests = Vec::new();
        self.lines.iter().any(|line| match line {
            TranscriptLine::Event(HistoryEvent::Sent(
                client,
                id,
                ClientOperation::Open(handle, open),
            )) => {
                requests.extend((open.lease_id(*client, *handle) == Some(lease)).then_some(*id));
                false
            }
            TranscriptLine::Event(HistoryEvent::Received(_, ServerMessage::Response(id, _))) => {
                requests.contains(id)
            }
            _ => false,
        })
    }

    /// Keeps the first suspected violation, unless a later one is certainly a violation.
    pub fn add_anomaly(&mut self, anomaly: SuspectedViolation) {
        if let (None, _)
        | (
            Some(SuspectedViolation::UnexpectedMessage | SuspectedViolation::Silence),
            SuspectedViolation::Protocol(_),
        ) = (&self.anomaly, &anomaly)
        {
            self.lines.retain(|line| !matches!(line, TranscriptLine::SuspectedViolation));
            self.lines.push(TranscriptLine::SuspectedViolation);
            self.anomaly = Some(anomaly);
        }
    }

    /// Records that a client's connection may have failed. The server may have ended the session at any time since its
    /// node was last seen to be healthy.
    pub fn suspect_failure(&mut self, client: HistoryClientId) {
        let events = self.lines.iter().enumerate().filter_map(|(position, line)| match line {
            TranscriptLine::Event(event) => Some((position, event)),
            _ => None,
        });
        if let Some(position) = last_healthy_position(events, client, &self.tolerances) {
            self.lines
                .insert(position + 1, TranscriptLine::Event(HistoryEvent::SessionAtRisk(client)));
        }
    }

    /// Judges all events again, assuming that the server has sent everything. If they are right, the suspicion is
    /// gone.
    pub fn review(&mut self, limits: SearchLimits) -> Result<(), JudgeRejection> {
        if matches!(self.anomaly, Some(SuspectedViolation::Protocol(_))) {
            return Err(JudgeRejection::Impossible);
        }
        if self.reviewed_states > REVIEWED_STATES_MAX {
            return Err(JudgeRejection::TooManyStates);
        }
        self.judge = LinearizabilityJudge::search_exhaustively(
            self.tolerances.clone(),
            &self.events(),
            limits,
        )?;
        self.reviewed_states += self.judge.searched_states();
        self.anomaly = None;
        self.lines.retain(|line| !matches!(line, TranscriptLine::SuspectedViolation));
        Ok(())
    }

    /// The number of responses before any suspected violation.
    pub fn judged_operations(&self) -> usize {
        let is_response = |line: &&TranscriptLine| {
            matches!(
                line,
                TranscriptLine::Event(HistoryEvent::Received(_, ServerMessage::Response(..)))
            )
        };
        self.lines_before_anomaly().filter(is_response).count()
    }

    fn lines_before_anomaly(&self) -> impl Iterator<Item = &TranscriptLine> {
        self.lines.iter().take_while(|line| !matches!(line, TranscriptLine::SuspectedViolation))
    }

    fn events(&self) -> Vec<HistoryEvent> {
        let event = |line: &TranscriptLine| match line {
            TranscriptLine::Event(event) => Some(event.clone()),
            TranscriptLine::Step(_) | TranscriptLine::SuspectedViolation => None,
        };
        self.lines.iter().filter_map(event).collect()
    }

    /// The suspicion as a violation, once a review has confirmed it.
    pub fn violation(&self, block_size: u32) -> Option<HistoryViolation> {
        let anomaly = self.anomaly.as_ref()?;
        let mut printer = DialoguePrinter {
            text: format!("block-size {block_size}\n"),
            ..DialoguePrinter::default()
        };
        for line in &self.lines {
            match line {
                TranscriptLine::Step(step) => printer.step(step),
                TranscriptLine::Event(event) => printer.event(event),
                TranscriptLine::SuspectedViolation => printer.anomaly(anomaly, &self.judge),
            }
        }
        let steps = self.lines_before_anomaly().filter_map(|line| match line {
            TranscriptLine::Step(step) => Some(step.clone()),
            TranscriptLine::Event(_) | TranscriptLine::SuspectedViolation => None,
        });
        Some(HistoryViolation {
            history: History { block_size, steps: steps.collect() },
            dialogue: printer.text,
            events: (!matches!(anomaly, SuspectedViolation::Protocol(_))).then(|| self.events()),
        })
    }
}

#[derive(Default)]
struct DialoguePrinter {
    text: String,
    last_step: String,
    /// The step of each request.
    steps: BTreeMap<HistoryRequestId, String>,
}

impl DialoguePrinter {
    fn step(&mut self, step: &HistoryStep) {
        self.last_step = step.to_string();
        self.text += &format!("{step}\n");
    }

    fn event(&mut self, event: &HistoryEvent) {
        match event {
            HistoryEvent::Sent(_, id, _) => {
                self.steps.insert(*id, self.last_step.clone());
            }
            HistoryEvent::Compounded(compound) => {
                for (id, number) in compound.requests().zip(1..) {
                    let step = self.last_step.replacen("compound", &format!("part-{number}"), 1);
                    self.steps.insert(id, step);
                }
            }
            HistoryEvent::Received(client, message) => {
                self.comment(&self.describe(*client, message))
            }
            HistoryEvent::RecycleBinRead(files) => {
                let files: Vec<String> =
                    files.iter().map(|file| format!("{} {:?}", file.path, file.blocks)).collect();
                self.comment(&format!("the recycle bin has: {}", files.join(", ")))
            }
            HistoryEvent::SessionAtRisk(client) => {
                self.comment(&format!("{client} may lose its session from here on"))
            }
            HistoryEvent::Disconnected(client) => {
                self.comment(&format!("{client} is disconnected"))
            }
            HistoryEvent::UsedOldFileId(_) => self.comment("with the old FileId"),
            HistoryEvent::Cancelled(..) | HistoryEvent::Watching(..) => {}
        }
    }

    fn anomaly(&mut self, anomaly: &SuspectedViolation, judge: &LinearizabilityJudge) {
        match anomaly {
            SuspectedViolation::Protocol(description) => {
                return self.comment(&format!("VIOLATION: {description}"));
            }
            SuspectedViolation::UnexpectedMessage => {
                self.comment("VIOLATION: no server may send the last message")
            }
            SuspectedViolation::Silence => self.comment("VIOLATION: the server owes a message"),
        }
        for (client, message) in judge.likely_messages().iter().take(ALTERNATIVES_MAX) {
            self.comment(&format!("  the model has: {}", self.describe(*client, message)));
        }
    }

    fn describe(&self, client: HistoryClientId, message: &ServerMessage) -> String {
        match message {
            ServerMessage::Response(id, response) => {
                let step = self.steps.get(id).map_or("", String::as_str);
                let request: Vec<&str> =
                    step.split(' ').take(3).filter(|word| !word.starts_with('&')).collect();
                format!("{}: {response}", request.join(" "))
            }
            ServerMessage::BreakNotification(notification) => {
                format!("{client} gets {notification}")
            }
        }
    }

    fn comment(&mut self, comment: &str) {
        writeln!(self.text, "    # {comment}").expect("a string takes any text");
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::LeaseState;

    use super::*;
    use crate::event::BreakNotification;
    use crate::history::ClientCommand;
    use crate::operation::ShareKind;

    const CLIENT: HistoryClientId = HistoryClientId(0);
    const LEASED_OPEN: &str = "c0 h1 create a access=r share=rwd lease=RH key=1\n";

    /// A transcript in which the first open of `dialogue` is sent, and the lease that it asks for.
    fn after_open(
        dialogue: &str,
        tolerances: &ModelTolerances,
    ) -> (HistoryTranscript, Option<ModelLeaseId>) {
        let history: History = dialogue.parse().unwrap();
        let HistoryStep::Act(_, ClientCommand::Open(handle, open), _) = &history.steps[0] else {
            panic!("{dialogue}")
        };
        let mut transcript = HistoryTranscript::new(&history, tolerances);
        let operation = ClientOperation::Open(*handle, open.clone());
        transcript.add_event(HistoryEvent::Sent(CLIENT, HistoryRequestId(1), operation));
        (transcript, open.lease_id(CLIENT, *handle))
    }

    #[test]
    fn a_break_must_follow_its_grant_where_messages_keep_their_order() {
        let strict = ModelTolerances::of_holdfast();
        let with_failures = ModelTolerances { failures: true, ..strict.clone() };
        let mut lenient = strict.clone();
        lenient.deviations.insert(Deviation::BreakBeforeGrant);
        for (later_steps, logons, tolerances, is_violation) in [
            ("", 1, &strict, true),
            ("c1 h2 flush second-channel", 1, &strict, true),
            ("", 2, &strict, false),
            ("c0 h1 flush second-channel", 1, &strict, false),
            ("c0 h1 compound flush ; close", 1, &strict, false),
            ("", 1, &with_failures, false),
            ("", 1, &lenient, false),
        ] {
            let (mut transcript, lease) =
                after_open(&format!("{LEASED_OPEN}{later_steps}"), tolerances);
            for id in (2..).take(logons).map(HistoryRequestId) {
                let share = ShareKind { continuously_available: true, scale_out: false };
                let logon = ClientOperation::LogOn { share };
                transcript.add_event(HistoryEvent::Sent(CLIENT, id, logon));
            }
            let notification = ServerMessage::BreakNotification(BreakNotification {
                lease: lease.unwrap(),
                from: LeaseState::RH,
                to: LeaseState::NONE,
                epoch: 2,
                needs_acknowledgement: true,
            });
            let event = HistoryEvent::Received(CLIENT, notification);
            assert_eq!(transcript.is_break_before_grant(&event), is_violation, "{later_steps}");
        }
    }

    #[test]
    fn time_excuses_nothing_in_a_history_of_plain_opens() {
        for (options, is_timed) in [("", false), ("lease=RH key=1", true), ("persistent", true)] {
            let open = format!("c0 h1 create a access=r share=rwd {options}");
            let (transcript, _) = after_open(&open, &ModelTolerances::of_holdfast());
            assert_eq!(transcript.may_involve_timeouts(), is_timed, "{options}");
        }
    }
}
