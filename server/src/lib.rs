//! The command line: one program serves a node and administers a cluster.

mod core_dumps;
mod help_groups;
mod packaging;
#[cfg(test)]
mod reference;
pub mod serve;
#[cfg(test)]
mod usage_errors_tests;
mod usage_hints;

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use holdfast_chaos::{drill, fault_command};
use holdfast_cli::{
    acl, address, apply, audit, cluster, config, console, doctor, domain, file, group,
    mac_metadata, node, privilege, replaced, restore, session, share, snapshot, status, user,
    verify, volume, why,
};
use holdfast_host::broken_pipe::exit_on_broken_pipe;
use holdfast_host::build_info;
use holdfast_maintenance::{backup, mount_helper, service};
use holdfast_setup::{disks, from_samba, host as setup};

const COMMIT: &str = env!("HOLDFAST_BUILD_COMMIT");
static VERSION: LazyLock<String> = LazyLock::new(|| {
    build_info::describe(build_info::VERSION, COMMIT, holdfast_cluster::version::NEWEST)
});

#[derive(Parser)]
#[command(
    name = "holdfast",
    version = VERSION.as_str(),
    about = "A continuously available SMB file server",
    long_about = "A continuously available SMB file server.\n\n\
        Several nodes serve the same shares from the same storage. If a node fails, the others continue with the \
        files that its clients have open.",
    after_help = "To try Holdfast, run `holdfast dev`. It starts three nodes on this machine and prints how to \
        connect.\n\n\
        To set up a cluster:\n  \
        1. Run `holdfast setup` on the first host. It prints a command for each other host.\n  \
        2. Run that command, `holdfast join`, on each other host.\n  \
        3. Test a failover with `holdfast drill`."
)]
struct CommandLine {
    #[command(subcommand)]
    command: TopLevelCommand,
}

#[derive(Subcommand)]
enum TopLevelCommand {
    /// Start a whole cluster on this machine, to try Holdfast
    #[command(long_about = holdfast_chaos::dev::LONG_ABOUT)]
    Dev(holdfast_chaos::dev::DevArguments),
    /// Create a cluster, with this host as its first node
    #[command(long_about = setup::SETUP_HELP, after_help = setup::SETUP_EXAMPLES)]
    Setup(setup::SetupArguments),
    /// Make this host a node of the cluster that `holdfast setup` has created
    #[command(long_about = setup::JOIN_HELP)]
    Join(setup::JoinArguments),
    /// Add hosts to a running cluster, or replace one
    #[command(long_about = setup::INVITE_HELP, after_help = setup::INVITE_EXAMPLES)]
    Invite(setup::InviteArguments),
    /// Test a failover of this cluster with its real fence
    #[command(long_about = drill::LONG_ABOUT, after_help = drill::AFTER_HELP)]
    Drill(drill::DrillArguments),
    /// Test whether a program survives failovers and other faults of its file server
    #[command(long_about = holdfast_chaos::LONG_ABOUT, after_help = holdfast_chaos::AFTER_HELP)]
    Chaos(holdfast_chaos::ChaosArguments),
    /// Inject faults into a cluster that `holdfast dev` runs
    #[command(long_about = fault_command::LONG_ABOUT, after_help = fault_command::AFTER_HELP)]
    Fault(fault_command::FaultArguments),
    /// Run one node
    #[command(long_about = "Run one node.\n\n\
        `holdfast setup`, `join` or `cluster init` must have created its data directory. Run the node as the user who \
        owns that directory.\n\n\
        SIGTERM ends the node in order, and other nodes continue at once with what it served. A node that the \
        others have fenced ends itself with SIGKILL. Run it under a supervisor that always starts it again \
        (systemd: Restart=always, RestartSec=0.1, StartLimitIntervalSec=0). As a systemd service with Type=notify, \
        it exits with 3 if a restart cannot help: the configuration file is wrong, or the cluster refuses the node \
        because it was removed or lost its data (RestartPreventExitStatus=3).\n\n\
        The log goes to standard error. The environment variable HOLDFAST_LOG sets its level, for example info, \
        debug or holdfast_server=trace.")]
    Serve(serve::ServeArguments),
    /// Mount and unmount volumes for this host's node
    #[command(long_about = mount_helper::LONG_ABOUT)]
    MountHelper(mount_helper::MountHelperArguments),
    /// Send notifications, and run scrubs and backups, beside this host's node
    #[command(subcommand)]
    Maintenance(service::MaintenanceCommand),
    /// DRBD's fence-peer handler: waits until the cluster lets this host write without its peer
    DrbdFencePeer,
    /// Create a cluster, and change its settings
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Make users, groups, shares and addresses match a file
    #[command(long_about = apply::LONG_ABOUT, after_help = apply::AFTER_HELP)]
    Apply(apply::ApplyArguments),
    /// Convert the configuration, users and groups of a Samba server to a file for `holdfast apply`
    #[command(long_about = from_samba::LONG_ABOUT)]
    FromSamba(from_samba::FromSambaArguments),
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
    /// Add, change, rename, list and remove shares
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
    /// Explain which rule allows or denies a user's access to a file
    #[command(long_about = why::LONG_ABOUT)]
    Why(why::AccessWhyArguments),
    /// Show and change the access control list of a file or directory
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Give users and groups privileges, such as those of a backup program
    #[command(subcommand)]
    Privilege(privilege::PrivilegeCommand),
    /// Create, delete and restore snapshots of volumes, by hand or by schedule
    #[command(subcommand, long_about = snapshot::LONG_ABOUT)]
    Snapshot(snapshot::SnapshotCommand),
    /// Copy a volume to another site, and restore it from there
    #[command(subcommand, long_about = backup::LONG_ABOUT, after_help = backup::EXAMPLES)]
    Backup(backup::BackupCommand),
    /// Put a file, a folder or a share back from a snapshot or a backup
    #[command(long_about = restore::LONG_ABOUT, after_help = restore::EXAMPLES)]
    Restore(restore::RestoreArguments),
    /// List, put back and delete the files that restores have replaced
    #[command(subcommand, long_about = replaced::LONG_ABOUT)]
    Replaced(replaced::ReplacedCommand),
    /// Manage tokens for the web console
    #[command(subcommand, long_about = console::LONG_ABOUT)]
    Console(console::ConsoleCommand),
    /// Choose what the nodes write to their audit logs
    #[command(subcommand, long_about = audit::LONG_ABOUT)]
    Audit(audit::AuditCommand),
    /// Show, move and enlarge volumes that one host mounts at a time
    #[command(subcommand, long_about = volume::LONG_ABOUT)]
    Volume(VolumeCommand),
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
    /// Test whether every response of a share is correct, on this cluster or any other SMB 3 server
    #[command(long_about = verify::LONG_ABOUT, after_help = verify::AFTER_HELP)]
    Verify(verify::VerifyArguments),
    /// Print a script that lets a shell complete commands
    #[command(after_help = packaging::COMPLETIONS_HELP)]
    Completions(packaging::CompletionsArguments),
    /// Stop a process, and continue it after some time
    #[command(hide = true)]
    FreezeProcess(serve::FreezeArguments),
    /// Send the commands of the CephFS fence to Ceph's metadata servers
    #[command(hide = true)]
    MdsClient,
    /// Listen on the SMB port, and pass the socket to `holdfast chaos` in another network namespace
    #[command(hide = true)]
    PassListener { socket: std::path::PathBuf },
    /// Write the manual pages of all commands to a directory
    #[command(hide = true)]
    ManPages(packaging::ManPagesArguments),
}

#[derive(Subcommand)]
enum VolumeCommand {
    #[command(flatten)]
    InCluster(volume::VolumeCommand),
    #[command(flatten)]
    OnDisks(disks::DiskCommand),
}

/// Runs the command line. Exits with 0 on success, 1 on failure and 2 on a usage error. `serve` may
/// exit with 3 under systemd.
pub fn main() -> ExitCode {
    // Done before there is a secret in memory.
    if let Err(error) = core_dumps::disable() {
        eprintln!("holdfast: a crash may leave a core dump, which would hold keys: {error}");
    }
    build_info::set_commit(COMMIT);
    let command = match parse_command_line(std::env::args_os()) {
        Ok(arguments) => arguments.command,
        Err(error) => error.exit(),
    };
    // These commands must clean up, so a closed standard output must not terminate them.
    let cleans_up = matches!(
        command,
        TopLevelCommand::Dev(_)
            | TopLevelCommand::Chaos(_)
            | TopLevelCommand::Drill(_)
            | TopLevelCommand::Serve(_)
            | TopLevelCommand::Bench(_)
            | TopLevelCommand::Verify(_)
    );
    if !cleans_up {
        exit_on_broken_pipe();
    }
    run_command(command)
}

fn run_command(command: TopLevelCommand) -> ExitCode {
    let result = match command {
        TopLevelCommand::Dev(arguments) => holdfast_chaos::dev::run(arguments),
        TopLevelCommand::Chaos(arguments) => match holdfast_chaos::run(&arguments) {
            Ok(status) => return status,
            Err(error) => Err(error),
        },
        TopLevelCommand::Fault(arguments) => fault_command::run(&arguments),
        TopLevelCommand::Setup(arguments) => setup::run_setup(arguments),
        TopLevelCommand::Join(arguments) => setup::run_join(arguments),
        TopLevelCommand::Invite(arguments) => setup::run_invite(&arguments),
        TopLevelCommand::MountHelper(arguments) => mount_helper::run(&arguments),
        TopLevelCommand::Maintenance(command) => service::run(command),
        TopLevelCommand::MdsClient => holdfast_host::fence::run_mds_client().map_err(Into::into),
        TopLevelCommand::FreezeProcess(arguments) => serve::freeze_process(&arguments),
        TopLevelCommand::Cluster(command) => cluster::run(command),
        TopLevelCommand::Apply(arguments) => apply::run(&arguments),
        TopLevelCommand::FromSamba(arguments) => from_samba::run(&arguments),
        TopLevelCommand::Acl(command) => acl::run(command),
        TopLevelCommand::Privilege(command) => privilege::run(command),
        TopLevelCommand::Snapshot(command) => snapshot::run(command),
        TopLevelCommand::Backup(command) => backup::run(command),
        TopLevelCommand::Restore(arguments) => restore::run(arguments),
        TopLevelCommand::Replaced(command) => replaced::run(command),
        TopLevelCommand::Console(command) => console::run(command),
        TopLevelCommand::PassListener { socket } => holdfast_chaos::pass_listener(&socket),
        TopLevelCommand::Config(command) => config::run(command),
        TopLevelCommand::User(command) => user::run(command),
        TopLevelCommand::Group(command) => group::run(command),
        TopLevelCommand::Share(command) => share::run(command),
        TopLevelCommand::ImportMacMetadata(arguments) => mac_metadata::run(arguments),
        TopLevelCommand::Domain(command) => domain::run(command),
        TopLevelCommand::File(command) => file::run(command),
        TopLevelCommand::Session(command) => session::run(command),
        TopLevelCommand::Why(arguments) => why::run(&arguments),
        TopLevelCommand::Audit(command) => audit::run(command),
        TopLevelCommand::Address(command) => address::run(command),
        TopLevelCommand::Volume(VolumeCommand::InCluster(command)) => volume::run(command),
        TopLevelCommand::Volume(VolumeCommand::OnDisks(command)) => disks::run(command),
        TopLevelCommand::Node(command) => node::run(command),
        TopLevelCommand::Bench(arguments) => holdfast_bench::run(arguments),
        TopLevelCommand::Completions(arguments) => {
            packaging::print_completions(&arguments, CommandLine::command())
        }
        TopLevelCommand::ManPages(arguments) => {
            packaging::write_man_pages(&arguments, CommandLine::command())
        }
        // The exit status of these depends on what they find.
        TopLevelCommand::Status(arguments) if arguments.check => {
            return status::check::run(&arguments.node);
        }
        TopLevelCommand::Status(arguments) => status::run(arguments),
        TopLevelCommand::DrbdFencePeer => return mount_helper::run_drbd_fence_peer(),
        TopLevelCommand::Drill(arguments) => return drill::run(&arguments),
        TopLevelCommand::Serve(arguments) => return serve::run(arguments),
        TopLevelCommand::Doctor(arguments) => return doctor::run(&arguments),
        TopLevelCommand::Verify(arguments) => return verify::run(&arguments),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("holdfast: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Parses a command line, which begins with the name of the program.
fn parse_command_line(
    arguments_os: impl IntoIterator<Item = OsString>,
) -> Result<CommandLine, clap::Error> {
    let arguments_os = usage_hints::reorder_arguments(arguments_os.into_iter().collect());
    let program = help_groups::with_groups(CommandLine::command(), None);
    let matches = program.try_get_matches_from(&arguments_os);
    matches
        .and_then(|matches| CommandLine::from_arg_matches(&matches))
        .map_err(|error| usage_hints::add_hint(error, &CommandLine::command(), &arguments_os))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn passwords_are_never_arguments_outside_dev() {
        for line in [
            &["holdfast", "user", "add", "jane", "--password", "x", "--node-dir", "d"][..],
            &["holdfast", "user", "add", "jane", "x", "--node-dir", "d"][..],
            &["holdfast", "bench", "//s/x", "--user", "jane", "--password", "x"][..],
        ] {
            assert!(CommandLine::try_parse_from(line).is_err(), "{line:?}");
        }
        assert!(CommandLine::try_parse_from(["holdfast", "dev", "--password", "x"]).is_ok());
    }
}
