//! Results as one page with the timeline of each failover. It needs no other file, no colour, and no wide screen.

use std::fmt::Write as _;

use quick_xml::escape::escape;

use super::Report;
use crate::rounds::{Round, Verdict};
use crate::story;

const PAGE: &str = include_str!("page.html");

/// The whole page.
pub fn page(report: &Report) -> String {
    let mut rounds = String::new();
    for round in &report.rounds {
        rounds += &section(report, round);
    }
    let seed = report.setup.as_ref().map_or(0, |setup| setup.seed);
    let summary = format!(
        "{} of {} rounds survived. Seed {seed}.",
        report.rounds.len() - report.failures(),
        report.rounds.len(),
    );
    let command: Vec<String> =
        report.command.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let command = escape(command.join(" ")).into_owned();
    let mut page = String::new();
    let mut rest = PAGE;
    for (place, text) in [
        ("STYLE", story::STYLE.to_owned()),
        ("SUMMARY", summary),
        ("COMMAND", command),
        ("ROUNDS", rounds),
    ] {
        let (before, after) = rest.split_once(place).unwrap_or((rest, ""));
        page += before;
        page += &text;
        rest = after;
    }
    page + rest
}

fn section(report: &Report, round: &Round) -> String {
    let strikes: Vec<String> = round.strikes.iter().map(ToString::to_string).collect();
    let (mark, result) = match &round.verdict {
        Verdict::Survived => ("\u{2713}", "Survived".to_owned()),
        Verdict::Reported => ("\u{2713}", "Failed and said so, which is right".to_owned()),
        Verdict::Failed(why) => ("\u{2717}", format!("Did not survive: {why}")),
    };
    let mut text = format!(
        "<article>\n<h3>{mark} Round {}: {}</h3>\n<p>{}</p>\n{}",
        round.number,
        escape(strikes.join(", ")),
        escape(format!("{result}.")),
        story::outage_html(&round.events)
    );
    text += &match story::timeline_html(&round.events) {
        steps if steps.is_empty() => {
            "<p>The fault did not come: the command did not get that far.</p>\n".to_owned()
        }
        steps => steps,
    };
    if !round.server_saw.is_empty() {
        text += "<p>What the server saw:</p>\n<ul>\n";
        for saw in &round.server_saw {
            let _ = writeln!(text, "<li>{}</li>", escape(saw));
        }
        text += "</ul>\n";
    }
    if round.verdict.is_failure() {
        let _ = writeln!(
            text,
            "<details><summary>Output and repetition</summary>\n<pre>{}</pre>\n<pre>{}</pre>\n</details>",
            escape(&round.outcome.output),
            escape(report.repetition(round))
        );
    }
    text + "</article>\n"
}
