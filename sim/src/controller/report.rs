//! The command `report`: it explains the outcome of a run, or summarizes a sweep.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::bail;

use super::arguments;
use super::plans::PlanSource;
use super::results;
use super::worker_process::WorkerProgram;
use crate::report::{RunCounters, RunReport, exit};

pub fn run(arguments: &arguments::ReportArgs) -> anyhow::Result<u8> {
    if let Some(path) = &arguments.results {
        return summarize_sweep(path);
    }
    let plan = PlanSource::new(&arguments.source)?.plan(arguments.seed)?;
    let worker = WorkerProgram::build()?;
    let mut worker_arguments = vec!["--account".to_owned()];
    if let Some(path) = &arguments.html {
        worker_arguments.extend(["--html".to_owned(), path.display().to_string()]);
    }
    let outcome = worker.run(&plan, &worker_arguments);
    if outcome.is_lost {
        bail!(outcome.report.violation);
    }
    print!("{}", outcome.output);
    if let Some(path) = &arguments.html {
        println!("\n{} has the picture", path.display());
    }
    Ok(outcome.code)
}

fn summarize_sweep(path: &Path) -> anyhow::Result<u8> {
    let reports = results::read(path, |_| true)?;
    if reports.is_empty() {
        bail!("{} has no results", path.display());
    }
    print!("{}", summary(&reports));
    let all_passed = reports.values().all(|report| report.violation.is_empty());
    Ok(if all_passed { exit::OK } else { exit::CORRECTNESS })
}

/// Summary of a sweep, in a few lines.
fn summary(reports: &BTreeMap<u64, RunReport>) -> String {
    let mut counters = RunCounters::default();
    let mut millis = 0;
    let mut cpu_millis = 0;
    let mut failed: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (seed, report) in reports {
        counters.merge(&report.counters);
        millis += report.simulated_millis;
        cpu_millis += report.cpu_millis;
        if !report.violation.is_empty() {
            failed.entry(report.checker()).or_default().push(*seed);
        }
    }
    let count: usize = failed.values().map(Vec::len).sum();
    let mut text = format!("{} seeds, {count} failed\n", reports.len());
    for (checker, seeds) in &failed {
        let first_seeds: Vec<String> = seeds.iter().take(10).map(u64::to_string).collect();
        let more = if seeds.len() > first_seeds.len() { ", …" } else { "" };
        text += &format!("  {checker}: {} (seeds {}{more})\n", seeds.len(), first_seeds.join(", "));
    }
    let operations = counters.operations();
    let cpu_seconds = (cpu_millis as f64 / 1000.0).max(0.001);
    text += &format!(
        "{:.0} simulated seconds, {:.1} for each second of CPU time\n\
         {operations} operations of clients checked, {:.0} in an hour of CPU time\n",
        millis as f64 / 1000.0,
        millis as f64 / 1000.0 / cpu_seconds,
        operations as f64 / cpu_seconds * 3600.0
    );
    for (name, count) in &counters.0 {
        text += &format!("  {name:<28} {count}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_is_summed_up() {
        let mut reports = BTreeMap::new();
        for seed in 1..=4 {
            let violation = if seed > 2 { "locks: two hold it" } else { "" }.to_owned();
            let mut counters = RunCounters::default();
            counters.add("reads", 100);
            let report = RunReport {
                seed,
                simulated_millis: 30_000,
                cpu_millis: 500,
                counters,
                violation,
                ..RunReport::default()
            };
            reports.insert(seed, report);
        }
        let text = summary(&reports);
        assert!(text.starts_with("4 seeds, 2 failed\n  locks: 2 (seeds 3, 4)\n"), "{text}");
        assert!(text.contains("120 simulated seconds, 60.0 for each"), "{text}");
        assert!(text.contains("400 operations of clients checked, 720000 in an hour"), "{text}");
    }
}
