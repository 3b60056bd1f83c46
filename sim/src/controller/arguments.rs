//! The command line of `holdfast-sim`.

use std::path::PathBuf;

use anyhow::anyhow;
use clap::{Args, Parser, Subcommand};
use holdfast_overlay::PlantedBug;

macro_rules! codes {
    () => {
        "Exit status:
  0    every promise was kept
  101  something crashed or could not be run
  102  after the faults not everything went on, or a sweep met too little to count
  103  a promise was broken, or a run differed from itself"
    };
}

const EXIT_STATUS_HELP: &str = codes!();

const PLAN_HELP: &str = concat!(
    "A seed gives a plan: nodes, clients, timers, workload, faults. \"plan --seed 7\" shows one, and
\"plan --seed 7 --toml\" writes it with every setting there is, as a file for --plan. Such a file may
leave out anything: what it does not say is drawn from the seed, also within a fault. So this is a
plan, for \"run --plan FILE --seed 7\" or \"sweep --plan FILE\":

",
    include_str!("../plan/example.toml"),
    "
",
    codes!()
);

/// Runs Holdfast in a deterministic simulation.
#[derive(Parser)]
#[command(name = "holdfast-sim", version, after_help = EXIT_STATUS_HELP, after_long_help = PLAN_HELP)]
pub struct SimArguments {
    #[command(subcommand)]
    pub command: SimCommand,
}

#[derive(Subcommand)]
pub enum SimCommand {
    /// Run many seeds, one process each. Without --plan, some of them are then run with --histories, --races, --moving, --rules and --shortcuts
    Sweep(SweepArgs),
    /// Run one seed, or one plan
    Run(RunArgs),
    /// Run a recorded plan again, and compare the traces
    Replay(ReplayArgs),
    /// Find the smallest plan that still fails in the same way
    Shrink(ShrinkArgs),
    /// Explain what led to a broken promise, or summarize a sweep
    Report(ReportArgs),
    /// Show that each planted bug is found
    Planted(PlantedArgs),
    /// Print a plan
    #[command(visible_alias = "scenario")]
    Plan(PlanArgs),
}

/// What plans are made from, besides the seed.
#[derive(Args, Clone)]
pub struct PlanSourceArgs {
    /// A file with a plan, or with part of one: the rest is drawn from the seed
    #[arg(long = "plan", visible_alias = "scenario", value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Let the clients play random histories, which the reference model judges
    #[arg(long, conflicts_with = "file")]
    pub histories: bool,
    /// Check random cases of the rules that the reference model lacks, without faults
    #[arg(long, conflicts_with_all = ["file", "histories"])]
    pub rules: bool,
    /// Play histories in which requests stall while others overtake them, without faults
    #[arg(long, conflicts_with_all = ["file", "histories", "rules"])]
    pub races: bool,
    /// Play enumerated pairs of requests, with a stall at each step of the first. 500 seeds in a row play all
    #[arg(long, conflicts_with_all = ["file", "histories", "rules", "races"])]
    pub pairs: bool,
    /// Play only these pairs: FIRST|SECOND[|PLACEMENT[|OBSERVER]], with * for any. Seeds 1 to 3 have the three setups
    #[arg(long, value_name = "FILTER", requires = "pairs")]
    pub pair: Option<String>,
    /// Dwell on one shortcut, which the seed selects: claims, staged creates, deferred ends, takeovers, early elections or node leases
    #[arg(long, conflicts_with_all = ["file", "histories", "rules", "races", "pairs"])]
    pub shortcuts: bool,
    /// Let one host mount each volume at a time, on a disk with reservations or on a replicated device
    #[arg(long, conflicts_with_all = ["file", "histories", "rules", "races", "pairs", "shortcuts"])]
    pub moving: bool,
    /// Play the enumerated faults of two servers and an arbiter. Seeds 1 to 401 have each single fault, later ones pairs
    #[arg(long, conflicts_with_all = ["file", "histories", "rules", "races", "pairs", "shortcuts", "moving"])]
    pub volume_faults: bool,
    /// Play the enumerated failure cases: a node is lost at each step of a sequence, and then another or the power. 210 seeds in a row play all
    #[arg(long, conflicts_with_all = ["file", "histories", "rules", "races", "pairs", "shortcuts", "moving", "volume_faults"])]
    pub failures: bool,
    /// Play the enumerated handovers: a node or a link fails at each step, while requests wait. 12 seeds in a row play all
    #[arg(long, conflicts_with_all = ["file", "histories", "rules", "races", "pairs", "shortcuts", "moving", "volume_faults", "failures"])]
    pub handovers: bool,
    /// Plant this bug
    #[arg(long, value_name = "BUG", value_parser = parse_bug)]
    pub planted: Option<PlantedBug>,
}

/// One plan.
#[derive(Args, Clone)]
pub struct SinglePlanArgs {
    /// The seed; a plan file may also set it
    #[arg(long, required_unless_present = "file")]
    pub seed: Option<u64>,
    #[command(flatten)]
    pub source: PlanSourceArgs,
}

#[derive(Args, Clone)]
pub struct SweepArgs {
    /// How many seeds
    #[arg(long, default_value_t = 500)]
    pub seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    pub from: u64,
    #[command(flatten)]
    pub source: PlanSourceArgs,
    /// How many at a time
    #[arg(long, default_value_t = 2)]
    pub jobs: usize,
    /// Run one seed in this many twice, and require the same trace; 0 for none
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub twice_one_in: u64,
    /// Keep results in this file, and skip seeds that have already passed with the same program and the same plans
    #[arg(long, value_name = "FILE")]
    pub resume: Option<PathBuf>,
    /// Also skip seeds that have passed with another build of the program, for a sweep that spans several builds
    #[arg(long, requires = "resume")]
    pub any_build: bool,
    /// Record the plan of each seed that fails in this directory, for "replay"
    #[arg(long, value_name = "DIRECTORY")]
    pub keep: Option<PathBuf>,
}

#[derive(Args)]
pub struct RunArgs {
    #[command(flatten)]
    pub plan: SinglePlanArgs,
    /// Print every event
    #[arg(long)]
    pub trace: bool,
    /// Print the result as a JSON object, for programs
    #[arg(long, conflicts_with_all = ["trace", "profile"])]
    pub json: bool,
    /// Print where the run spends its CPU time, by package. Needs Linux's perf
    #[arg(long, conflicts_with_all = ["trace", "record"])]
    pub profile: bool,
    /// Write the plan and its result to this file, for "replay"
    #[arg(long, value_name = "FILE")]
    pub record: Option<PathBuf>,
}

#[derive(Args)]
pub struct ReplayArgs {
    /// A plan with its result, as "run --record", "sweep --keep" and "shrink" write it
    pub file: PathBuf,
}

#[derive(Args)]
pub struct ShrinkArgs {
    #[command(flatten)]
    pub plan: SinglePlanArgs,
    /// How many runs at a time
    #[arg(long, default_value_t = 2)]
    pub jobs: usize,
    /// With how many seeds each smaller plan is tried before it counts as one that does not fail
    #[arg(long, default_value_t = 3)]
    pub tries: u64,
    /// Where to write the smallest plan [default: shrunk-SEED.toml]
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

#[derive(Args)]
pub struct ReportArgs {
    /// The seed; a plan file may also set it
    #[arg(long, required_unless_present_any = ["file", "results"])]
    pub seed: Option<u64>,
    #[command(flatten)]
    pub source: PlanSourceArgs,
    /// Write a page with a picture of the run to this file
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Summarize the results that "sweep --resume FILE" kept, instead of a run
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "file", "planted", "html"])]
    pub results: Option<PathBuf>,
}

#[derive(Args)]
pub struct PlantedArgs {
    /// Start at the recorded seeds, and try only a few more
    #[arg(long)]
    pub recorded: bool,
    /// Only the bugs of shortcuts. They have no recorded seeds, and must be found within the first 48 seeds of --shortcuts
    #[arg(long)]
    pub shortcuts: bool,
    /// Only this bug
    #[arg(long, value_parser = parse_bug)]
    pub bug: Option<PlantedBug>,
    /// Give up after this many seeds
    #[arg(long, default_value_t = 500)]
    pub limit: u64,
    /// How many at a time
    #[arg(long, default_value_t = 2)]
    pub jobs: usize,
}

#[derive(Args)]
pub struct PlanArgs {
    #[command(flatten)]
    pub plan: SinglePlanArgs,
    /// Print it as a file for --plan
    #[arg(long)]
    pub toml: bool,
}

fn parse_bug(name: &str) -> anyhow::Result<PlantedBug> {
    PlantedBug::from_name(name).ok_or_else(|| {
        let names: Vec<&str> = PlantedBug::ALL.into_iter().map(PlantedBug::name).collect();
        anyhow!("no such bug; there are {}", names.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent_and_its_help_explains_plans() {
        let mut command = SimArguments::command();
        command.clone().debug_assert();
        let help = command.render_long_help().to_string();
        assert!(
            help.contains(crate::plan::file::EXAMPLE.trim()) && help.contains(EXIT_STATUS_HELP)
        );
    }
}
