//! `holdfast-tests`: runners that judge the built program.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use holdfast_tests::cluster::power_cuts;
use holdfast_tests::{beside_samba, failover, layer};

/// Judges the built `holdfast` from outside: real processes, real sockets, real faults.
///
/// The program under test is HOLDFAST_BIN, or target/release/holdfast of this clone, which is built
/// if it is missing.
#[derive(Parser)]
#[command(name = "holdfast-tests", version)]
struct CommandLine {
    #[command(subcommand)]
    command: RunnerCommand,
}

#[derive(Subcommand)]
enum RunnerCommand {
    /// Let nodes fail under contending clients, and see that nothing promised is lost
    #[command(long_about = failover::LONG_ABOUT, after_long_help = failover::AFTER_HELP)]
    Failover(failover::FailoverArguments),
    /// Measure what one slow node costs the clients of the others
    #[command(long_about = failover::slow_node::LONG_ABOUT)]
    SlowNode(failover::slow_node::SlowNodeArguments),
    /// Let a node die while two clients play a script, and check every answer
    #[command(long_about = failover::scripts::LONG_ABOUT)]
    Scripts(failover::scripts::ScriptArguments),
    /// Cut a node's power at any write of its starts, and see that it always starts again
    #[command(long_about = power_cuts::LONG_ABOUT)]
    PowerCuts(power_cuts::PowerCutArguments),
    /// Compare the speed of Holdfast and of Samba on this machine
    #[command(long_about = beside_samba::LONG_ABOUT)]
    BesideSamba(beside_samba::ComparisonArguments),
    /// The fence command of clusters that have a recording layer under the share
    #[command(hide = true)]
    CutOff(layer::CutOffArguments),
}

fn main() -> ExitCode {
    match CommandLine::parse().command {
        RunnerCommand::Failover(arguments) => failover::main(arguments),
        RunnerCommand::SlowNode(arguments) => failover::slow_node::main(arguments),
        RunnerCommand::Scripts(arguments) => failover::scripts::main(arguments),
        RunnerCommand::PowerCuts(arguments) => power_cuts::main(arguments),
        RunnerCommand::BesideSamba(arguments) => beside_samba::main(arguments),
        RunnerCommand::CutOff(arguments) => layer::cut_off(&arguments),
    }
}
