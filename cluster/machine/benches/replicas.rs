//! Checks that replicas agree after any number of random commands, and measures how many bytes an open takes.
//!
//! `cargo bench -p holdfast-machine --bench replicas -- --help`

#![allow(clippy::disallowed_methods, reason = "it measures real time and memory")]

mod opens;
#[path = "../tests/replicas.rs"]
mod random;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use holdfast_machine::encoding::encode_snapshot;

use opens::OpenKind;

/// Number of commands in the run of one seed.
const COMMANDS_PER_SEED: u64 = 10_000;
/// Commands between two comparisons of everything. States that differ once stay different, and comparing after each
/// command takes several times as long.
const CHECK_INTERVAL: u64 = 20;
/// How often progress is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Gives random commands to three replicas that must agree on everything: one applies them as they
/// are, one after their bytes, one is restored from a snapshot now and then.
#[derive(Parser)]
#[command(name = "replicas")]
struct BenchArguments {
    /// How many commands; each seed stands for 10,000
    #[arg(long, default_value_t = 200_000)]
    commands: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Keep the seeds that went well in this file, and skip those that it has already
    #[arg(long, value_name = "FILE")]
    resume: Option<PathBuf>,
    /// Cargo passes this flag to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

/// The memory that this process uses.
fn resident_bytes() -> Result<u64, Box<dyn Error>> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")).ok_or("no VmRSS")?;
    Ok(kib.parse::<u64>()? * 1024)
}

/// Prints how much memory an open takes, and how many bytes in a snapshot. Includes its share of everything else.
fn print_bytes_per_open() -> Result<(), Box<dyn Error>> {
    let mut all = Vec::new();
    for (kind, name, [opens, ..]) in OpenKind::ALL {
        // All replicas are kept: memory that was freed would be used again, and not be counted.
        let before = resident_bytes()?;
        let (replica, ..) = opens::cluster(kind, opens);
        all.push((replica, name, opens, resident_bytes()?.saturating_sub(before)));
    }
    println!("{:<36} {:>8} {:>14} {:>16}", "bytes an open", "opens", "in memory", "in a snapshot");
    for (replica, name, opens, in_memory) in all {
        let in_a_snapshot = encode_snapshot(&replica.state).len() as u64;
        println!("{name:<36} {opens:>8} {:>14} {:>16}", in_memory / opens, in_a_snapshot / opens);
    }
    Ok(())
}

/// The seeds that were run successfully before.
fn read_seeds(path: &Path) -> Result<BTreeSet<u64>, Box<dyn Error>> {
    match fs::read_to_string(path) {
        Ok(text) => text.lines().map(|line| Ok(line.parse()?)).collect(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(error.into()),
    }
}

fn append_seed(path: &Path, seed: u64) -> Result<(), Box<dyn Error>> {
    writeln!(OpenOptions::new().create(true).append(true).open(path)?, "{seed}")?;
    Ok(())
}

/// Runs the seeds that are not known yet. Returns false if replicas disagreed.
fn run_seeds(arguments: &BenchArguments) -> Result<bool, Box<dyn Error>> {
    let with_path = |path: &Path, error| format!("{}: {error}", path.display());
    let resume = arguments.resume.as_deref();
    let passed = resume.map(|path| read_seeds(path).map_err(|error| with_path(path, error)));
    let passed = passed.transpose()?.unwrap_or_default();
    let count = arguments.commands.div_ceil(COMMANDS_PER_SEED);
    let seeds = arguments.from..arguments.from + count;
    let mut done = passed.range(seeds.clone()).count() as u64;
    let before = done;
    let started_at = Instant::now();
    let print_progress = |done: u64| {
        let rate =
            ((done - before) * COMMANDS_PER_SEED) as f64 / started_at.elapsed().as_secs_f64();
        let done = done * COMMANDS_PER_SEED;
        let all = count * COMMANDS_PER_SEED;
        println!("{done} of {all} commands, {rate:.0} a second, and the replicas agree");
    };
    let mut printed_at = started_at;
    let mut outcomes: BTreeMap<&'static str, u64> = BTreeMap::new();
    for seed in seeds.filter(|seed| !passed.contains(seed)) {
        let Ok(counts) =
            std::panic::catch_unwind(|| random::run(seed, COMMANDS_PER_SEED, CHECK_INTERVAL))
        else {
            println!("seed {seed} fails, as shown above; `--from {seed} --commands 1` repeats it");
            return Ok(false);
        };
        for (name, times) in counts {
            *outcomes.entry(name).or_default() += times;
        }
        done += 1;
        if let Some(path) = resume {
            append_seed(path, seed).map_err(|error| with_path(path, error))?;
        }
        if printed_at.elapsed() >= PROGRESS_INTERVAL {
            printed_at = Instant::now();
            print_progress(done);
        }
    }
    print_progress(done);
    let outcomes: Vec<String> =
        outcomes.iter().map(|(name, times)| format!("{name} {times}")).collect();
    println!("outcomes: {}", outcomes.join(", "));
    Ok(true)
}

fn main() -> ExitCode {
    let arguments = BenchArguments::parse();
    #[cfg(feature = "planted")]
    random::plant();
    match print_bytes_per_open().and_then(|()| run_seeds(&arguments)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("replicas: {error}");
            ExitCode::from(2)
        }
    }
}
