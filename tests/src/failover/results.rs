//! Results of rounds, and the file that keeps them. It gets one line per finished round, synced at once, so
//! that an interrupted run can continue.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write as _};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::anyhow;

use super::checkers::ViolationKind;
use super::faults::Fault;

/// Amount of work in a round. A round without work proves nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WorkCounts {
    /// Handles that clients reclaimed.
    pub reclaimed: u64,
    /// Writes that were acknowledged.
    pub writes: u64,
    /// CREATEs that were carried out.
    pub creates: u64,
    /// CREATEs that clients sent again because the first response was lost.
    pub replays: u64,
    pub locks: u64,
    /// Lease breaks that clients were sent.
    pub breaks: u64,
    /// Reads that clients served from their cache, as a lease allowed.
    pub cached: u64,
    /// Incarnations that were cut off from the storage.
    pub cuts: u64,
    /// Storage operations that were refused because their incarnation was cut off.
    pub refused: u64,
    /// Unsynced changes that were lost in power cuts.
    pub lost: u64,
}

impl WorkCounts {
    const NAMES: [&'static str; 10] = [
        "reclaimed",
        "writes",
        "creates",
        "replays",
        "locks",
        "breaks",
        "cached",
        "cuts",
        "refused",
        "lost",
    ];

    fn values(&mut self) -> [&mut u64; 10] {
        [
            &mut self.reclaimed,
            &mut self.writes,
            &mut self.creates,
            &mut self.replays,
            &mut self.locks,
            &mut self.breaks,
            &mut self.cached,
            &mut self.cuts,
            &mut self.refused,
            &mut self.lost,
        ]
    }

    pub fn add(&mut self, mut other: WorkCounts) {
        for (sum, more) in self.values().into_iter().zip(other.values()) {
            *sum += *more;
        }
    }
}

/// A finished round.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RoundResult {
    pub fault: Fault,
    /// Counted from 1.
    pub number: u64,
    /// Seed of the whole run. With fault and number it determines every choice of the round.
    pub seed: u64,
    pub affected: Vec<Duration>,
    pub others: Vec<Duration>,
    /// Values of `others` from before the fault, if they are compared.
    pub baseline: Vec<Duration>,
    pub violations: BTreeMap<ViolationKind, u64>,
    pub counts: WorkCounts,
}

impl Display for RoundResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RoundResult { fault, number, seed, affected, others, baseline, violations, mut counts } =
            self.clone();
        write!(f, "fault={} round={number} seed={seed}", fault.name())?;
        write!(f, " affected_us={} others_us={}", micros(&affected), micros(&others))?;
        write!(f, " baseline_us={}", micros(&baseline))?;
        for (name, value) in WorkCounts::NAMES.into_iter().zip(counts.values()) {
            write!(f, " {name}={value}")?;
        }
        let violations = violations.iter().map(|(kind, count)| format!("{}:{count}", kind.name()));
        write!(f, " broken={}", violations.collect::<Vec<_>>().join(","))
    }
}

fn micros(times: &[Duration]) -> String {
    let mut text = String::new();
    for (index, time) in times.iter().enumerate() {
        let comma = if index > 0 { "," } else { "" };
        // Writing to a string cannot fail.
        let _ = write!(text, "{comma}{}", time.as_micros());
    }
    text
}

impl RoundResult {
    /// Parses a line of the results file. None if the line is incomplete or something else.
    pub fn parse(line: &str) -> Option<RoundResult> {
        let fields: BTreeMap<&str, &str> =
            line.split_whitespace().map(|field| field.split_once('=')).collect::<Option<_>>()?;
        let number = |name: &str| fields.get(name)?.parse::<u64>().ok();
        let items = |name: &str| Some(fields.get(name)?.split(',').filter(|item| !item.is_empty()));
        let times = |name: &str| -> Option<Vec<Duration>> {
            items(name)?.map(|item| item.parse().ok().map(Duration::from_micros)).collect()
        };
        let mut counts = WorkCounts::default();
        for (name, value) in WorkCounts::NAMES.into_iter().zip(counts.values()) {
            // A counter that an older results file lacks is 0.
            *value = if fields.contains_key(name) { number(name)? } else { 0 };
        }
        let broken = items("broken")?.map(|item| {
            let (kind, count) = item.split_once(':')?;
            Some((ViolationKind::from_name(kind)?, count.parse().ok()?))
        });
        Some(RoundResult {
            fault: Fault::from_name(fields.get("fault")?)?,
            number: number("round")?,
            seed: number("seed")?,
            affected: times("affected_us")?,
            others: times("others_us")?,
            baseline: times("baseline_us")?,
            violations: broken.collect::<Option<_>>()?,
            counts,
        })
    }

    /// True if nothing promised was broken.
    pub fn is_clean(&self) -> bool {
        self.violations.is_empty()
    }
}

/// Results so far, and the file to which further ones are appended.
pub struct ResultsFile {
    pub rounds: Vec<RoundResult>,
    file: Option<File>,
}

impl ResultsFile {
    /// Reads the results in the file `path` and opens it for further ones. Without a path, no results are kept.
    pub fn open(path: Option<&Path>) -> anyhow::Result<ResultsFile> {
        let Some(path) = path else { return Ok(ResultsFile { rounds: Vec::new(), file: None }) };
        let with_path = |error: io::Error| anyhow!("{}: {error}", path.display());
        let text = match fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.map_err(with_path)?,
        };
        // An incomplete last line belongs to a round that was interrupted.
        let complete_length = text.rfind('\n').map_or(0, |end| end + 1);
        let mut rounds = Vec::new();
        for (index, line) in text[..complete_length].lines().enumerate() {
            let round = RoundResult::parse(line).ok_or_else(|| {
                anyhow!("{}, line {}: not a result of this runner", path.display(), index + 1)
            })?;
            rounds.push(round);
        }
        let file = OpenOptions::new().create(true).append(true).open(path).map_err(with_path)?;
        file.set_len(complete_length as u64).map_err(with_path)?;
        Ok(ResultsFile { rounds, file: Some(file) })
    }

    /// Seed of the run that is continued.
    pub fn seed(&self) -> Option<u64> {
        self.rounds.first().map(|round| round.seed)
    }

    pub fn has(&self, fault: Fault, number: u64) -> bool {
        self.rounds.iter().any(|round| round.fault == fault && round.number == number)
    }

    /// Adds a finished round and syncs it to the file.
    pub fn add(&mut self, round: RoundResult) -> anyhow::Result<()> {
        if let Some(file) = &mut self.file {
            let written = writeln!(file, "{round}").and_then(|()| file.sync_data());
            written.map_err(|error| anyhow!("the result cannot be kept: {error}"))?;
        }
        self.rounds.push(round);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(number: u64) -> RoundResult {
        RoundResult {
            fault: Fault::KillLeader,
            number,
            seed: 7,
            affected: vec![Duration::from_micros(812_345), Duration::from_micros(3)],
            others: Vec::new(),
            baseline: vec![Duration::from_micros(5)],
            violations: [(ViolationKind::LostWrite, 2), (ViolationKind::Stuck, 1)].into(),
            counts: WorkCounts { reclaimed: 9, refused: 4, ..WorkCounts::default() },
        }
    }

    #[test]
    fn a_result_round_trips_through_its_line() {
        let line = round(3).to_string();
        assert_eq!(RoundResult::parse(&line), Some(round(3)));
        for end in 0..line.len() {
            let cut = RoundResult::parse(&line[..end]);
            assert_ne!(cut, Some(round(3)), "cut off at {end}");
        }
        let older = line.replace(" cuts=0 refused=4 lost=0", "");
        assert_eq!(RoundResult::parse(&older).unwrap().counts.refused, 0);
    }

    #[test]
    fn an_interrupted_run_continues() {
        let path = std::env::temp_dir().join(format!("holdfast-results-{}", std::process::id()));
        fs::write(&path, format!("{}\nfault=kill-le", round(1))).unwrap();
        let mut results = ResultsFile::open(Some(&path)).unwrap();
        assert!(results.has(Fault::KillLeader, 1) && !results.has(Fault::KillLeader, 2));
        results.add(round(2)).unwrap();
        drop(results);
        let results = ResultsFile::open(Some(&path)).unwrap();
        assert_eq!(results.rounds, [round(1), round(2)]);
        assert_eq!(results.seed(), Some(7));
        fs::write(&path, "something else\n").unwrap();
        assert!(ResultsFile::open(Some(&path)).is_err());
        fs::remove_file(&path).unwrap();
    }
}
