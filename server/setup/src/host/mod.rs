//! `holdfast setup` and `holdfast join`: from an installed package to a running node.
//!
//! Both first save what they will do in a `SetupRecord`. Every later step can be repeated, so an interrupted command continues
//! with the same cluster instead of creating a second one.

mod choices;
mod console;
mod correction;
mod extras;
mod fence_choice;
mod firewalls;
mod installation;
mod invitation;
mod invite;
mod mirror;
mod mirror_link;
mod mirror_plan;
mod plan;
mod record;
mod root_service;
mod service;
mod storage;
mod storage_choice;

use std::io::{self, IsTerminal};
use std::path::Path;

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_cli::cluster::token;
use holdfast_cli::doctor::{self, ExaminationScope};
use holdfast_doctor::Severity;
use holdfast_host::certificates::JoinToken;
use holdfast_host::config::NodeConfig;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::DEFAULT_CONFIG_FILE;
use holdfast_terminal::{CommandResult, block_on};

use choices::SetupChoices;
pub use invite::{INVITE_EXAMPLES, INVITE_HELP, InviteArguments, run_invite};
use mirror::{DiskOptions, MirrorHalf};
use record::{NodeOrigin, SetupLock, SetupRecord};

pub const SETUP_HELP: &str = "Create a cluster, with this host as its first node.\n\n\
    Run this as root, after the package is installed. Shared storage must be mounted; of two empty disks, the command \
    makes a mirror itself. It asks for what it cannot find out, shows what it will do, writes the configuration, creates the CA and the data directory, gives the volume \
    to the node's user, starts the service and runs `holdfast doctor`. It then prints a `holdfast join` command for \
    each other host.\n\n\
    It offers the console, mail and a schedule of snapshots. With --yes, or without a terminal, only their options switch them \
    on. The command that completes the cluster prints the console's token: this one with --alone, otherwise the last join.\n\n\
    A new mirror uses a link of its own if you name one. Otherwise WireGuard encrypts it, or the command says that it is in \
    clear, because a server lacks WireGuard.\n\n\
    Run it again to continue after an interruption, or to get new tokens for the hosts that have not joined. Until \
    another host has joined, --peer and --arbiter can be corrected that way. It \
    overwrites no configuration, data directory or volume of another cluster. Without a terminal it asks nothing, and \
    needs --yes.\n\n\
    The exit status is 1 if the node was not set up, or if a test of `holdfast doctor` has failed.";

pub const SETUP_EXAMPLES: &str = "Two servers with an empty disk each, and an arbiter:\n  \
    holdfast setup --peer 192.0.2.2 --arbiter 192.0.2.3 --disk /dev/sdb --console --mail admin@example.org\n\n\
    The same with snapshots, and with a cable for the mirror:\n  \
    holdfast setup --peer 192.0.2.2 --arbiter 192.0.2.3 --disk /dev/sdb --file-system btrfs --snapshots \\\n    \
    --mirror-link 10.0.0.1,10.0.0.2\n\n\
    One server, to which `holdfast invite` adds the others later:\n  \
    holdfast setup --alone --disk /dev/sdb\n\n\
    Three hosts on CephFS, which is mounted at /srv/holdfast:\n  \
    holdfast setup --peer 192.0.2.2 --peer 192.0.2.3\n\n\
    Two hosts and an arbiter, with power switches:\n  \
    holdfast setup --peer 192.0.2.2 --arbiter 192.0.2.3 --fence-agent fence_redfish \\\n    \
    --agent-parameter username=fence --agent-secret password=/etc/holdfast/redfish-password \\\n    \
    --agent-parameter ip@192.0.2.1=bmc1.example.org --agent-parameter ip@192.0.2.2=bmc2.example.org";

pub const JOIN_HELP: &str = "Make this host a node of the cluster that `holdfast setup` has created.\n\n\
    Run this as root, after the package is installed and any shared storage is mounted. The token fetches the node's settings \
    and certificate from the first host. It works once, within a day, and only on the host for which it was made. The \
    command tests the ports in both directions, shows what it will do, writes the configuration, starts the service and runs \
    `holdfast doctor`. The second server of a mirror tests its link, such as WireGuard's UDP port, before it touches its disk.\n\n\
    Run it again to continue after an interruption. To add a host to a cluster later, get its token from \
    `holdfast invite`.\n\n\
    The exit status is 1 if the node was not set up, or if a test of `holdfast doctor` has failed.";

#[derive(Args)]
pub struct SetupArguments {
    #[command(flatten)]
    choices: SetupChoices,
    /// Do not ask for confirmation, nor for what is optional
    #[arg(long)]
    yes: bool,
}

#[derive(Args)]
pub struct JoinArguments {
    /// The token that `holdfast setup` or `holdfast invite` has printed for this host. Other users of the host can read arguments; without
    /// this one, the token is asked for, or read from standard input
    token: Option<String>,
    #[command(flatten)]
    disk: DiskOptions,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub fn run_setup(arguments: SetupArguments) -> CommandResult {
    let lock = SetupLock::acquire()?;
    let record = match SetupRecord::load(&lock)? {
        Some(mut record) => {
            match &record.origin {
                NodeOrigin::Setup(earlier)
                    if **earlier != arguments.choices
                        && arguments.choices.corrects_hosts_of(earlier) =>
                {
                    correction::correct_hosts(
                        &mut record,
                        &arguments.choices,
                        &lock,
                        arguments.yes,
                    )?;
                }
                _ => ensure_same_choices(&record, &arguments.choices)?,
            }
            record
        }
        None => {
            installation::ensure_host_is_unused()?;
            let plan = arguments.choices.complete(!arguments.yes)?;
            block_on(service::ensure_no_node_listens(&plan))?;
            SetupRecord::for_first_node(plan, arguments.choices)
        }
    };
    complete(record, &lock, DiskOptions::default(), arguments.yes)
}

fn ensure_same_choices(record: &SetupRecord, choices: &SetupChoices) -> CommandResult {
    match &record.origin {
        NodeOrigin::Setup(earlier)
            if *choices == **earlier || *choices == SetupChoices::default() =>
        {
            Ok(())
        }
        NodeOrigin::Setup(_) => bail!(
            "this host is {record} already, with other options. Run `holdfast setup` without options to continue. {}",
            record.way_to_change()
        ),
        NodeOrigin::Token(_) => bail!(
            "this host is {record} already. Run `holdfast setup` only on the first host, {}",
            record.plan.first_host.address
        ),
    }
}

pub fn run_join(arguments: JoinArguments) -> CommandResult {
    let lock = SetupLock::acquire()?;
    let record = match SetupRecord::load(&lock)? {
        Some(record) => {
            // A repetition needs no token, so none is asked for.
            let would_ask = arguments.token.is_none() && io::stdin().is_terminal();
            let token = if would_ask { None } else { read_token(arguments.token)? };
            ensure_same_token(&record, token.as_ref())?;
            record
        }
        None => {
            installation::ensure_host_is_unused()?;
            let token = read_token(arguments.token)?.ok_or_else(|| {
                anyhow!("a token is needed, as an argument or on standard input. `holdfast setup` prints it")
            })?;
            let record = block_on(invitation::accept(&token))?;
            // The token is used up, so what it has fetched must outlast a refusal or a failed check.
            record.save(&lock)?;
            record
        }
    };
    complete(record, &lock, arguments.disk, arguments.yes)
}

/// None if there is no argument and the input is empty.
fn read_token(argument: Option<String>) -> anyhow::Result<Option<JoinToken>> {
    let text = argument.map_or_else(token::read_token, |text| Ok(text.into()))?;
    Ok(Some(text.trim()).filter(|text| !text.is_empty()).map(str::parse).transpose()?)
}

fn ensure_same_token(record: &SetupRecord, token: Option<&JoinToken>) -> CommandResult {
    match &record.origin {
        NodeOrigin::Token(used) if token.is_none_or(|token| token.parcel_id() == *used) => Ok(()),
        NodeOrigin::Token(_) => bail!(
            "this host is {record} already, by another token. Run `holdfast join` without a token to continue. {}",
            record.way_to_change()
        ),
        NodeOrigin::Setup(_) => bail!(
            "this host is {record} already, on which `holdfast setup` was run. Run `holdfast join` on the other hosts. {}",
            record.way_to_change()
        ),
    }
}

/// Carries out the steps that are left.
fn complete(
    mut record: SetupRecord,
    lock: &SetupLock,
    disk: DiskOptions,
    is_confirmed: bool,
) -> CommandResult {
    if record.is_installed {
        println!("This host is {record} already.");
    } else {
        let mirror = MirrorHalf::prepare(&record, disk)?;
        // It is saved only after the confirmation.
        record.disk = mirror.as_ref().map(|half| half.stable_path.clone());
        let installation = installation::Installation::prepare(&record, mirror.as_ref())?;
        block_on(firewalls::check_before_installation(&record))?;
        print!("{}", installation.describe());
        confirm("Set up this host?", is_confirmed)?;
        record.save(lock)?;
        if let Some(mirror) = &mirror {
            mirror.connect(&mut record, lock)?;
            if let Some(address) = mirror.inviter_address() {
                block_on(firewalls::check_mirror(&record.plan.first_host, address))?;
            }
        }
        installation.carry_out(lock)?;
        record.mark_installed(lock)?;
    }
    let config = NodeConfig::load(Path::new(DEFAULT_CONFIG_FILE))?;
    service::start(&config)?;
    let absent_hosts = block_on(service::wait_for_node(&config, &record.plan))?;
    let scope = match absent_hosts.len() {
        0 => ExaminationScope::Cluster,
        _ => ExaminationScope::Host,
    };
    println!("\nRunning `holdfast doctor`:");
    let severity = doctor::report_after_setup(&config, scope)?;
    println!("\nNode {} is set up and running.", record.node);
    let standby = block_on(async { Ok(service::find_standby(&config, &record.plan).await) })?;
    let firewalls = block_on(firewalls::find_firewalls(&record, &config))?;
    firewalls.iter().for_each(|problem| println!("FAIL  firewall: {problem}."));
    let has_failed = severity == Severity::Fail || !firewalls.is_empty();
    let extras = report_extras(&record, &config, absent_hosts.is_empty());
    if !(has_failed && absent_hosts.is_empty()) {
        print!("{}", invitation::next_steps(&record, &config, &absent_hosts, standby)?);
    }
    extras?;
    if has_failed {
        bail!("a test has failed, see FAIL above. Fix that, and run `holdfast doctor` again");
    }
    Ok(())
}

/// `is_complete` says that all hosts run, so that the cluster can store a token and a schedule.
fn report_extras(record: &SetupRecord, config: &NodeConfig, is_complete: bool) -> CommandResult {
    let plan = &record.plan;
    let address = &record.host()?.address;
    if config.console == Some(console::settings(address)) {
        print!("{}", console::describe(address)?);
    }
    if record.joins_later || !(plan.has_console || plan.has_snapshots) {
        return Ok(());
    }
    if is_complete {
        block_on(extras::start(plan, config))?;
    } else if plan.has_console {
        println!("The last `holdfast join` prints the console's token.");
    }
    println!();
    Ok(())
}
