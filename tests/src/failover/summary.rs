//! The table at the end: one line for each fault, and the verdict.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use super::checkers::ViolationKind;
use super::faults::Fault;
use super::measure::percentile;
use super::results::{RoundResult, WorkCounts};

/// Columns of the table, and the kinds of violations that each of them counts.
const COLUMNS: [(&str, &[ViolationKind]); 5] = [
    ("handles", &[ViolationKind::LostHandle]),
    ("writes", &[ViolationKind::LostWrite]),
    ("torn", &[ViolationKind::TornWrite]),
    ("doubled", &[ViolationKind::DoubledCreate]),
    (
        "other",
        &[
            ViolationKind::BrokenLock,
            ViolationKind::StaleCache,
            ViolationKind::BadAnswer,
            ViolationKind::Stuck,
        ],
    ),
];

/// Operations of other clients that take no longer than this are never too slow. Used where they are compared
/// with those before the fault.
const BYSTANDER_LATENCY_FLOOR: Duration = Duration::from_millis(20);

/// All rounds of a fault together.
#[derive(Default)]
struct FaultTotals {
    rounds: u64,
    affected: Vec<Duration>,
    others: Vec<Duration>,
    baseline: Vec<Duration>,
    broken: BTreeMap<ViolationKind, u64>,
    counts: WorkCounts,
}

impl FaultTotals {
    fn of(rounds: &[RoundResult], fault: Fault) -> FaultTotals {
        let mut totals = FaultTotals::default();
        for round in rounds.iter().filter(|round| round.fault == fault) {
            totals.rounds += 1;
            totals.affected.extend(&round.affected);
            totals.others.extend(&round.others);
            totals.baseline.extend(&round.baseline);
            totals.counts.add(round.counts);
            for (kind, count) in &round.violations {
                *totals.broken.entry(*kind).or_default() += count;
            }
        }
        totals
    }

    fn verdict(&self, fault: Fault, loaded: bool) -> FaultVerdict {
        let within = percentile(&self.affected, fault.judged_percentile());
        let slow = within.is_some_and(|within| within > fault.blackout_limit());
        // Operations of other clients may take twice as long as before the fault, or up to `BYSTANDER_LATENCY_FLOOR`.
        let slow = slow
            || percentile(&self.baseline, 99).is_some_and(|before| {
                percentile(&self.others, 99)
                    .is_some_and(|p99| p99 > BYSTANDER_LATENCY_FLOOR.max(before * 2))
            });
        match (self.broken.is_empty(), slow) {
            (false, _) => FaultVerdict::Broken,
            _ if self.counts.cuts > 0 && self.counts.refused == 0 => FaultVerdict::NotShown,
            _ if fault == Fault::PowerCut && self.counts.lost == 0 => FaultVerdict::NotShown,
            (true, true) if loaded => FaultVerdict::SlowUnderLoad,
            (true, true) => FaultVerdict::Slow,
            (true, false) => FaultVerdict::Good,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FaultVerdict {
    Good,
    Slow,
    /// The limit was exceeded, but the machine is busy with other work.
    SlowUnderLoad,
    Broken,
    /// The rounds prove nothing: no operation of a node arrived after it was cut off, or a power cut lost
    /// nothing.
    NotShown,
}

impl FaultVerdict {
    fn text(self) -> &'static str {
        match self {
            FaultVerdict::Good => "ok",
            FaultVerdict::Slow => "TOO SLOW",
            FaultVerdict::SlowUnderLoad => "ok (slow)",
            FaultVerdict::Broken => "BROKEN",
            FaultVerdict::NotShown => "NOT SHOWN",
        }
    }
}

/// How the table is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TableFormat {
    /// Aligned columns.
    Plain,
    Markdown,
}

/// Formats the table: one line per fault, and the totals below it.
pub fn table(
    rounds: &[RoundResult],
    faults: &[Fault],
    loaded: bool,
    format: TableFormat,
) -> String {
    let mut lines = vec![headings()];
    let mut total_counts = WorkCounts::default();
    for fault in faults {
        let totals = FaultTotals::of(rounds, *fault);
        if totals.rounds == 0 {
            continue;
        }
        total_counts.add(totals.counts);
        let lost = COLUMNS.iter().map(|(_, kinds)| {
            kinds.iter().filter_map(|kind| totals.broken.get(kind)).sum::<u64>().to_string()
        });
        let mut line = vec![fault.name().to_owned(), totals.rounds.to_string()];
        line.extend(lost);
        line.extend([50, 99, 100].map(|percent| seconds(percentile(&totals.affected, percent))));
        line.push(seconds(Some(fault.blackout_limit())));
        line.extend([99, 100].map(|percent| seconds(percentile(&totals.others, percent))));
        line.push(totals.verdict(*fault, loaded).text().to_owned());
        lines.push(line);
    }
    let mut text = match format {
        TableFormat::Plain => plain(&lines),
        TableFormat::Markdown => markdown(&lines),
    };
    let WorkCounts {
        reclaimed,
        writes,
        creates,
        replays,
        locks,
        breaks,
        cached,
        cuts,
        refused,
        lost,
    } = total_counts;
    let _ = writeln!(
        text,
        "done: {reclaimed} handles reclaimed, {writes} writes acknowledged, {creates} creates \
         ({replays} replayed), {locks} locks, {breaks} lease breaks, {cached} cached reads"
    );
    if cuts > 0 {
        let _ = writeln!(
            text,
            "cut off at the storage: {cuts} frozen nodes, whose operations that came later were all \
             refused: {refused}"
        );
    }
    if lost > 0 {
        let _ =
            writeln!(text, "lost at power cuts: {lost} changes, all of which had not been synced");
    }
    text
}

fn plain(lines: &[Vec<String>]) -> String {
    let mut text = String::new();
    for line in lines {
        for (column, cell) in line.iter().enumerate() {
            let widest = lines.iter().filter_map(|line| line.get(column)).map(String::len).max();
            let width = widest.unwrap_or(0);
            // Writing to a string cannot fail.
            let _ = match column {
                0 => write!(text, "{cell:width$}"),
                _ => write!(text, "  {cell:>width$}"),
            };
        }
        text.push('\n');
    }
    text
}

fn markdown(lines: &[Vec<String>]) -> String {
    let mut text = String::new();
    for (number, line) in lines.iter().enumerate() {
        text += &format!("| {} |\n", line.join(" | "));
        if number == 0 {
            text += &format!("|---{}|\n", "|---:".repeat(line.len() - 1));
        }
    }
    text.push('\n');
    text
}

fn headings() -> Vec<String> {
    let lost = COLUMNS.iter().map(|(name, _)| *name);
    ["fault", "rounds"]
        .into_iter()
        .chain(lost)
        .chain(["p50", "p99", "worst", "limit", "others p99", "worst", "verdict"])
        .map(str::to_owned)
        .collect()
}

fn seconds(time: Option<Duration>) -> String {
    time.map_or_else(|| "-".to_owned(), |time| format!("{:.3}", time.as_secs_f64()))
}

/// True if every judged fault is good.
pub fn is_good(rounds: &[RoundResult], faults: &[Fault], loaded: bool) -> bool {
    faults.iter().all(|fault| {
        let verdict = FaultTotals::of(rounds, *fault).verdict(*fault, loaded);
        matches!(verdict, FaultVerdict::Good | FaultVerdict::SlowUnderLoad)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(fault: Fault, millis: u64, broken: &[(ViolationKind, u64)]) -> RoundResult {
        RoundResult {
            fault,
            number: 1,
            seed: 1,
            affected: vec![Duration::from_millis(millis)],
            others: Vec::new(),
            baseline: Vec::new(),
            violations: broken.iter().copied().collect(),
            counts: WorkCounts::default(),
        }
    }

    #[test]
    fn a_busy_machine_excuses_delays_but_no_losses() {
        let fault = Fault::KillLeader;
        let slow = [round(fault, 9_000, &[])];
        assert!(!is_good(&slow, &[fault], false));
        assert!(is_good(&slow, &[fault], true));
        let lost = [round(fault, 10, &[(ViolationKind::LostWrite, 1)])];
        assert!(!is_good(&lost, &[fault], true));
        assert!(table(&lost, &[fault], true, TableFormat::Plain).contains("BROKEN"));
        assert!(is_good(&[round(fault, 1_500, &[])], &[fault], false));
    }

    #[test]
    fn a_fence_that_refused_no_operation_does_not_count() {
        let fault = Fault::StopCut;
        let mut cut = round(fault, 10, &[]);
        cut.counts = WorkCounts { cuts: 1, ..WorkCounts::default() };
        assert!(!is_good(&[cut.clone()], &[fault], true));
        let refusing = WorkCounts { cuts: 1, refused: 7, ..WorkCounts::default() };
        let other = RoundResult { counts: refusing, ..cut.clone() };
        assert!(is_good(&[cut, other.clone()], &[fault], false));
        assert!(table(&[other], &[fault], false, TableFormat::Plain).contains("1 frozen nodes"));
    }

    #[test]
    fn other_clients_are_compared_with_their_own_baseline() {
        let fault = Fault::ManyOpens;
        let mut round = round(fault, 1_000, &[]);
        round.baseline = vec![Duration::from_millis(15)];
        round.others = vec![Duration::from_millis(30)];
        assert!(is_good(&[round.clone()], &[fault], false));
        round.others = vec![Duration::from_millis(31)];
        assert!(!is_good(&[round], &[fault], false));
    }

    #[test]
    fn a_rolling_restart_must_never_be_slow() {
        let fault = Fault::Rolling;
        let mut rounds = vec![round(fault, 200, &[]); 300];
        rounds[7].affected = vec![Duration::from_millis(301)];
        assert!(!is_good(&rounds, &[fault], false));
        let text = table(&rounds, &[fault], false, TableFormat::Markdown);
        assert!(
            text.starts_with("| fault | rounds |") && text.contains("| TOO SLOW |\n"),
            "{text}"
        );
    }

    #[test]
    fn table_columns_are_aligned() {
        let rounds = [round(Fault::KillAll, 10, &[]), round(Fault::Stop, 12_345, &[])];
        let text = table(&rounds, &Fault::ALL, false, TableFormat::Plain);
        let table: Vec<&str> = text.lines().take(3).collect();
        assert!(table.iter().all(|line| line.len() == table[0].len()), "{text}");
    }
}
