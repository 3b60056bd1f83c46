//! The command `run` runs one plan and shows its output. `replay` runs a recorded plan again.

use anyhow::bail;

use super::arguments::{ReplayArgs, RunArgs};
use super::worker_process::WorkerProgram;
use super::{plans, profile, recording, summary};
use crate::plan::file::PlanFile;
use crate::report::exit;

pub fn run(arguments: &RunArgs) -> anyhow::Result<u8> {
    let plan = plans::single_plan(&arguments.plan)?;
    let worker = WorkerProgram::build()?;
    if arguments.json {
        let outcome = worker.run(&plan, &[]);
        println!("{}", summary::json(&outcome.report)?);
        return Ok(outcome.code);
    }
    eprint!("{plan}");
    if arguments.profile {
        return profile::run(&worker, &plan);
    }
    let trace = arguments.trace.then(|| "--trace".to_owned());
    let outcome = worker.run_interactively(&plan, trace.as_slice())?;
    if outcome.is_lost {
        eprintln!("{}", outcome.report.violation);
    } else if let Some(path) = &arguments.record {
        recording::write(path, &plan, &worker, &outcome.report)?;
    }
    if !outcome.is_lost {
        println!("{}", summary::text(&outcome.report));
    }
    Ok(outcome.code)
}

/// Runs a recorded plan in a new process. The trace must be the recorded one.
pub fn replay(arguments: &ReplayArgs) -> anyhow::Result<u8> {
    let file = PlanFile::read(&arguments.file)?;
    let name = arguments.file.display();
    let Some(recorded) = file.recorded()? else {
        bail!("{name} has no recorded result: \"run --record\" writes one");
    };
    let plan = file.plan(None, None)?;
    let worker = WorkerProgram::build()?;
    let outcome = worker.run(&plan, &[]);
    if outcome.is_lost {
        bail!(outcome.report.violation);
    }
    let now = recording::recorded(&worker, &outcome.report)?;
    let verdict = |violation: &str| match violation {
        "" => "every promise was kept".to_owned(),
        violation => violation.to_owned(),
    };
    println!("{}", verdict(&now.violation));
    if now.trace == recorded.trace {
        println!("the trace is the recorded one: {}", now.trace);
        return Ok(exit::OK);
    }
    println!("the trace is {}, and {} was recorded", now.trace, recorded.trace);
    println!("what was recorded: {}", verdict(&recorded.violation));
    if now.worker == recorded.worker {
        println!("the program is the same, so it does not do the same each time");
        return Ok(exit::CORRECTNESS);
    }
    println!("the program has changed since, and takes other turns");
    Ok(outcome.code)
}
