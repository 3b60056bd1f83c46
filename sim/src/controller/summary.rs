//! The result of a run and of a sweep, for people and for programs.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::plan::display::time;
use crate::plan::pairs::pair_count;
use crate::report::{RunCounters, RunReport};

/// The most informative counters of a run, with their labels.
const KEY_COUNTERS: [(&str, &str); 5] = [
    ("crashes", "crashes"),
    ("partitions", "partitions"),
    ("lives_ended", "nodes taken over"),
    ("writes_acknowledged", "acknowledged writes"),
    ("reads", "reads checked"),
];

/// The counters that replace reads and writes in a run with histories.
const HISTORY_COUNTERS: [(&str, &str); 3] = [
    ("histories_passed", "histories passed"),
    ("histories_undecided", "not decided"),
    ("operations_in_histories", "operations judged"),
];

/// The counter that replaces them in a run with rules.
const RULE_COUNTERS: [(&str, &str); 1] = [("rule_cases", "cases of rules checked")];

/// The result of a run in a sentence, and what to do next if a property was violated.
pub fn text(report: &RunReport) -> String {
    match report.violation.as_str() {
        "" => format!(
            "Every promise was kept: {} simulated, {}.",
            time(Duration::from_millis(report.simulated_millis)),
            counts(&report.counters)
        ),
        violation => format!(
            "A promise was broken. {violation}\n\
             What led to it: holdfast-sim report --seed {} --html run.html",
            report.seed
        ),
    }
}

/// The most informative counters, separated by commas.
pub fn counts(counters: &RunCounters) -> String {
    let (faults, work) = KEY_COUNTERS.split_at(3);
    let special = [&HISTORY_COUNTERS[..], &RULE_COUNTERS[..]];
    let work = special.into_iter().find(|names| counters.get(names[0].0) > 0).unwrap_or(work);
    let formatted =
        faults.iter().chain(work).map(|(name, label)| format!("{} {label}", counters.get(name)));
    let pairs = (counters.get("pairs_played") > 0).then(|| {
        let [played, failed] = ["pairs_played", "pairs_failed"].map(|name| counters.get(name));
        format!("{played} of {} pairs played, {failed} pairs failed", pair_count())
    });
    formatted.chain(pairs).collect::<Vec<_>>().join(", ")
}

/// The result of a run as a JSON object. Fields are only ever added.
#[derive(Serialize)]
struct RunResult<'r> {
    seed: u64,
    kept: bool,
    violation: &'r str,
    trace: String,
    simulated_seconds: f64,
    processor_seconds: f64,
    counts: &'r BTreeMap<String, u64>,
    marks: &'r BTreeMap<String, u64>,
}

/// Formats the result of a run for programs.
pub fn json(report: &RunReport) -> serde_json::Result<String> {
    serde_json::to_string(&RunResult {
        seed: report.seed,
        kept: report.violation.is_empty(),
        violation: &report.violation,
        trace: format!("{:016x}", report.trace_hash),
        simulated_seconds: report.simulated_millis as f64 / 1000.0,
        processor_seconds: report.cpu_millis as f64 / 1000.0,
        counts: &report.counters.0,
        marks: &report.coverage.0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_told_in_a_sentence() {
        let mut report = RunReport { seed: 7, simulated_millis: 21_000, ..RunReport::default() };
        report.counters.add("writes_acknowledged", 230);
        let formatted = text(&report);
        assert!(
            formatted.starts_with("Every promise was kept: 21 s simulated, 0 crashes"),
            "{formatted}"
        );
        assert!(formatted.contains("230 acknowledged writes"), "{formatted}");
        report.violation = "locks: two hold \"it\"".to_owned();
        assert!(text(&report).contains("locks: two hold") && text(&report).contains("--seed 7"));
        let value: serde_json::Value = serde_json::from_str(&json(&report).unwrap()).unwrap();
        assert_eq!(
            (&value["kept"], &value["violation"]),
            (&false.into(), &"locks: two hold \"it\"".into())
        );
    }
}
