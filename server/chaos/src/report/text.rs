//! Results as text for people.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::types::NodeId;
use holdfast_system::duration::format_seconds;

use super::{ChaosReport, RunSetup};
use crate::fault::{Fault, FaultLayer};
use crate::program::indented_tail;
use crate::rounds::{BaselineRun, NEVER_INTERRUPTED, RoundResult, RoundVerdict};
use crate::scheduled_fault::ScheduledFault;
use crate::timeline::{TimelineEvent, outage};
use crate::trigger_point::MessageKind;

/// Printed before the first round with faults.
pub fn header(setup: &RunSetup, baseline: &BaselineRun) -> String {
    let requests = baseline.messages.iter().filter(|(message, _)| **message != MessageKind::Break);
    let requests: u32 = requests.map(|(_, count)| *count).sum();
    let mut text = format!(
        "ready in {}; without faults the command takes {} and sends {requests} requests; seed {}\n",
        format_seconds(setup.ready_in),
        format_seconds(baseline.duration),
        setup.seed
    );
    if !setup.inapplicable.is_empty() {
        let names: Vec<&str> = setup.inapplicable.iter().map(|fault| fault.name()).collect();
        text +=
            &format!("left out, as the command gives no occasion for it: {}\n", names.join(", "));
    }
    if let Some((fault, reason)) = setup.impossible {
        text += &format!("left out, as {reason}: {fault}\n");
    }
    text
}

/// The line of a round.
pub fn round_line(round: &RoundResult) -> String {
    let scheduled_faults: Vec<String> =
        round.faults.iter().map(|scheduled| format_fault(round, scheduled)).collect();
    let result = match &round.verdict {
        RoundVerdict::Survived if round.was_spared() => {
            &format!("survived, but {NEVER_INTERRUPTED}")
        }
        RoundVerdict::Survived => "survived",
        RoundVerdict::ExpectedFailure => "failed and said so, which is right",
        RoundVerdict::Skipped => "skipped",
        RoundVerdict::Failed(reason) => &format!("FAILED: {reason}"),
    };
    let waited = match outage(&round.events) {
        Some(outage) if !round.verdict.is_failure() => {
            format!(", longest pause {}", format_seconds(outage))
        }
        _ => String::new(),
    };
    let left_behind = match round.outcome.leaked_processes {
        0 => String::new(),
        count => format!("; ended {count} processes that it left behind"),
    };
    format!(
        "{:>4}  {:<40} {result} ({}{waited}){left_behind}\n",
        round.number,
        scheduled_faults.join(", "),
        format_seconds(round.duration)
    )
}

/// The faults of a round, with their triggers.
pub fn format_faults(scheduled_faults: &[ScheduledFault]) -> String {
    scheduled_faults.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// A fault with its trigger and its node.
fn format_fault(round: &RoundResult, scheduled: &ScheduledFault) -> String {
    if round.untriggered.contains(scheduled) {
        return format!("{scheduled} (did not come)");
    }
    match round.events.iter().find_map(|entry| match entry.event {
        TimelineEvent::FaultInjected { fault, node, .. } if fault == scheduled.fault => Some(node),
        _ => None,
    }) {
        Some(NodeId(node)) if scheduled.fault.layer() == FaultLayer::Node => {
            format!("{scheduled} (node {node})")
        }
        _ => scheduled.to_string(),
    }
}

/// Printed after the last round.
pub fn summary(report: &ChaosReport) -> String {
    let mut faults: BTreeMap<Fault, (u32, u32)> = BTreeMap::new();
    for round in &report.rounds {
        for scheduled in
            round.faults.iter().filter(|scheduled| !round.untriggered.contains(scheduled))
        {
            let (survived, total) = faults.entry(scheduled.fault).or_default();
            *survived += u32::from(!round.verdict.is_failure());
            *total += 1;
        }
    }
    let mut text = if faults.is_empty() { String::new() } else { "\nsurvived\n".to_owned() };
    for (fault, (survived, total)) in &faults {
        text += &format!("  {:<16} {survived} of {total}\n", fault.name());
    }
    text += &format_untested_faults(&report.rounds);
    text += &format_uncompared_files(&report.uncompared_files);
    let mut shown = Vec::new();
    for round in report.rounds.iter().filter(|round| round.verdict.is_failure()) {
        let faults: Vec<Fault> = round.faults.iter().map(|scheduled| scheduled.fault).collect();
        // One round of each fault is enough to begin with. The others are above.
        if shown.contains(&faults) {
            continue;
        }
        let RoundVerdict::Failed(reason) = &round.verdict else { continue };
        let (section, expected) =
            faults.first().map_or(("", ""), |fault| fault.expected_client_behaviour());
        let observations = match round.observations.as_slice() {
            [] => String::new(),
            observations => {
                format!("  what the server saw:\n    {}\n", observations.join("\n    "))
            }
        };
        text += &format!(
            "\nround {}: {reason}\n{}{observations}  the client is to {expected} ([MS-SMB2] {section})\n  repeat it:\n    {}\n",
            round.number,
            indented_tail(&round.outcome.output),
            report.repeat_command(round)
        );
        shown.push(faults);
    }
    text
}

fn format_untested_faults(rounds: &[RoundResult]) -> String {
    let faults: BTreeSet<Fault> = rounds.iter().flat_map(RoundResult::untested_faults).collect();
    if faults.is_empty() {
        return String::new();
    }
    let names: Vec<&str> = faults.iter().map(|fault| fault.name()).collect();
    let mut text = format!(
        "\n{NEVER_INTERRUPTED} in some rounds, which therefore do not show that it can reconnect:\n  {}\n",
        names.join(", ")
    );
    if faults.iter().any(|fault| fault.is_planned_stop()) {
        text += "  A planned stop hands the connection over, or waits for the client. --drain-grace 0 closes it at once, and so do\n  \
                 smb.handover = false and timers.drain_grace_ms = 0 in a running cluster.\n";
    }
    text
}

fn format_uncompared_files(files: &[String]) -> String {
    const NAMES_MAX: usize = 10;
    if files.is_empty() {
        return String::new();
    }
    let mut names: Vec<String> = files.iter().take(NAMES_MAX).map(|it| format!("{it:?}")).collect();
    names
        .extend((files.len() > NAMES_MAX).then(|| format!("and {} more", files.len() - NAMES_MAX)));
    format!(
        "\nnot compared, as they differ even without faults (--check can judge them):\n  {}\n",
        names.join(", ")
    )
}
