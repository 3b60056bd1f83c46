//! The command `shrink`: it finds the smallest plan that still fails in the same way.
//!
//! A change of the plan changes all random numbers of its run. Therefore each smaller plan is tried with
//! several seeds before it counts as one that does not fail.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::arguments::ShrinkArgs;
use super::worker_process::{WorkerOutcome, WorkerProgram, format_seconds};
use super::{plans, recording};
use crate::plan::Plan;
use crate::report::exit;

/// Minimum duration of the fault phase. Shorter runs fail only because nothing has happened.
const FAULT_PHASE_MIN: Duration = Duration::from_secs(3);

struct PlanShrinker {
    worker: WorkerProgram,
    jobs: usize,
    tries: u64,
    out: PathBuf,
    started_at: Instant,
    runs: u64,
    /// The smallest plan so far, and its result.
    plan: Plan,
    outcome: WorkerOutcome,
}

pub fn run(arguments: &ShrinkArgs) -> anyhow::Result<u8> {
    let plan = plans::single_plan(&arguments.plan)?;
    let worker = WorkerProgram::build()?;
    let outcome = worker.run(&plan, &[]);
    println!("{}: {}", outcome.kind(), outcome.report.violation);
    if outcome.is_ok() || outcome.is_lost {
        println!("there is nothing to shrink");
        return Ok(outcome.code);
    }
    let default = || PathBuf::from(format!("shrunk-{}.toml", plan.seed));
    let mut shrinker = PlanShrinker {
        out: arguments.out.clone().unwrap_or_else(default),
        jobs: arguments.jobs.max(1),
        tries: arguments.tries.max(1),
        started_at: Instant::now(),
        runs: 1,
        worker,
        plan,
        outcome,
    };
    shrinker.print_progress();
    shrinker.shrink()?;
    shrinker.print_result()
}

impl PlanShrinker {
    fn shrink(&mut self) -> anyhow::Result<()> {
        // With the same seed, the run is the same up to its end.
        let end = Duration::from_millis(self.outcome.report.simulated_millis).max(FAULT_PHASE_MIN);
        self.adopt_first_failing(&[self.plan.truncated_at(end)])?;
        self.reduce_faults()?;
        let fewer: Vec<Plan> = (1..self.plan.clients).map(|n| self.plan.with_clients(n)).collect();
        self.adopt_first_failing(&fewer)?;
        if self.plan.nodes > 1 {
            self.adopt_first_failing(&[self.plan.with_one_node()])?;
        }
        self.reduce(self.plan.overrides(), |plan, overrides| plan.with_overrides(overrides))?;
        self.shorten()?;
        self.reduce_faults()
    }

    fn shorten(&mut self) -> anyhow::Result<()> {
        loop {
            let whole = self.plan.fault_phase;
            let shorter =
                [whole / 2, whole * 3 / 4].into_iter().filter(|end| *end >= FAULT_PHASE_MIN);
            let plans: Vec<Plan> = shorter.map(|end| self.plan.truncated_at(end)).collect();
            if self.adopt_first_failing(&plans)?.is_none() {
                return Ok(());
            }
        }
    }

    fn reduce_faults(&mut self) -> anyhow::Result<()> {
        let faults = self.plan.faults.clone();
        self.reduce(faults, |plan, faults| Plan { faults: faults.to_vec(), ..plan.clone() })
    }

    /// Delta debugging. It first leaves out all items, then halves of them, and so on down to single ones.
    /// `build` makes a plan of the remaining items, which must still fail.
    fn reduce<T: Clone>(
        &mut self,
        mut items: Vec<T>,
        build: impl Fn(&Plan, &[T]) -> Plan,
    ) -> anyhow::Result<()> {
        let mut size = items.len();
        while size > 0 {
            let rests: Vec<Vec<T>> = (0..items.len())
                .step_by(size)
                .map(|at| {
                    let after = items.iter().skip(at + size);
                    items.iter().take(at).chain(after).cloned().collect()
                })
                .collect();
            let plans: Vec<Plan> = rests.iter().map(|rest| build(&self.plan, rest)).collect();
            match self.adopt_first_failing(&plans)? {
                Some(at) => {
                    items.clone_from(&rests[at]);
                    size = size.min(items.len());
                }
                None => size /= 2,
            }
        }
        Ok(())
    }

    /// Runs the plans. The first one that fails in the same way becomes the smallest plan so far.
    fn adopt_first_failing(&mut self, plans: &[Plan]) -> anyhow::Result<Option<usize>> {
        let with_seed = |plan: &Plan, seed_offset: u64| Plan {
            seed: plan.seed.wrapping_add(seed_offset),
            ..plan.clone()
        };
        let all: Vec<(usize, Plan)> = (0..self.tries)
            .flat_map(|seed_offset| {
                plans.iter().map(move |plan| with_seed(plan, seed_offset)).enumerate()
            })
            .collect();
        for batch in all.chunks(self.jobs) {
            let outcomes = self.run_in_parallel(batch);
            self.runs += batch.len() as u64;
            for ((at, plan), outcome) in batch.iter().zip(outcomes) {
                if outcome.report.checker() == self.outcome.report.checker() && !outcome.is_lost {
                    self.plan = plan.clone();
                    self.outcome = outcome;
                    self.print_progress();
                    self.write(&self.out)?;
                    return Ok(Some(*at));
                }
            }
        }
        Ok(None)
    }

    fn run_in_parallel(&self, batch: &[(usize, Plan)]) -> Vec<WorkerOutcome> {
        std::thread::scope(|scope| {
            let runs: Vec<_> = batch
                .iter()
                .map(|(_, plan)| scope.spawn(move || self.worker.run(plan, &[])))
                .collect();
            runs.into_iter().map(|run| run.join().expect("a worker is waited for")).collect()
        })
    }

    fn print_progress(&self) {
        println!(
            "{:>8}, {:>3} runs: {:>3} faults, {} clients, {} nodes, {:>2} unusual constants, {} with faults",
            format_seconds(self.started_at.elapsed()),
            self.runs,
            self.plan.faults.len(),
            self.plan.clients,
            self.plan.nodes,
            self.plan.overrides().len(),
            format_seconds(self.plan.fault_phase)
        );
    }

    fn write(&self, path: &Path) -> anyhow::Result<()> {
        recording::write(path, &self.plan, &self.worker, &self.outcome.report)
    }

    fn print_result(&self) -> anyhow::Result<u8> {
        self.write(&self.out)?;
        let out = self.out.display();
        println!("\n{}\n\n{}", self.plan, self.outcome.report.violation);
        println!("\n{out} has the plan. To run it, and to see what led to the end:");
        println!("  cargo run -p holdfast-sim -- run --plan {out}");
        println!("  cargo run -p holdfast-sim -- report --plan {out} --html report.html");
        if self.plan.planted.is_some() {
            let without = Plan { planted: None, ..self.plan.clone() };
            if !self.worker.run(&without, &[]).is_ok() {
                println!("it fails without the planted bug, too: a bug of our own");
                return Ok(exit::CORRECTNESS);
            }
        }
        Ok(self.outcome.code)
    }
}
