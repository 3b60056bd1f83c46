//! Results as one page with the timeline of each failover. It needs no other file, no colour, and
//! no wide screen.

use std::fmt::Write as _;

use quick_xml::escape::escape;

use super::{ChaosReport, RunVerdict};
use crate::failover;
use crate::rounds::{RoundResult, RoundVerdict};

const PAGE: &str = include_str!("page.html");

/// The whole page.
pub fn page(report: &ChaosReport, verdict: &RunVerdict) -> String {
    let mut rounds = String::new();
    for round in &report.rounds {
        rounds += &round_html(report, round);
    }
    let seed = report.setup.as_ref().map_or(0, |setup| setup.seed);
    let mut summary = format!(
        "{} of {} rounds survived. Seed {seed}.",
        report.count(RoundVerdict::is_survival),
        report.rounds.len(),
    );
    if let RunVerdict::Aborted(error) = verdict {
        summary += &format!(" The run is incomplete: {}", escape(error.to_string()));
    }
    let command: Vec<String> =
        report.command.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let command = escape(command.join(" ")).into_owned();
    let mut page = String::new();
    let mut rest = PAGE;
    for (placeholder, text) in [
        ("STYLE", failover::STYLE.to_owned()),
        ("SUMMARY", summary),
        ("COMMAND", command),
        ("ROUNDS", rounds),
    ] {
        let (before, after) = rest.split_once(placeholder).unwrap_or((rest, ""));
        page += before;
        page += &text;
        rest = after;
    }
    page + rest
}

fn round_html(report: &ChaosReport, round: &RoundResult) -> String {
    let faults: Vec<String> = round.faults.iter().map(ToString::to_string).collect();
    let symbol = match &round.verdict {
        RoundVerdict::Survived | RoundVerdict::ExpectedFailure => "\u{2713}",
        RoundVerdict::Skipped => "\u{2013}",
        RoundVerdict::Failed(_) => "\u{2717}",
    };
    let mut text = format!(
        "<article>\n<h3>{symbol} Round {}: {}</h3>\n<p>{}</p>\n{}",
        round.number,
        escape(faults.join(", ")),
        escape(round.sentence()),
        failover::outage_html(&round.events)
    );
    text += &match failover::timeline_html(&round.events) {
        steps if steps.is_empty() => {
            "<p>The fault did not come: the command did not get that far.</p>\n".to_owned()
        }
        steps => steps,
    };
    if !round.observations.is_empty() {
        text += "<p>What the server saw:</p>\n<ul>\n";
        for observation in &round.observations {
            let _ = writeln!(text, "<li>{}</li>", escape(observation));
        }
        text += "</ul>\n";
    }
    if round.verdict.is_failure() {
        let _ = writeln!(
            text,
            "<details><summary>Output and repetition</summary>\n<pre>{}</pre>\n<pre>{}</pre>\n</details>",
            escape(&round.outcome.output),
            escape(report.repeat_command(round))
        );
    }
    text + "</article>\n"
}
