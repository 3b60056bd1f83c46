//! Counts the verdicts of histories, and formats the result.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_model::deviation::ModelTolerances;
use holdfast_model::history::{ServerFeature, ServerTopology};
use holdfast_model::player::{
    HistoryOutcome, HistoryVerdict, HistoryViolation, UndecidedReason, WorkspaceError,
};
use holdfast_terminal::stop_signal::StopToken;

/// Prints a line, and requests a stop if standard output is closed.
pub fn print(line: &str, stop: &StopToken) {
    if writeln!(std::io::stdout(), "{line}").is_err() {
        stop.request();
    }
}

/// What the server lacks.
pub fn describe_missing_features(topology: &ServerTopology) -> String {
    let missing =
        ServerFeature::ALL.into_iter().filter(|feature| !topology.features.contains(feature));
    let mut missing: Vec<&str> = missing.map(ServerFeature::description).collect();
    if !topology.shares.iter().any(|share| share.continuously_available) {
        missing.push("persistent handles");
    }
    match missing.is_empty() {
        true => "The server offers every feature that histories use.".to_owned(),
        false => format!("Not offered, and not tested: {}.", missing.join(", ")),
    }
}

#[derive(Default)]
pub struct VerifySummary {
    passed: u64,
    undecided: u64,
    operations: usize,
    failed_connections: usize,
    /// The server has refused what each history needs, or is gone.
    is_unusable: bool,
    pub is_interrupted: bool,
    /// The first violation that was not saved, with the name of its history.
    pub violation: Option<(String, HistoryViolation)>,
    /// Where violations are saved, so that they do not end the run.
    dialogue_directory: Option<PathBuf>,
    saved_violations: u64,
}

impl VerifySummary {
    pub fn new(dialogue_directory: Option<PathBuf>) -> VerifySummary {
        VerifySummary { dialogue_directory, ..VerifySummary::default() }
    }

    /// Counts a history. Returns the line about one that was not decided, or whose violation was saved.
    pub fn add(
        &mut self,
        name: String,
        outcome: Result<HistoryOutcome, WorkspaceError>,
    ) -> Option<String> {
        let reason = match outcome {
            Ok(HistoryOutcome { verdict, operations, failures }) => {
                self.operations += operations;
                self.failed_connections += failures;
                match verdict {
                    HistoryVerdict::Passed => {
                        self.passed += 1;
                        return None;
                    }
                    HistoryVerdict::Violated(violation) => {
                        return self.add_violation(name, violation);
                    }
                    HistoryVerdict::Undecided(doubt) => {
                        // A server that is gone also fails the next history's directory.
                        self.is_unusable |= matches!(doubt, UndecidedReason::NoSession(_))
                            && self.dialogue_directory.is_none();
                        doubt.to_string()
                    }
                }
            }
            Err(error) => {
                self.is_unusable = true;
                error.to_string()
            }
        };
        self.undecided += 1;
        Some(format!("The history of {name} is not decided: {reason}."))
    }

    fn add_violation(&mut self, name: String, violation: HistoryViolation) -> Option<String> {
        let mut failure = None;
        if let Some(directory) = &self.dialogue_directory {
            let path = directory.join(format!("{}.txt", name.replace(' ', "-")));
            match std::fs::write(&path, &violation.dialogue) {
                Ok(()) => {
                    self.saved_violations += 1;
                    return Some(format!(
                        "The history of {name} has a wrong answer: see {}",
                        path.display()
                    ));
                }
                Err(error) => failure = Some(format!("Cannot write {}: {error}.", path.display())),
            }
        }
        self.violation.get_or_insert((name, violation));
        failure
    }

    pub fn is_violated(&self) -> bool {
        self.violation.is_some() || self.saved_violations > 0
    }

    /// True if further histories are of no use.
    pub fn should_stop(&self) -> bool {
        self.violation.is_some() || self.is_unusable
    }

    pub fn has_passed(&self) -> bool {
        !self.is_violated() && self.undecided == 0 && self.passed > 0 && !self.is_interrupted
    }

    pub fn format_counts(&self, elapsed: Duration) -> String {
        format!(
            "{} s: {} histories passed, {} not decided; {} operations judged, {} connections failed.",
            elapsed.as_secs(),
            self.passed,
            self.undecided,
            self.operations,
            self.failed_connections
        )
    }

    pub fn format_verdict(&self, tolerances: &ModelTolerances) -> String {
        let Some((name, violation)) = &self.violation else {
            if self.is_violated() {
                return format!(
                    "Violated, in {} histories. To play one again, name its file with --dialogue.",
                    self.saved_violations
                );
            }
            return match self.has_passed() {
                true => "Passed: every answer was right.",
                false => "Not decided: no answer was wrong, but not every history was judged.",
            }
            .to_owned();
        };
        let advice = match violation.known_deviation(tolerances) {
            Some(deviation) => format!(
                "This is a known deviation from {}. {} To tolerate it, add --allow {deviation}",
                deviation.section(),
                deviation.behaviour()
            ),
            None => {
                "To play this dialogue again, save it and name the file with --dialogue".to_owned()
            }
        };
        format!("\n{}\nViolated, in the history of {name}. {advice}.", violation.dialogue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(verdict: HistoryVerdict) -> Result<HistoryOutcome, WorkspaceError> {
        Ok(HistoryOutcome { verdict, operations: 10, failures: 0 })
    }

    #[test]
    fn one_history_that_was_not_decided_prevents_a_pass() {
        let mut tally = VerifySummary::default();
        assert!(!tally.has_passed());
        assert_eq!(tally.add("seed 1".to_owned(), outcome(HistoryVerdict::Passed)), None);
        assert!(tally.has_passed());
        let line = tally.add(
            "seed 2".to_owned(),
            outcome(HistoryVerdict::Undecided(UndecidedReason::TooManyStates)),
        );
        assert!(line.unwrap().contains("seed 2 is not decided"));
        assert!(!tally.has_passed() && !tally.should_stop());
        assert!(tally.format_verdict(&ModelTolerances::default()).starts_with("Not decided"));
    }
}
