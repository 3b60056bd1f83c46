//! The controller: it builds the simulated worker, runs one process per plan, and adds up the results.
//!
//! The controller builds the worker with the compiler that built the controller itself. No special flags are
//! needed, and a fresh clone is enough.

#![allow(clippy::disallowed_methods, reason = "it runs on the host and times real processes")]

mod arguments;
mod build;
mod minimums;
mod plans;
mod planted;
mod profile;
mod recording;
mod report;
mod results;
mod run;
mod shrink;
mod sweep;
mod verdict;
mod worker_process;

use std::process::ExitCode;

use clap::Parser;
use holdfast_host::broken_pipe::end_with_the_reader;

use crate::report::exit;
use arguments::{Arguments, What};

/// Runs the command that the command line names.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    end_with_the_reader();
    let done = match arguments.what {
        What::Sweep(sweep) => sweep::run(&sweep),
        What::Run(run) => run::run(&run),
        What::Replay(replay) => run::replay(&replay),
        What::Shrink(shrink) => shrink::run(&shrink),
        What::Report(report) => report::run(&report),
        What::Planted(planted) => planted::run(&planted),
        What::Plan(plan) => plans::print(&plan),
    };
    match done {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("holdfast-sim: {error}");
            ExitCode::from(exit::CRASH)
        }
    }
}
