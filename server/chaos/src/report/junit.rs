//! Results as a JUnit file, which CI systems show: a test case for each round.

use std::io;
use std::time::Duration;

use quick_xml::Writer;
use quick_xml::events::BytesText;

use super::ChaosReport;
use crate::rounds::{RoundResult, RoundVerdict};

/// The whole file.
pub fn render(report: &ChaosReport) -> io::Result<Vec<u8>> {
    let mut writer = Writer::new_with_indent(Vec::new(), b' ', 2);
    let elapsed: Duration = report.rounds.iter().map(|round| round.duration).sum();
    writer
        .create_element("testsuite")
        .with_attributes([
            ("name", "holdfast chaos"),
            ("tests", report.rounds.len().to_string().as_str()),
            ("failures", report.failure_count().to_string().as_str()),
            ("time", seconds(elapsed).as_str()),
        ])
        .write_inner_content(|writer| {
            report.rounds.iter().try_for_each(|round| write_test_case(writer, report, round))
        })?;
    Ok(writer.into_inner())
}

fn write_test_case(
    writer: &mut Writer<Vec<u8>>,
    report: &ChaosReport,
    round: &RoundResult,
) -> io::Result<()> {
    let titles: Vec<String> = round.faults.iter().map(ToString::to_string).collect();
    let faults: Vec<&str> = round.faults.iter().map(|scheduled| scheduled.fault.name()).collect();
    let name = format!("round {}: {}", round.number, titles.join(", "));
    let class = format!("chaos.{}", faults.join("+"));
    let case = writer.create_element("testcase").with_attributes([
        ("classname", class.as_str()),
        ("name", name.as_str()),
        ("time", seconds(round.duration).as_str()),
    ]);
    let RoundVerdict::Failed(reason) = &round.verdict else {
        case.write_empty()?;
        return Ok(());
    };
    let observations: String = round
        .observations
        .iter()
        .map(|observations| format!("the server saw: {observations}\n"))
        .collect();
    let details = format!(
        "{}\n{observations}repeat it: {}\n",
        round.outcome.output,
        report.repeat_command(round)
    );
    case.write_inner_content(|writer| {
        let failure = writer.create_element("failure");
        let failure = failure.with_attribute(("message", sanitize_xml(reason).as_str()));
        failure.write_text_content(BytesText::new(&sanitize_xml(&details)))?;
        Ok(())
    })?;
    Ok(())
}

/// The text without characters that XML cannot contain, even escaped.
fn sanitize_xml(text: &str) -> String {
    let is_allowed = |c: char| matches!(c, '\t' | '\n' | '\r' | ' '..='\u{D7FF}' | '\u{E000}'..='\u{FFFD}' | '\u{10000}'..);
    text.chars().map(|c| if is_allowed(c) { c } else { char::REPLACEMENT_CHARACTER }).collect()
}

fn seconds(time: Duration) -> String {
    format!("{:.3}", time.as_secs_f64())
}
