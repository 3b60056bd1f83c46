//! Results as a JUnit file, which CI systems show: a test case for each round.

use std::io;
use std::time::Duration;

use quick_xml::Writer;
use quick_xml::events::BytesText;

use super::Report;
use crate::rounds::{Round, Verdict};

/// The whole file.
pub fn file(report: &Report) -> io::Result<Vec<u8>> {
    let mut writer = Writer::new_with_indent(Vec::new(), b' ', 2);
    let took: Duration = report.rounds.iter().map(|round| round.took).sum();
    writer
        .create_element("testsuite")
        .with_attributes([
            ("name", "holdfast chaos"),
            ("tests", report.rounds.len().to_string().as_str()),
            ("failures", report.failures().to_string().as_str()),
            ("time", seconds(took).as_str()),
        ])
        .write_inner_content(|writer| {
            report.rounds.iter().try_for_each(|round| case(writer, report, round))
        })?;
    Ok(writer.into_inner())
}

fn case(writer: &mut Writer<Vec<u8>>, report: &Report, round: &Round) -> io::Result<()> {
    let strikes: Vec<String> = round.strikes.iter().map(ToString::to_string).collect();
    let faults: Vec<&str> = round.strikes.iter().map(|strike| strike.fault.name()).collect();
    let name = format!("round {}: {}", round.number, strikes.join(", "));
    let class = format!("chaos.{}", faults.join("+"));
    let case = writer.create_element("testcase").with_attributes([
        ("classname", class.as_str()),
        ("name", name.as_str()),
        ("time", seconds(round.took).as_str()),
    ]);
    let Verdict::Failed(why) = &round.verdict else {
        case.write_empty()?;
        return Ok(());
    };
    let saw: String =
        round.server_saw.iter().map(|saw| format!("the server saw: {saw}\n")).collect();
    let details =
        format!("{}\n{saw}repeat it: {}\n", round.outcome.output, report.repetition(round));
    case.write_inner_content(|writer| {
        let failure = writer.create_element("failure");
        let failure = failure.with_attribute(("message", allowed(why).as_str()));
        failure.write_text_content(BytesText::new(&allowed(&details)))?;
        Ok(())
    })?;
    Ok(())
}

/// The text without characters that XML cannot contain, even escaped.
fn allowed(text: &str) -> String {
    let is_allowed = |c: char| matches!(c, '\t' | '\n' | '\r' | ' '..='\u{D7FF}' | '\u{E000}'..='\u{FFFD}' | '\u{10000}'..);
    text.chars().map(|c| if is_allowed(c) { c } else { char::REPLACEMENT_CHARACTER }).collect()
}

fn seconds(time: Duration) -> String {
    format!("{:.3}", time.as_secs_f64())
}
