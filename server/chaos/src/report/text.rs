//! Results as text for people.

use std::collections::BTreeMap;

use holdfast_proto::types::NodeId;

use super::{Report, Setup};
use crate::fault::{Fault, Place};
use crate::moment::Message;
use crate::rounds::{Rehearsed, Round, Verdict, indented};
use crate::story::seconds;
use crate::strike::Strike;
use crate::timeline::{Event, outage};

/// Printed before the first round with faults.
pub fn beginning(setup: &Setup, rehearsed: &Rehearsed) -> String {
    let requests = rehearsed.messages.iter().filter(|(message, _)| **message != Message::Break);
    let requests: u32 = requests.map(|(_, count)| *count).sum();
    let mut text = format!(
        "ready in {}; without faults the command takes {} and sends {requests} requests; seed {}\n",
        seconds(setup.ready_in),
        seconds(rehearsed.took),
        setup.seed
    );
    if !setup.unfit.is_empty() {
        let names: Vec<&str> = setup.unfit.iter().map(|fault| fault.name()).collect();
        text +=
            &format!("left out, as the command gives no occasion for it: {}\n", names.join(", "));
    }
    if let Some((fault, why)) = setup.impossible {
        text += &format!("left out, as {why}: {fault}\n");
    }
    text
}

/// The line of a round.
pub fn round(round: &Round) -> String {
    let strikes: Vec<String> = round.strikes.iter().map(|strike| title(round, strike)).collect();
    let result = match &round.verdict {
        Verdict::Survived => "survived",
        Verdict::Reported => "failed and said so, which is right",
        Verdict::Failed(why) => &format!("FAILED: {why}"),
    };
    let waited = match outage(&round.events) {
        Some(outage) if !round.verdict.is_failure() => {
            format!(", served again after {}", seconds(outage))
        }
        _ => String::new(),
    };
    let left_behind = match round.outcome.left_behind {
        0 => String::new(),
        count => format!("; ended {count} processes that it left behind"),
    };
    format!(
        "{:>4}  {:<40} {result} ({}{waited}){left_behind}\n",
        round.number,
        strikes.join(", "),
        seconds(round.took)
    )
}

/// The faults of a round, with their moments.
pub fn titles(strikes: &[Strike]) -> String {
    strikes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// A fault with its moment and its node.
fn title(round: &Round, strike: &Strike) -> String {
    if round.missed.contains(strike) {
        return format!("{strike} (did not come)");
    }
    match round.events.iter().find_map(|entry| match entry.event {
        Event::Struck { fault, node, .. } if fault == strike.fault => Some(node),
        _ => None,
    }) {
        Some(NodeId(node)) if strike.fault.place() == Place::Node => {
            format!("{strike} (node {node})")
        }
        _ => strike.to_string(),
    }
}

/// Printed after the last round.
pub fn summary(report: &Report) -> String {
    let mut faults: BTreeMap<Fault, (u32, u32)> = BTreeMap::new();
    for round in &report.rounds {
        for strike in round.strikes.iter().filter(|strike| !round.missed.contains(strike)) {
            let (survived, all) = faults.entry(strike.fault).or_default();
            *survived += u32::from(!round.verdict.is_failure());
            *all += 1;
        }
    }
    if faults.is_empty() {
        return String::new();
    }
    let mut text = "\nsurvived\n".to_owned();
    for (fault, (survived, all)) in &faults {
        text += &format!("  {:<16} {survived} of {all}\n", fault.name());
    }
    let mut shown = Vec::new();
    for round in report.rounds.iter().filter(|round| round.verdict.is_failure()) {
        let faults: Vec<Fault> = round.strikes.iter().map(|strike| strike.fault).collect();
        // One round of each fault is enough to begin with. The others are above.
        if shown.contains(&faults) {
            continue;
        }
        let Verdict::Failed(why) = &round.verdict else { continue };
        let (section, duty) = faults.first().map_or(("", ""), |fault| fault.duty());
        let saw = match round.server_saw.as_slice() {
            [] => String::new(),
            saw => format!("  what the server saw:\n    {}\n", saw.join("\n    ")),
        };
        text += &format!(
            "\nround {}: {why}\n{}{saw}  the client is to {duty} ([MS-SMB2] {section})\n  repeat it:\n    {}\n",
            round.number,
            indented(&round.outcome.output),
            report.repetition(round)
        );
        shown.push(faults);
    }
    text
}
