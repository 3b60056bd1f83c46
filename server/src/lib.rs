//! The command line: one program serves a node and administers a cluster.

mod address;
mod announce;
mod audit;
mod certificates;
mod cluster;
mod config;
mod confirmation;
mod core_dumps;
mod doctor;
mod domain;
mod fencing;
mod file;
mod file_paths;
mod file_use;
mod folder_access;
mod group;
mod health;
mod listing;
mod mac_metadata;
mod members;
mod mount_helper;
mod node;
mod packaging;
mod progress_wait;
mod recover;
pub mod serve;
mod session;
mod settings;
mod share;
mod share_access;
mod status;
mod status_warnings;
mod token;
mod usage_hints;
mod user;
mod user_import;
mod verify;
mod why;
#[cfg(test)]
mod wrong_usages_tests;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use holdfast_host::broken_pipe::end_with_the_reader;

#[derive(Parser)]
#[command(
    name = "holdfast",
    version,
    about = "A continuously available SMB file server",
    long_about = "A continuously available SMB file server.\n\n\
        Several nodes serve the same shares from the same storage. If a node fails, the others continue with the \
        files that its clients have open.",
    after_help = "To try Holdfast, run `holdfast dev`. It starts three nodes on this machine and prints how to \
        connect.\n\n\
        To set up a cluster:\n  \
        1. Write a configuration file for each node (see `holdfast config check --help`).\n  \
        2. Create the data directory of each node with `holdfast cluster init`.\n  \
        3. Start each node with `holdfast serve`."
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start a whole cluster on this machine, to try Holdfast
    #[command(long_about = holdfast_chaos::dev::LONG_ABOUT)]
    Dev(holdfast_chaos::dev::DevArguments),
    /// Test whether a program survives failovers and other faults of its file server
    #[command(long_about = holdfast_chaos::LONG_ABOUT, after_help = holdfast_chaos::AFTER_HELP)]
    Chaos(holdfast_chaos::ChaosArguments),
    /// Run one node
    #[command(long_about = "Run one node.\n\n\
        `holdfast cluster init` must have created its data directory.\n\n\
        SIGTERM ends the node in order, and other nodes continue at once with what it served. A node that the \
        others have fenced ends itself with SIGKILL. Run it under a supervisor that always starts it again \
        (systemd: Restart=always, RestartSec=0.1, StartLimitIntervalSec=0). As a systemd service with Type=notify, \
        it ends with 3 if the cluster refuses the node for good, because it was removed or lost its data \
        (RestartPreventExitStatus=3).\n\n\
        The log goes to standard error. The environment variable HOLDFAST_LOG sets its level, for example info, \
        debug or holdfast_server=trace.")]
    Serve(serve::ServeArguments),
    /// Mount volumes anew after this host was fenced
    #[command(long_about = mount_helper::LONG_ABOUT)]
    MountHelper(mount_helper::MountHelperArguments),
    /// Create a cluster, and change its settings
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Check configuration files
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Add, change, list and remove users
    #[command(subcommand)]
    User(user::UserCommand),
    /// Let users of an Active Directory domain log on
    #[command(subcommand, long_about = domain::LONG_ABOUT)]
    Domain(domain::DomainCommand),
    /// Add, list and remove groups of users, and change who is in them
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Add, change, list and remove shares
    #[command(subcommand)]
    Share(share::ShareCommand),
    /// Take over tags and resource forks that Samba stored for Macs
    #[command(long_about = mac_metadata::LONG_ABOUT)]
    ImportMacMetadata(mac_metadata::MacMetadataArguments),
    /// List and close files that clients have open
    #[command(subcommand)]
    File(file::FileCommand),
    /// List and close the sessions of clients
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// Tell which rule lets a user use a file, or keeps the user from it
    #[command(long_about = why::LONG_ABOUT)]
    Why(why::WhyArguments),
    /// Choose what the nodes write to their audit logs
    #[command(subcommand, long_about = audit::LONG_ABOUT)]
    Audit(audit::AuditCommand),
    /// Manage addresses that move between nodes
    #[command(subcommand, long_about = address::LONG_ABOUT)]
    Address(address::AddressCommand),
    /// Show, fence, drain, resume, add, remove and replace nodes
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Show the nodes, the leader, and problems
    Status(status::StatusArguments),
    /// Test clocks, disks, the network, and whether nodes see the same storage
    #[command(long_about = doctor::LONG_ABOUT, after_help = doctor::AFTER_HELP)]
    Doctor(doctor::DoctorArguments),
    /// Measure how fast a share is, on this cluster or any other SMB 3 server
    #[command(long_about = holdfast_bench::LONG_ABOUT, after_help = holdfast_bench::AFTER_HELP)]
    Bench(holdfast_bench::BenchArguments),
    /// Test whether every answer of a share is right, on this cluster or any other SMB 3 server
    #[command(long_about = verify::LONG_ABOUT, after_help = verify::AFTER_HELP)]
    Verify(verify::VerifyArguments),
    /// Print a script that lets a shell complete commands
    #[command(after_help = packaging::COMPLETIONS_HELP)]
    Completions(packaging::CompletionsArguments),
    /// Stop a process, and let it go on after some time
    #[command(hide = true)]
    FreezeProcess(serve::FreezeArguments),
    /// Write the manual pages of all commands to a folder
    #[command(hide = true)]
    ManPages(packaging::ManPagesArguments),
}

/// Runs the command line. Returns 0 on success and 1 on failure. The program ends with 2 if it does
/// not understand its arguments. `serve` may end with 3 for systemd.
pub fn main() -> ExitCode {
    // Done before there is a secret in memory.
    if let Err(error) = core_dumps::forbid() {
        eprintln!("holdfast: a crash may leave a core dump, which would hold keys: {error}");
    }
    let command = match parse(std::env::args_os()) {
        Ok(arguments) => arguments.command,
        Err(error) => error.exit(),
    };
    // These clean up before they end.
    let cleans_up = matches!(
        command,
        Command::Dev(_)
            | Command::Chaos(_)
            | Command::Serve(_)
            | Command::Bench(_)
            | Command::Verify(_)
    );
    if !cleans_up {
        end_with_the_reader();
    }
    let done = match command {
        Command::Dev(arguments) => holdfast_chaos::dev::run(arguments),
        Command::Chaos(arguments) => holdfast_chaos::run(arguments),
        Command::Serve(arguments) => serve::run(arguments),
        Command::MountHelper(arguments) => mount_helper::run(&arguments),
        Command::FreezeProcess(arguments) => serve::freeze_process(&arguments),
        Command::Cluster(command) => cluster::run(command),
        Command::Config(command) => config::run(command),
        Command::User(command) => user::run(command),
        Command::Group(command) => group::run(command),
        Command::Share(command) => share::run(command),
        Command::ImportMacMetadata(arguments) => mac_metadata::run(arguments),
        Command::Domain(command) => domain::run(command),
        Command::File(command) => file::run(command),
        Command::Session(command) => session::run(command),
        Command::Why(arguments) => why::run(&arguments),
        Command::Audit(command) => audit::run(command),
        Command::Address(command) => address::run(command),
        Command::Node(command) => node::run(command),
        Command::Bench(arguments) => holdfast_bench::run(arguments),
        Command::Completions(arguments) => {
            packaging::print_completions(&arguments, Arguments::command())
        }
        Command::ManPages(arguments) => {
            packaging::write_man_pages(&arguments, Arguments::command())
        }
        // The exit status of these depends on what they find.
        Command::Status(arguments) if arguments.check => return health::run(&arguments.node),
        Command::Status(arguments) => status::run(arguments),
        Command::Doctor(arguments) => return doctor::run(&arguments),
        Command::Verify(arguments) => return verify::run(&arguments),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("holdfast: {error}");
            serve::exit_status(&*error, std::env::var_os("NOTIFY_SOCKET").is_some())
        }
    }
}

/// Parses a command line, which begins with the name of the program.
fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Arguments, clap::Error> {
    let words = usage_hints::reordered(words.into_iter().collect());
    Arguments::try_parse_from(&words)
        .map_err(|error| usage_hints::with_remedy(error, &Arguments::command(), &words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn passwords_are_never_arguments_outside_dev() {
        for line in [
            &["holdfast", "user", "add", "jane", "--password", "x", "--node-dir", "d"][..],
            &["holdfast", "user", "add", "jane", "x", "--node-dir", "d"][..],
            &["holdfast", "bench", "//s/x", "--user", "jane", "--password", "x"][..],
        ] {
            assert!(Arguments::try_parse_from(line).is_err(), "{line:?}");
        }
        assert!(Arguments::try_parse_from(["holdfast", "dev", "--password", "x"]).is_ok());
    }
}
