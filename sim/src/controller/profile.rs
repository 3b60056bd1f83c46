//! `run --profile`: where a run spends its CPU time, by package.
//!
//! Linux's `perf` samples the worker a thousand times a second.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use anyhow::bail;

use super::worker_process::WorkerProgram;
use crate::plan::Plan;

/// Smallest share of a package that the profile lists.
const PERCENT_MIN: f64 = 1.0;
/// Number of functions that the profile lists.
const FUNCTIONS_SHOWN: usize = 15;

/// Runs a plan and prints its profile. Returns the exit code.
pub fn run(worker: &WorkerProgram, plan: &Plan) -> anyhow::Result<u8> {
    let data = std::env::temp_dir().join(format!("holdfast-sim-{}.perf", std::process::id()));
    let path = data.display().to_string();
    let record = ["perf", "record", "--quiet", "--freq", "999", "--output", &path, "--"];
    let outcome = worker.run_through(&record.map(str::to_owned), plan);
    if outcome.is_lost {
        bail!("{}; is Linux's perf installed?", outcome.report.violation);
    }
    let output = Command::new("perf")
        .args(["report", "--stdio", "--sort", "symbol", "--input", &path])
        .stderr(Stdio::null())
        .output();
    std::fs::remove_file(&data)?;
    let output = String::from_utf8(output?.stdout)?;
    let functions: Vec<(f64, &str)> = output.lines().filter_map(parse_function_line).collect();
    let mut packages = BTreeMap::<&str, f64>::new();
    for (percent, name) in &functions {
        *packages.entry(package_of(name)).or_default() += percent;
    }
    let mut packages: Vec<_> = packages.into_iter().collect();
    packages.sort_by(|(_, a), (_, b)| b.total_cmp(a));
    let cpu_millis = outcome.report.cpu_millis;
    println!("{cpu_millis} ms of CPU time for {} simulated ms", outcome.report.simulated_millis);
    for (name, percent) in packages.iter().filter(|(_, percent)| *percent >= PERCENT_MIN) {
        println!("{percent:>6.1} %  {name}");
    }
    println!("the most expensive functions:");
    for (percent, name) in functions.iter().take(FUNCTIONS_SHOWN) {
        println!("{percent:>6.1} %  {name}");
    }
    Ok(outcome.code)
}

/// Reads a line such as "  6.91%  [.] <openraft::Vote as Clone>::clone".
fn parse_function_line(line: &str) -> Option<(f64, &str)> {
    let (percent, rest) = line.trim().split_once('%')?;
    let (_, name) = rest.split_once("] ")?;
    Some((percent.trim().parse().ok()?, name.trim()))
}

/// Returns the package with which a function's name begins. A name without a path belongs to the system.
fn package_of(function: &str) -> &str {
    let name = function.trim_start_matches(['<', '&', '(', '[', '*']);
    let name = ["mut ", "const ", "dyn "]
        .iter()
        .fold(name, |name, word| name.strip_prefix(word).unwrap_or(name));
    match name.split_once("::") {
        Some((package, _)) if package.bytes().all(|b| b == b'_' || b.is_ascii_alphanumeric()) => {
            package
        }
        _ => "the system",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_counts_for_its_package() {
        let line = "     6.91%  [.] <openraft::vote::Vote as core::clone::Clone>::clone";
        let (percent, name) = parse_function_line(line).expect("a function");
        assert_eq!((percent, package_of(name)), (6.91, "openraft"));
        assert_eq!(package_of("malloc"), "the system");
        assert!(parse_function_line("# Samples: 1K of event 'cycles'").is_none());
    }
}
