//! The command `planted`: it plants each bug and searches for a seed that shows it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Instant;

use anyhow::{anyhow, bail};
use holdfast_overlay::PlantedBug;
use parking_lot::Mutex;

use super::arguments::PlantedArgs;
use super::plans::PlanSource;
use super::sweep::first_failure;
use super::worker_process::{WorkerOutcome, WorkerProgram, format_seconds};
use crate::checkers::detected_bugs::FOUND_BY_SEARCH;
use crate::checkers::shortcut_bugs::shortcut_of;
use crate::plan::{Plan, Shortcut};
use crate::report::exit;

/// File with one seed for each bug that shows it, for quick checks.
const RECORDED_SEEDS_FILE: &str = "planted_seeds.txt";
/// How many seeds to try from a recorded one on. A change of the code may have changed the recorded run, so
/// that it no longer shows the bug.
const RECORDED_SEARCH_LIMIT: u64 = 60;
/// The seeds that must find the bugs of shortcuts. A sweep of 150 seeds runs them all.
const SHORTCUT_SEEDS: RangeInclusive<u64> = 1..=48;

pub fn run(arguments: &PlantedArgs) -> anyhow::Result<u8> {
    let worker = WorkerProgram::build()?;
    let is_selected = |bug: &PlantedBug| arguments.bug.is_none_or(|only| only == *bug);
    let (shortcut_bugs, mut bugs): (Vec<_>, Vec<_>) = PlantedBug::ALL
        .into_iter()
        .filter(|bug| is_selected(bug) && !FOUND_BY_SEARCH.contains(bug))
        .partition(|bug| shortcut_of(*bug).is_some());
    bugs.retain(|_| !arguments.shortcuts);
    println!("{:<32} {:>6} {:>10}  found by", "planted bug", "seeds", "time");
    let mut missed =
        search_in_parallel(shortcut_bugs, arguments.jobs, |bug| search_in_shortcuts(&worker, bug))?;
    if arguments.recorded {
        let recorded_seeds = read_recorded_seeds()?;
        missed += search_in_parallel(bugs, arguments.jobs, |bug| {
            let Some(range) = recorded_seeds.get(bug.name()).copied() else {
                bail!("no seed of {} is recorded", bug.name());
            };
            let mut found = search_for_bug(&worker, bug, range)?;
            if let Some(seed) = found.seed.filter(|seed| *seed != range.from) {
                found.text += &format!(
                    "\n  record seed {seed} in {RECORDED_SEEDS_FILE}: the one there shows it no more"
                );
            }
            Ok(found)
        })?;
    } else {
        for bug in bugs {
            let range = SeedRange {
                from: 1,
                limit: arguments.limit,
                jobs: arguments.jobs,
                machine_version: None,
            };
            let found = search_for_bug(&worker, bug, range)?;
            println!("{}", found.text);
            missed += usize::from(found.seed.is_none());
        }
    }
    Ok(if missed == 0 { exit::OK } else { exit::CORRECTNESS })
}

/// Runs short searches for `jobs` bugs at a time. Returns the number of bugs that were not found.
fn search_in_parallel(
    bugs: Vec<PlantedBug>,
    jobs: usize,
    search: impl Fn(PlantedBug) -> anyhow::Result<SearchResult> + Sync,
) -> anyhow::Result<usize> {
    let remaining = Mutex::new(bugs.into_iter());
    let search_remaining = || {
        let mut missed = 0;
        while let Some(bug) = { remaining.lock().next() } {
            let found = search(bug)?;
            println!("{}", found.text);
            missed += usize::from(found.seed.is_none());
        }
        Ok(missed)
    };
    std::thread::scope(|scope| {
        let searches: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(search_remaining)).collect();
        let ended = searches
            .into_iter()
            .map(|search| search.join().map_err(|_| anyhow!("a search panicked"))?);
        ended.sum()
    })
}

/// The seeds to try, and how many at a time.
#[derive(Clone, Copy)]
struct SeedRange {
    from: u64,
    limit: u64,
    jobs: usize,
    /// The version of the state machine, if it is not the newest.
    machine_version: Option<u32>,
}

/// Result of a search.
struct SearchResult {
    text: String,
    /// The seed in which the bug, and nothing else, violates a property.
    seed: Option<u64>,
}

fn search_for_bug(
    worker: &WorkerProgram,
    bug: PlantedBug,
    range: SeedRange,
) -> anyhow::Result<SearchResult> {
    let SeedRange { from, limit, jobs, machine_version } = range;
    let started_at = Instant::now();
    let found =
        first_failure(worker, &PlanSource::with_bug(bug, machine_version), from, limit, jobs)?;
    let seeds = found.as_ref().map_or(limit, |(plan, _)| plan.seed - from + 1);
    Ok(confirm(worker, row_prefix(bug, seeds, started_at), found))
}

/// Tries the seeds that dwell on the shortcut of `bug`.
fn search_in_shortcuts(worker: &WorkerProgram, bug: PlantedBug) -> anyhow::Result<SearchResult> {
    let started_at = Instant::now();
    let plans = PlanSource::shortcuts_with_bug(bug);
    let mut found = None;
    let mut seeds = 0;
    for seed in SHORTCUT_SEEDS.filter(|seed| Some(Shortcut::of_seed(*seed)) == shortcut_of(bug)) {
        seeds += 1;
        found = first_failure(worker, &plans, seed, 1, 1)?;
        if found.is_some() {
            break;
        }
    }
    Ok(confirm(worker, row_prefix(bug, seeds, started_at), found))
}

fn row_prefix(bug: PlantedBug, seeds: u64, started_at: Instant) -> String {
    format!("{:<32} {seeds:>6} {:>10}  ", bug.name(), format_seconds(started_at.elapsed()))
}

/// A failure counts only if the same plan succeeds without the bug.
fn confirm(
    worker: &WorkerProgram,
    row_prefix: String,
    failure: Option<(Plan, WorkerOutcome)>,
) -> SearchResult {
    let Some((plan, outcome)) = failure else {
        return SearchResult { text: format!("{row_prefix}NOT FOUND"), seed: None };
    };
    let seed = plan.seed;
    if !worker.run(&Plan { planted: None, ..plan }, &[]).is_ok() {
        let text = format!("{row_prefix}seed {seed} fails without the bug too: a bug of our own");
        return SearchResult { text, seed: None };
    }
    let text = format!("{row_prefix}{}, seed {seed}: {}", outcome.kind(), outcome.report.violation);
    SearchResult { text, seed: Some(seed) }
}

fn read_recorded_seeds() -> anyhow::Result<BTreeMap<String, SeedRange>> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(RECORDED_SEEDS_FILE);
    let text =
        std::fs::read_to_string(&path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
    let mut seeds = BTreeMap::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (bug, seed, machine_version) = match line.split_whitespace().collect::<Vec<_>>()[..] {
            [bug, seed] => (bug, seed, None),
            [bug, seed, version] => (bug, seed, Some(version.parse()?)),
            _ => bail!("{}: \"{line}\" is not a bug and its seed", path.display()),
        };
        let range = SeedRange {
            from: seed.parse()?,
            limit: RECORDED_SEARCH_LIMIT,
            jobs: 1,
            machine_version,
        };
        seeds.insert(bug.to_owned(), range);
    }
    Ok(seeds)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_overlay::Overlay;

    use super::*;

    #[test]
    fn the_overlay_has_code_for_each_bug_and_for_no_other() {
        let named = BTreeSet::from(PlantedBug::ALL);
        let with_code = Overlay::read().unwrap().bugs().collect();
        let unmatched = Vec::from_iter(named.symmetric_difference(&with_code));
        assert!(
            unmatched.is_empty(),
            "not both in `PlantedBug` and sim/overlay/bugs: {unmatched:?}"
        );
    }
}
