//! Results as lines of JSON, for programs.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{ChaosReport, RunSetup, RunVerdict};
use crate::fault::Fault;
use crate::rounds::{BaselineRun, RoundResult, RoundVerdict};
use crate::timeline::{EventRecord, outage};
use crate::trigger_point::MessageKind;

/// A line. Fields are only ever added.
#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum ReportLine<'r> {
    Begin {
        seed: u64,
        command: Vec<String>,
        /// Requests of a round without faults, by command.
        requests: BTreeMap<String, u32>,
        /// Number of lease and oplock breaks in a round without faults.
        breaks: u32,
        /// Faults that cannot happen to the command.
        left_out: Vec<&'static str>,
    },
    Round {
        round: u32,
        survived: bool,
        /// True if no fault came, and the command succeeded.
        skipped: bool,
        /// False if the command has never needed a connection that a fault has ended.
        interrupted: bool,
        /// Why the command did not survive.
        reason: Option<&'r str>,
        faults: Vec<FaultLine>,
        seconds: f64,
        /// The longest pause of the command after a fault.
        outage_seconds: Option<f64>,
        left_behind: usize,
        /// What the server saw of a command that did not survive, in sentences.
        server_saw: &'r [String],
        output: &'r str,
        repeat: String,
        events: Vec<EventRecord>,
    },
    End {
        rounds: usize,
        failed: usize,
        skipped: usize,
        verdict: &'static str,
        /// Files that differ even without faults.
        not_compared: &'r [String],
    },
}

#[derive(Serialize)]
struct FaultLine {
    fault: &'static str,
    moment: String,
    /// False if the command did not get that far.
    began: bool,
}

fn to_line(line: &ReportLine<'_>) -> Result<String, serde_json::Error> {
    serde_json::to_string(line).map(|text| text + "\n")
}

pub fn begin_line(
    report: &ChaosReport,
    setup: &RunSetup,
    baseline: &BaselineRun,
) -> Result<String, serde_json::Error> {
    let requests = baseline.messages.iter().filter_map(|(message, count)| match message {
        MessageKind::Request(command) => Some((command.to_string(), *count)),
        MessageKind::Break => None,
    });
    let impossible = setup.impossible.map(|(fault, _)| fault);
    let left_out = setup.inapplicable.iter().copied().chain(impossible);
    to_line(&ReportLine::Begin {
        seed: setup.seed,
        command: report.command.iter().map(|word| word.to_string_lossy().into_owned()).collect(),
        requests: requests.collect(),
        breaks: baseline.messages.get(&MessageKind::Break).copied().unwrap_or_default(),
        left_out: left_out.map(Fault::name).collect(),
    })
}

pub fn round_line(report: &ChaosReport, round: &RoundResult) -> Result<String, serde_json::Error> {
    let faults = round.faults.iter().map(|scheduled| FaultLine {
        fault: scheduled.fault.name(),
        moment: scheduled.trigger.to_string(),
        began: !round.untriggered.contains(scheduled),
    });
    to_line(&ReportLine::Round {
        round: round.number,
        survived: round.verdict.is_survival(),
        skipped: round.verdict == RoundVerdict::Skipped,
        interrupted: round.was_interrupted,
        reason: match &round.verdict {
            RoundVerdict::Failed(reason) => Some(reason),
            RoundVerdict::Survived | RoundVerdict::ExpectedFailure | RoundVerdict::Skipped => None,
        },
        faults: faults.collect(),
        seconds: round.duration.as_secs_f64(),
        outage_seconds: outage(&round.events).map(|outage| outage.as_secs_f64()),
        left_behind: round.outcome.leaked_processes,
        server_saw: &round.observations,
        output: &round.outcome.output,
        repeat: report.repeat_command(round),
        events: round.events.iter().map(EventRecord::from).collect(),
    })
}

pub fn end_line(report: &ChaosReport, verdict: &RunVerdict) -> Result<String, serde_json::Error> {
    to_line(&ReportLine::End {
        rounds: report.rounds.len(),
        failed: report.count(RoundVerdict::is_failure),
        skipped: report.skipped_count(),
        verdict: match verdict {
            RunVerdict::Passed => "passed",
            RunVerdict::Failed(_) => "failed",
            RunVerdict::Undecided => "not_decided",
            RunVerdict::Aborted(_) => "error",
        },
        not_compared: &report.uncompared_files,
    })
}
