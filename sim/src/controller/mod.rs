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
mod summary;
mod sweep;
mod worker_process;

use std::process::ExitCode;

use clap::Parser;
use holdfast_host::broken_pipe::exit_on_broken_pipe;

use crate::report::exit;
use arguments::{SimArguments, SimCommand};

/// Runs the command that the command line names.
pub fn main() -> ExitCode {
    let arguments = SimArguments::parse();
    exit_on_broken_pipe();
    let result = match arguments.command {
        SimCommand::Sweep(sweep) => sweep::run(&sweep),
        SimCommand::Run(run) => run::run(&run),
        SimCommand::Replay(replay) => run::replay(&replay),
        SimCommand::Shrink(shrink) => shrink::run(&shrink),
        SimCommand::Report(report) => report::run(&report),
        SimCommand::Planted(planted) => planted::run(&planted),
        SimCommand::Plan(plan) => plans::print(&plan),
    };
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("holdfast-sim: {error}");
            ExitCode::from(exit::CRASH)
        }
    }
}
