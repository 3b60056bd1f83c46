//! Results as lines of JSON, for programs.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Report, Setup};
use crate::fault::Fault;
use crate::moment::Message;
use crate::rounds::{Rehearsed, Round, Verdict};
use crate::timeline::{Event, outage};

/// A line. Fields are only ever added.
#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Line<'r> {
    Begin {
        seed: u64,
        command: Vec<String>,
        /// Requests of a round without faults, by command.
        requests: BTreeMap<String, u32>,
        /// How often the server asked for a lease or an oplock back in such a round.
        breaks: u32,
        /// Faults that cannot happen to the command.
        left_out: Vec<&'static str>,
    },
    Round {
        round: u32,
        survived: bool,
        /// Why the command did not survive.
        reason: Option<&'r str>,
        faults: Vec<FaultLine>,
        seconds: f64,
        /// Time from the fault to the next answer.
        outage_seconds: Option<f64>,
        left_behind: usize,
        /// What the server saw of a command that did not survive, in sentences.
        server_saw: &'r [String],
        output: &'r str,
        repeat: String,
        events: Vec<EventLine>,
    },
    End {
        rounds: usize,
        failed: usize,
    },
}

#[derive(Serialize)]
struct FaultLine {
    fault: &'static str,
    moment: String,
    /// False if the command did not get that far.
    began: bool,
}

#[derive(Serialize)]
struct EventLine {
    seconds: f64,
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u64>,
}

fn text(line: &Line<'_>) -> Result<String, serde_json::Error> {
    serde_json::to_string(line).map(|text| text + "\n")
}

pub fn beginning(
    report: &Report,
    setup: &Setup,
    rehearsed: &Rehearsed,
) -> Result<String, serde_json::Error> {
    let requests = rehearsed.messages.iter().filter_map(|(message, count)| match message {
        Message::Request(command) => Some((command.to_string(), *count)),
        Message::Break => None,
    });
    let impossible = setup.impossible.map(|(fault, _)| fault);
    let left_out = setup.unfit.iter().copied().chain(impossible);
    text(&Line::Begin {
        seed: setup.seed,
        command: report.command.iter().map(|word| word.to_string_lossy().into_owned()).collect(),
        requests: requests.collect(),
        breaks: rehearsed.messages.get(&Message::Break).copied().unwrap_or_default(),
        left_out: left_out.map(Fault::name).collect(),
    })
}

pub fn round(report: &Report, round: &Round) -> Result<String, serde_json::Error> {
    let faults = round.strikes.iter().map(|strike| FaultLine {
        fault: strike.fault.name(),
        moment: strike.begin.to_string(),
        began: !round.missed.contains(strike),
    });
    text(&Line::Round {
        round: round.number,
        survived: !round.verdict.is_failure(),
        reason: match &round.verdict {
            Verdict::Failed(why) => Some(why),
            Verdict::Survived | Verdict::Reported => None,
        },
        faults: faults.collect(),
        seconds: round.took.as_secs_f64(),
        outage_seconds: outage(&round.events).map(|outage| outage.as_secs_f64()),
        left_behind: round.outcome.left_behind,
        server_saw: &round.server_saw,
        output: &round.outcome.output,
        repeat: report.repetition(round),
        events: round
            .events
            .iter()
            .map(|entry| event(entry.at.as_secs_f64(), entry.event))
            .collect(),
    })
}

fn event(seconds: f64, event: Event) -> EventLine {
    let (event, node) = match event {
        Event::Struck { node, .. } => ("fault", Some(node)),
        Event::Disconnected => ("disconnected", None),
        Event::Connected { node } => ("connected", Some(node)),
        Event::Served => ("served", None),
        Event::Written => ("written", None),
        Event::NodeEnded { node } => ("node_ended", Some(node)),
        Event::NodeBack { node } => ("node_back", Some(node)),
        Event::Missed { node, .. } => ("missed", Some(node)),
        Event::Fenced { node, .. } => ("fenced", Some(node)),
    };
    EventLine { seconds, event, node: node.map(|node| node.0) }
}

pub fn end(report: &Report) -> Result<String, serde_json::Error> {
    text(&Line::End { rounds: report.rounds.len(), failed: report.failures() })
}
