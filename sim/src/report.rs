//! The report of a worker to its controller: one line with counters and a verdict, and the exit code.

use std::collections::BTreeMap;
use std::fmt;

use crate::event::{ClientEvent, ClientWriteOutcome, SimEvent};

/// Exit codes. A crash and a violation have different ones.
pub mod exit {
    pub const OK: u8 = 0;
    /// A panic occurred, or the plan could not be run.
    pub const CRASH: u8 = 101;
    /// After the faults had ended, some work did not finish.
    pub const LIVENESS: u8 = 102;
    /// A property was violated.
    pub const CORRECTNESS: u8 = 103;
}

/// First word of the report line.
pub const REPORT_PREFIX: &str = "report";
/// Prefix of the coverage points' names in the report line.
const COVERAGE_PREFIX: &str = "mark:";

/// Counters of the clients' operations that were judged, cached ones included.
const OPERATION_COUNTERS: [&str; 13] = [
    "operations_in_histories",
    "opens",
    "closes",
    "reads",
    "reads_cached",
    "writes_acknowledged",
    "writes_refused",
    "locks",
    "names_changed",
    "listings",
    "listings_cached",
    "reclaims_elsewhere",
    "reclaims_same_node",
];

/// How often each kind of event happened, by the names in the report.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RunCounters(pub BTreeMap<String, u64>);

impl RunCounters {
    pub fn add(&mut self, name: &str, count: u64) {
        if count > 0 {
            *self.0.entry(name.to_owned()).or_default() += count;
        }
    }

    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Number of the clients' operations that were judged.
    pub fn operations(&self) -> u64 {
        OPERATION_COUNTERS.iter().map(|name| self.get(name)).sum()
    }

    /// Adds all of `other`.
    pub fn merge(&mut self, other: &RunCounters) {
        for (name, count) in &other.0 {
            self.add(name, *count);
        }
    }

    /// Adds one to the counter of an event.
    pub fn count_event(&mut self, event: &SimEvent) {
        match event {
            SimEvent::Client { event, .. } => self.count_client_event(event),
            SimEvent::EntryApplied { .. } => self.add("entries_applied", 1),
            SimEvent::IncarnationEnded { .. } => self.add("lives_ended", 1),
            SimEvent::VolumeFenced { .. } => self.add("volumes_given_up", 1),
            SimEvent::ResponseSent { .. } => self.add("replies_guarded", 1),
            SimEvent::StorageDropped { reason, .. } => {
                self.add(&format!("storage_dropped_{reason}"), 1)
            }
            SimEvent::StorageApplied { .. } => self.add("storage_applied", 1),
            SimEvent::StorageSubmitted { lease_held: false, .. } => {
                self.add("submitted_after_freeze", 1)
            }
            SimEvent::BreakEnded { .. } => self.add("breaks_ended", 1),
            SimEvent::AddressAdded { .. } => self.add("addresses_added", 1),
            SimEvent::RulesKept { cases, .. } => self.add("rule_cases", *cases),
            SimEvent::HistoryPassed { operations } => {
                self.add("histories_passed", 1);
                self.add("operations_in_histories", *operations);
            }
            _ => {}
        }
    }

    fn count_client_event(&mut self, event: &ClientEvent) {
        let name = match event {
            ClientEvent::Opened { .. } => "opens",
            ClientEvent::Reclaimed { elsewhere: true, .. } => "reclaims_elsewhere",
            ClientEvent::Reclaimed { .. } => "reclaims_same_node",
            ClientEvent::Replayed { .. } => "creates_replayed",
            ClientEvent::HandleLost { .. } => "handles_expired",
            ClientEvent::WriteEnded { end: ClientWriteOutcome::Acknowledged, .. } => {
                "writes_acknowledged"
            }
            ClientEvent::WriteEnded { end: ClientWriteOutcome::Refused, .. } => "writes_refused",
            ClientEvent::ReadReturned { cached: true, .. } => "reads_cached",
            ClientEvent::ReadReturned { .. } => "reads",
            ClientEvent::Locked { .. } => "locks",
            ClientEvent::BreakReceived { .. } => "breaks_received",
            ClientEvent::WriteBuffered { .. } => "writes_kept_back",
            ClientEvent::AcknowledgementAccepted { .. } => "breaks_acknowledged",
            ClientEvent::OpenedUnshared { .. } => "opened_alone",
            ClientEvent::NameChanged { .. } => "names_changed",
            ClientEvent::Listed { cached: true, .. } => "listings_cached",
            ClientEvent::Listed { .. } => "listings",
            ClientEvent::WatchNotified { .. } => "watches_told",
            ClientEvent::CloseInvoked { .. } => "closes",
            _ => return,
        };
        self.add(name, 1);
    }
}

impl fmt::Display for RunCounters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (name, count)) in self.0.iter().enumerate() {
            let space = if at == 0 { "" } else { " " };
            write!(f, "{space}{name}={count}")?;
        }
        Ok(())
    }
}

/// One run's result.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RunReport {
    pub seed: u64,
    pub trace_hash: u64,
    /// Simulated duration of the run, in milliseconds.
    pub simulated_millis: u64,
    /// CPU time of the run, in milliseconds.
    pub cpu_millis: u64,
    pub counters: RunCounters,
    /// How often the run reached each coverage point.
    pub coverage: RunCounters,
    /// Empty if there is no violation. Otherwise the checker and what it found, or "crash" and the panic.
    pub violation: String,
}

impl RunReport {
    /// Name of the checker, or the place of a panic, without details.
    pub fn checker(&self) -> &str {
        match self.violation.split_once(": ") {
            Some(("crash", panic)) => panic.split(": ").next().unwrap_or(panic),
            Some((checker, _)) => checker,
            None => &self.violation,
        }
    }

    /// Formats the report as one line.
    pub fn to_line(&self) -> String {
        let violation = self.violation.replace(['\n', '\r'], " ");
        let coverage =
            self.coverage.0.iter().map(|(name, count)| format!("{COVERAGE_PREFIX}{name}={count} "));
        format!(
            "{REPORT_PREFIX} seed={} hash={:016x} millis={} cpu={} {} {}violation={violation}",
            self.seed,
            self.trace_hash,
            self.simulated_millis,
            self.cpu_millis,
            self.counters,
            coverage.collect::<String>()
        )
    }

    /// Parses the line of a report.
    pub fn from_line(line: &str) -> Option<RunReport> {
        let rest = line.strip_prefix(REPORT_PREFIX)?.trim_start();
        let (fields, violation) = rest.split_once("violation=")?;
        let mut report =
            RunReport { violation: violation.trim().to_owned(), ..RunReport::default() };
        for field in fields.split_whitespace() {
            let (name, value) = field.split_once('=')?;
            match name {
                "seed" => report.seed = value.parse().ok()?,
                "hash" => report.trace_hash = u64::from_str_radix(value, 16).ok()?,
                "millis" => report.simulated_millis = value.parse().ok()?,
                "cpu" => report.cpu_millis = value.parse().ok()?,
                _ => match name.strip_prefix(COVERAGE_PREFIX) {
                    Some(point) => report.coverage.add(point, value.parse().ok()?),
                    None => report.counters.add(name, value.parse().ok()?),
                },
            }
        }
        Some(report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_round_trips_through_its_line() {
        let mut report = RunReport {
            seed: 7,
            trace_hash: 0xdead_beef,
            simulated_millis: 20_000,
            cpu_millis: 900,
            violation: "registers: a value of n1 is back".to_owned(),
            ..RunReport::default()
        };
        report.counters.add("reads", 3);
        report.counters.add("locks", 1);
        report.coverage.add("torn_tail_is_cut", 2);
        assert_eq!(report.checker(), "registers");
        assert_eq!(RunReport::from_line(&report.to_line()), Some(report));
        assert_eq!(RunReport::from_line("something else"), None);
        let violation = "crash: panicked at a/b.rs:3:5:\nno: way".to_owned();
        let crash = RunReport { violation, ..RunReport::default() };
        let crash = RunReport::from_line(&crash.to_line()).unwrap_or_default();
        assert_eq!(crash.checker(), "panicked at a/b.rs:3:5");
    }
}
