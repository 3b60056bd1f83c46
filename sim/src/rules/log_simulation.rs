//! The cases of the simulation of the log alone. They do not use the run's cluster.

use holdfast_cluster::coverage::without_recording;
use holdfast_log_sim::ContractViolation;

use super::{RuleResult, RuleRun, RuleViolation};

const CASES: usize = 30;

pub fn check_entries(run: &mut RuleRun) -> RuleResult {
    check_cases(run, CASES, holdfast_log_sim::check_random_commands)
}

/// Runs `check` with that many seeds. It returns the number of commands that it has judged.
pub fn check_cases(
    run: &mut RuleRun,
    cases: usize,
    check: impl Fn(u64) -> Result<usize, ContractViolation>,
) -> RuleResult {
    for _ in 0..cases {
        let seed = run.random.u64(..);
        run.begin_case(&seed);
        // Coverage points say what whole clusters reach.
        match without_recording(|| check(seed)) {
            Ok(commands) => run.world.recorder.count("commands_under_contract", commands as u64),
            Err(violation) => {
                run.transcript = violation.transcript;
                return Err(RuleViolation(violation.error.to_string()));
            }
        }
    }
    Ok(())
}

pub fn check_limit(run: &mut RuleRun) -> RuleResult {
    let seed = run.world.plan.seed;
    run.begin_case(&seed);
    without_recording(|| holdfast_log_sim::check_limit(seed))
        .map_err(|error| RuleViolation(error.to_string()))
}
