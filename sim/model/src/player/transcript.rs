//! The record of a history that is being played, and its judgement.

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::deviation::{Deviation, Tolerances};
use crate::event::{Event, Message, RequestId};
use crate::history::{History, Step};
use crate::judge::{Judge, Rejection};
use crate::operation::{ClientId, Operation};

/// Messages of the model that a dialogue shows at most.
const ALTERNATIVES_MAX: usize = 8;

/// Something that no server may do.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The steps that were played until then.
    pub history: History,
    /// The steps with the server's messages as comments, and the model's messages beside the wrong one.
    pub dialogue: String,
    /// What the judge has rejected. None if no state could explain it.
    events: Option<Vec<Event>>,
}

impl Violation {
    /// A known deviation that explains the violation if it is added to `tolerances`.
    pub fn known_deviation(&self, tolerances: &Tolerances) -> Option<Deviation> {
        let events = self.events.as_ref()?;
        Deviation::ALL.iter().copied().find(|deviation| {
            let mut tolerances = tolerances.clone();
            tolerances.deviations.insert(*deviation)
                && Judge::with_hindsight(tolerances, events, super::THOROUGH_REVIEW).is_ok()
        })
    }
}

/// What seems wrong.
#[derive(Clone, Debug)]
pub(super) enum Anomaly {
    /// The model is not likely to send the last message.
    UnexpectedMessage,
    /// The server seems to owe a message.
    Silence,
    /// The server has sent what is wrong in any state, or has closed a connection without a reason.
    Protocol(String),
}

enum Line {
    Step(Step),
    Event(Event),
    /// The place of the anomaly.
    Anomaly,
}

pub(super) struct Transcript {
    tolerances: Tolerances,
    lines: Vec<Line>,
    /// The judge after all events, or after the last one before `anomaly`.
    pub judge: Judge,
    anomaly: Option<Anomaly>,
}

impl Transcript {
    pub fn new(tolerances: &Tolerances) -> Transcript {
        let judge = Judge::new(tolerances.clone());
        Transcript { tolerances: tolerances.clone(), lines: Vec::new(), judge, anomaly: None }
    }

    pub fn anomaly(&self) -> Option<&Anomaly> {
        self.anomaly.as_ref()
    }

    pub fn add_step(&mut self, step: Step) {
        self.lines.push(Line::Step(step));
    }

    pub fn add_event(&mut self, event: Event) {
        let is_unexpected = self.anomaly.is_none() && !self.judge.observe(&event);
        self.lines.push(Line::Event(event));
        if is_unexpected {
            self.add_anomaly(Anomaly::UnexpectedMessage);
        }
    }

    /// Keeps the first anomaly, unless a later one is certainly a violation.
    pub fn add_anomaly(&mut self, anomaly: Anomaly) {
        if let (None, _)
        | (Some(Anomaly::UnexpectedMessage | Anomaly::Silence), Anomaly::Protocol(_)) =
            (&self.anomaly, &anomaly)
        {
            self.lines.retain(|line| !matches!(line, Line::Anomaly));
            self.lines.push(Line::Anomaly);
            self.anomaly = Some(anomaly);
        }
    }

    /// Records that a client's connection may have failed. The server may have ended the session at any time after the
    /// last request that it has served on it.
    pub fn suspect_failure(&mut self, client: ClientId) {
        let mut sent_at = BTreeMap::new();
        let mut alive_at = None;
        for (index, line) in self.lines.iter().enumerate() {
            match line {
                // A logon has no entry: its session exists only when it is answered.
                Line::Event(Event::Sent(_, _, Operation::LogOn { .. })) => {}
                Line::Event(Event::Sent(_, id, _)) => {
                    sent_at.insert(*id, index);
                }
                Line::Event(Event::Received(to, Message::Response(id, _))) if *to == client => {
                    alive_at = alive_at.max(Some(*sent_at.get(id).unwrap_or(&index)));
                }
                _ => {}
            }
        }
        if let Some(alive_at) = alive_at {
            self.lines.insert(alive_at + 1, Line::Event(Event::Endangered(client)));
        }
    }

    /// Judges all events again, assuming that the server has sent everything. If they are right, the anomaly is gone.
    pub fn review(&mut self, states_max: usize) -> Result<(), Rejection> {
        if matches!(self.anomaly, Some(Anomaly::Protocol(_))) {
            return Err(Rejection::Impossible);
        }
        self.judge = Judge::with_hindsight(self.tolerances.clone(), &self.events(), states_max)?;
        self.anomaly = None;
        self.lines.retain(|line| !matches!(line, Line::Anomaly));
        Ok(())
    }

    /// The number of responses before any anomaly.
    pub fn judged_operations(&self) -> usize {
        let is_response =
            |line: &&Line| matches!(line, Line::Event(Event::Received(_, Message::Response(..))));
        self.lines_before_anomaly().filter(is_response).count()
    }

    fn lines_before_anomaly(&self) -> impl Iterator<Item = &Line> {
        self.lines.iter().take_while(|line| !matches!(line, Line::Anomaly))
    }

    fn events(&self) -> Vec<Event> {
        let event = |line: &Line| match line {
            Line::Event(event) => Some(event.clone()),
            Line::Step(_) | Line::Anomaly => None,
        };
        self.lines.iter().filter_map(event).collect()
    }

    /// The anomaly as a violation, once a review has confirmed it.
    pub fn violation(&self, block_size: u32) -> Option<Violation> {
        let anomaly = self.anomaly.as_ref()?;
        let mut printer =
            Printer { text: format!("block-size {block_size}\n"), ..Printer::default() };
        for line in &self.lines {
            match line {
                Line::Step(step) => printer.step(step),
                Line::Event(event) => printer.event(event),
                Line::Anomaly => printer.anomaly(anomaly, &self.judge),
            }
        }
        let steps = self.lines_before_anomaly().filter_map(|line| match line {
            Line::Step(step) => Some(step.clone()),
            Line::Event(_) | Line::Anomaly => None,
        });
        Some(Violation {
            history: History { block_size, steps: steps.collect() },
            dialogue: printer.text,
            events: (!matches!(anomaly, Anomaly::Protocol(_))).then(|| self.events()),
        })
    }
}

#[derive(Default)]
struct Printer {
    text: String,
    last_step: String,
    /// The step of each request.
    steps: BTreeMap<RequestId, String>,
}

impl Printer {
    fn step(&mut self, step: &Step) {
        self.last_step = step.to_string();
        self.text += &format!("{step}\n");
    }

    fn event(&mut self, event: &Event) {
        match event {
            Event::Sent(_, id, _) => {
                self.steps.insert(*id, self.last_step.clone());
            }
            Event::Received(client, message) => self.comment(&self.describe(*client, message)),
            Event::Endangered(client) => {
                self.comment(&format!("{client} may lose its session from here on"))
            }
            Event::Disconnected(client) => self.comment(&format!("{client} is disconnected")),
            Event::Cancelled(..) | Event::Watching(..) => {}
        }
    }

    fn anomaly(&mut self, anomaly: &Anomaly, judge: &Judge) {
        match anomaly {
            Anomaly::Protocol(what) => return self.comment(&format!("VIOLATION: {what}")),
            Anomaly::UnexpectedMessage => {
                self.comment("VIOLATION: no server may send the last message")
            }
            Anomaly::Silence => self.comment("VIOLATION: the server owes a message"),
        }
        for (client, message) in judge.likely_messages().iter().take(ALTERNATIVES_MAX) {
            self.comment(&format!("  the model has: {}", self.describe(*client, message)));
        }
    }

    fn describe(&self, client: ClientId, message: &Message) -> String {
        match message {
            Message::Response(id, reply) => {
                let step = self.steps.get(id).map_or("", String::as_str);
                let request: Vec<&str> =
                    step.split(' ').take(3).filter(|word| *word != "&").collect();
                format!("{}: {reply}", request.join(" "))
            }
            Message::Break(notification) => format!("{client} gets {notification}"),
        }
    }

    fn comment(&mut self, comment: &str) {
        writeln!(self.text, "    # {comment}").expect("a string takes any text");
    }
}
