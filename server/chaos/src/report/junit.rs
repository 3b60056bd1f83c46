//! Results as a JUnit file, which CI systems show: a test case for each round.

use std::io;
use std::time::Duration;

use quick_xml::Writer;
use quick_xml::events::BytesText;

use super::{ChaosReport, RunVerdict};
use crate::rounds::{RoundResult, RoundVerdict};

/// The whole file. A run without a result gets a test case with an error, because CI systems take
/// a file without failures and errors for a pass.
pub fn render(report: &ChaosReport, verdict: &RunVerdict) -> io::Result<Vec<u8>> {
    let mut writer = Writer::new_with_indent(Vec::new(), ' ', 2);
    let elapsed: Duration = report.rounds.iter().map(|round| round.duration).sum();
    let error = verdict.problem().filter(|_| !matches!(verdict, RunVerdict::Failed(_)));
    let errors = usize::from(error.is_some());
    writer
        .create_element("testsuite")
        .with_attributes([
            ("name", "holdfast chaos"),
            ("tests", (report.rounds.len() + errors).to_string().as_str()),
            ("failures", report.count(RoundVerdict::is_failure).to_string().as_str()),
            ("errors", errors.to_string().as_str()),
            ("skipped", report.skipped_count().to_string().as_str()),
            ("time", seconds(elapsed).as_str()),
        ])
        .write_inner_content(|writer| {
            report.rounds.iter().try_for_each(|round| write_test_case(writer, report, round))?;
            error.as_deref().map_or(Ok(()), |error| write_error_case(writer, error))
        })?;
    Ok(writer.into_inner())
}

fn write_error_case(writer: &mut Writer<Vec<u8>>, error: &str) -> io::Result<()> {
    let case = writer.create_element("testcase");
    case.with_attributes([("classname", "chaos"), ("name", "run")]).write_inner_content(
        |writer| write_result(writer, "error", error.lines().next().unwrap_or_default(), error),
    )?;
    Ok(())
}

/// Writes the element that says why a test case has not passed.
fn write_result(
    writer: &mut Writer<Vec<u8>>,
    element: &str,
    message: &str,
    details: &str,
) -> io::Result<()> {
    let result = writer.create_element(element);
    let result = result.with_attribute(("message", sanitize_xml(message).as_str()));
    result.write_text_content(BytesText::new(&sanitize_xml(details)))?;
    Ok(())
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
    match &round.verdict {
        RoundVerdict::Survived if round.was_spared() => case.write_inner_content(|writer| {
            let output = writer.create_element("system-out");
            output.write_text_content(BytesText::new(&round.sentence())).map(drop)
        })?,
        RoundVerdict::Survived | RoundVerdict::ExpectedFailure => case.write_empty()?,
        RoundVerdict::Skipped => {
            case.write_inner_content(|writer| write_result(writer, "skipped", "no fault came", ""))?
        }
        RoundVerdict::Failed(reason) => case.write_inner_content(|writer| {
            write_result(writer, "failure", reason, &failure_details(report, round))
        })?,
    };
    Ok(())
}

fn failure_details(report: &ChaosReport, round: &RoundResult) -> String {
    let observations: String = round
        .observations
        .iter()
        .map(|observations| format!("the server saw: {observations}\n"))
        .collect();
    format!("{}\n{observations}repeat it: {}\n", round.outcome.output, report.repeat_command(round))
}

/// The text without characters that XML cannot contain, even escaped.
fn sanitize_xml(text: &str) -> String {
    let is_allowed = |c: char| matches!(c, '\t' | '\n' | '\r' | ' '..='\u{D7FF}' | '\u{E000}'..='\u{FFFD}' | '\u{10000}'..);
    text.chars().map(|c| if is_allowed(c) { c } else { char::REPLACEMENT_CHARACTER }).collect()
}

fn seconds(time: Duration) -> String {
    format!("{:.3}", time.as_secs_f64())
}
