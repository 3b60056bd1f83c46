//! `holdfast chaos`: runs another program against a cluster on this machine, and breaks things
//! meanwhile.

mod child_nodes;
mod client_waits;
pub mod dev;
pub mod drill;
mod failover;
mod fault;
pub mod fault_command;
mod fault_injector;
mod live;
mod local_cluster;
mod mount;
mod node_control;
mod placeholders;
mod plan;
mod process_tree;
mod program;
mod proxy;
mod random;
mod remote_nodes;
mod report;
mod rounds;
mod running_cluster;
mod schedule;
mod scheduled_fault;
mod scratch_cluster;
mod spelling;
mod test_cluster;
mod test_share;
mod timeline;
mod tree_snapshot;
mod trigger_point;

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use holdfast_cluster::ports::RandomSource as _;
use holdfast_host::config::NODES_MAX;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::random::HostRandom;
use holdfast_system::shell::shell_quote;
use holdfast_terminal::node_selector::ExplicitNodeSelector;
use holdfast_terminal::{CommandResult, argument_values};
use tokio::net::TcpListener;
use tokio::time::Instant;

use self::mount::KernelMount;
pub use self::mount::pass_listener;
use crate::local_cluster::layout::{ClusterShape, parse_drain_grace};
use crate::local_cluster::stop_signals::StopSignals;
use fault::Fault;
use live::{FailoverBoard, LivePage, PageEndpoint};
use placeholders::PlaceholderValues;
use plan::ChaosPlan;
use proxy::FaultProxy;
use report::{ChaosReport, OutputFormats, RunSetup, RunVerdict};
use rounds::RoundRunner;
use running_cluster::{ClusterUse, RunningCluster};
use schedule::{FaultChoice, FaultSchedule};
use scheduled_fault::ScheduledFault;
use scratch_cluster::ScratchCluster;
use test_cluster::{ImpossibleFault, TestCluster};
use timeline::RoundTimeline;

pub const LONG_ABOUT: &str = "Test whether a program survives a failover of its file server.\n\n\
    This starts a cluster on this machine and runs your command again and again. In each round something breaks while \
    the command works: a node crashes, a connection is reset, a response is lost. The command survives if it exits with \
    status 0 and the files of the share are those of a round without faults.\n\n\
    The command finds the cluster in its environment (HOLDFAST_ADDRESS, HOLDFAST_PORT, HOLDFAST_SHARE, HOLDFAST_USER, \
    HOLDFAST_PASSWORD, HOLDFAST_ROUND) and in the places {address}, {port}, {share}, {user}, {password} and {round} of \
    its own words. The share is empty at the start of each round.\n\n\
    Faults begin with a certain request, such as the second WRITE. The same seed gives the same faults with the same \
    requests.\n\n\
    A node that is drained or restarted hands its connections over to another one. The round then says that the \
    command was never interrupted. To test its reconnect at such a stop, pass --drain-grace 0.\n\n\
    With --node-dir or --config, this uses a running cluster instead. Each of its nodes must allow that by its \
    configuration file:\n  \
    [testing]\n  \
    allow_faults = true\n\
    Other clients of that cluster notice the faults of nodes, too. A share, a user and a directory of their own, which the \
    command gets, are removed in the end.";

pub const AFTER_HELP: &str = "Exit status:\n  \
    0  the command survived every fault that came\n  \
    1  it did not, or fails without any fault\n  \
    3  not decided: no fault came\n\n\
    Examples:\n  \
    holdfast chaos -- smbclient //{address}/{share} -p {port} -U '{user}%{password}' -c 'put plan.txt'\n  \
    holdfast chaos --faults crash,response-lost --rounds 50 -- ./backup.sh\n  \
    holdfast chaos --faults crash@write:2 --rounds 1 -- ./backup.sh\n  \
    holdfast chaos --mount --check 'diff -r docs {mount}/docs' -- cp -r docs {mount}\n  \
    holdfast chaos --node-dir /var/lib/holdfast --rounds 5 -- ./backup.sh";

/// Rounds if neither their number nor a time is given.
const ROUNDS_DEFAULT: u32 = 20;
/// Timeout for the command.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
const EXIT_UNDECIDED: u8 = 3;

/// What to run, and what to break.
#[derive(Args)]
pub struct ChaosArguments {
    /// Number of rounds; 20 unless --time is given
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rounds: Option<u32>,
    /// Begin no further round after this time, such as 90s or 10m
    #[arg(long, value_name = "TIME", value_parser = argument_values::parse_seconds)]
    time: Option<u64>,
    /// Only these faults, as a list. FAULT@REQUEST:N sets the moment, such as crash@write:2
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    faults: Vec<FaultChoice>,
    /// Determines faults and moments; random unless given
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Timeout for the command in each round; 60 seconds unless given
    #[arg(long, value_name = "TIME", value_parser = argument_values::parse_seconds)]
    limit: Option<u64>,
    /// Mount the share with the Linux kernel's client for each round. The command finds the directory in {mount} and
    /// HOLDFAST_MOUNT. If this host cannot mount, the command runs in user-mode Linux, where that is installed
    #[arg(long)]
    mount: bool,
    /// Mount options besides vers=3.1.1,hard,persistenthandles, such as nobrl
    #[arg(long, value_name = "OPTIONS", requires = "mount")]
    mount_options: Option<String>,
    /// Shell command that judges the files after each round, instead of their comparison with a round without faults. It
    /// runs without faults, also if the command has failed: HOLDFAST_RESULT is "success" or "failure"
    #[arg(long, value_name = "COMMAND")]
    check: Option<OsString>,
    /// Number of nodes; 3 unless given
    #[arg(long, value_name = "N", conflicts_with_all = ["node_dir", "config"], value_parser = clap::value_parser!(u8).range(1..=NODES_MAX as i64))]
    nodes: Option<u8>,
    /// Let one node serve the volume at a time, as with DRBD or a shared disk. Faults then move it
    #[arg(long, conflicts_with_all = ["node_dir", "config"])]
    moving_volume: bool,
    /// Close connections at drain and restart, instead of handing them over. Waits this long for a client that cannot reconnect
    #[arg(long, value_name = "TIME", conflicts_with_all = ["node_dir", "config"], value_parser = parse_drain_grace)]
    drain_grace: Option<Duration>,
    #[command(flatten)]
    running: ExplicitNodeSelector,
    /// Take faults and settings from this file; options of the command line replace its settings
    #[arg(long, value_name = "FILE", conflicts_with = "faults")]
    plan: Option<PathBuf>,
    /// Run only this round of the plan or of the seed
    #[arg(long, value_name = "N", conflicts_with_all = ["rounds", "time"], value_parser = clap::value_parser!(u32).range(1..))]
    round: Option<u32>,
    #[command(flatten)]
    forms: OutputFormats,
    /// List the faults, and what clients are to do about them
    #[arg(long)]
    list: bool,
    /// Print an example of a plan
    #[arg(long)]
    example: bool,
    /// The command and its arguments
    #[arg(last = true, value_name = "COMMAND", required_unless_present_any = ["list", "example"])]
    command: Vec<OsString>,
}

/// The settings of a run: the command line, completed by the plan and by defaults.
struct RunSettings {
    command: Vec<OsString>,
    check: Option<OsString>,
    mount: Option<Arc<KernelMount>>,
    plan: Option<ChaosPlan>,
    /// Empty: every fault.
    choices: Vec<FaultChoice>,
    /// Numbers of the rounds.
    rounds: std::ops::RangeInclusive<u32>,
    time_budget: Option<Duration>,
    seed: u64,
    timeout: Duration,
    shape: ClusterShape,
    drain_grace: Option<Duration>,
    /// A node of the cluster to use. None: a scratch cluster.
    running_node: Option<DataDirectory>,
}

impl RunSettings {
    fn new(arguments: &ChaosArguments) -> anyhow::Result<RunSettings> {
        let plan = arguments.plan.as_deref().map(ChaosPlan::read).transpose()?;
        let planned = plan.clone().unwrap_or_default();
        let running_node = arguments.running.data_directory()?;
        if running_node.is_some() && planned.nodes.is_some() {
            bail!(
                "the plan sets the number of nodes, which a running cluster has already: remove \
                        `nodes` from the plan"
            );
        }
        let time_budget = arguments.time.map(Duration::from_secs);
        let default_rounds = if time_budget.is_some() { u32::MAX } else { ROUNDS_DEFAULT };
        let last = arguments.rounds.or(planned.rounds).unwrap_or(default_rounds);
        let limit = arguments.limit.map(Duration::from_secs);
        let mount = arguments
            .mount
            .then(|| KernelMount::prepare(arguments.mount_options.as_deref()))
            .transpose()?;
        Ok(RunSettings {
            check: arguments.check.clone(),
            mount: mount.map(Arc::new),
            command: arguments.command.clone(),
            choices: arguments.faults.clone(),
            rounds: arguments.round.map_or(1..=last, |round| round..=round),
            time_budget,
            // Short enough to be typed.
            seed: arguments
                .seed
                .or(planned.seed)
                .unwrap_or_else(|| HostRandom.next_u64() % 1_000_000),
            timeout: limit.or(planned.timeout).unwrap_or(TIMEOUT_DEFAULT),
            shape: ClusterShape {
                nodes: arguments.nodes.or(planned.nodes),
                tls: false,
                moving_volume: arguments.moving_volume,
            },
            drain_grace: arguments.drain_grace,
            plan,
            running_node,
        })
    }

    /// The faults from which the seed selects, and the fault that this cluster does not support, if
    /// any.
    ///
    /// # Errors
    /// The command line or the plan requests an unsupported fault or target.
    fn choices(
        &self,
        cluster: &dyn TestCluster,
    ) -> anyhow::Result<(Vec<FaultChoice>, Option<ImpossibleFault>)> {
        let planned = || self.plan.iter().flat_map(ChaosPlan::all_faults);
        for scheduled in planned() {
            cluster.ensure_target_exists(scheduled.target)?;
        }
        let impossible = cluster.impossible_fault();
        let named = self.choices.iter().map(|choice| choice.fault);
        for fault in named.chain(planned().map(|scheduled| scheduled.fault)) {
            if let Some((_, reason)) = impossible.filter(|(it, _)| *it == fault) {
                bail!("{fault} cannot happen: {reason}");
            }
        }
        if !self.choices.is_empty() {
            return Ok((self.choices.clone(), None));
        }
        let possible =
            Fault::ALL.into_iter().filter(|fault| impossible.is_none_or(|(it, _)| it != *fault));
        Ok((possible.map(|fault| FaultChoice { fault, point: None }).collect(), impossible))
    }
}

/// # Errors
/// The results cannot be written.
pub fn run(arguments: &ChaosArguments) -> anyhow::Result<ExitCode> {
    if arguments.list {
        print!("{}", fault::list());
        return Ok(ExitCode::SUCCESS);
    }
    if arguments.example {
        print!("{}", plan::EXAMPLE);
        return Ok(ExitCode::SUCCESS);
    }
    // Created first, so that no way out leaves the results of an earlier run in the files.
    let mut report = ChaosReport::new(
        arguments.forms.clone(),
        arguments.command.clone(),
        repeat_options(arguments),
        arguments.plan.clone(),
    )?;
    let result = test_command(arguments, &mut report);
    let verdict = report.verdict(result);
    let reported = report.finish(&verdict);
    if let Some(problem) = verdict.problem() {
        eprintln!("holdfast: {problem}");
    }
    reported.map(|()| match verdict {
        RunVerdict::Passed => ExitCode::SUCCESS,
        RunVerdict::Failed(_) | RunVerdict::Aborted(_) => ExitCode::FAILURE,
        RunVerdict::Undecided => ExitCode::from(EXIT_UNDECIDED),
    })
}

fn test_command(arguments: &ChaosArguments, report: &mut ChaosReport) -> CommandResult {
    let program = arguments.command.first().context("name a command behind --")?;
    if !program::exists(program) {
        bail!("there is no program \"{}\"", program.display());
    }
    for warning in placeholders::misspelling_warnings(&arguments.command) {
        eprintln!("holdfast: {warning}");
    }
    let settings = RunSettings::new(arguments)?;
    // One thread: the nodes' death signal is tied to the thread that starts them.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(with_cluster(&settings, report))
}

/// The options that a command line needs to repeat a round.
fn repeat_options(arguments: &ChaosArguments) -> String {
    // A node that cannot be found ends the run before any round.
    let node_option = arguments.running.data_directory().unwrap_or_default();
    let node_option = node_option
        .map(|node| format!(" --node-dir {}", shell_quote(&node.path().to_string_lossy())));
    let nodes = arguments.nodes.map(|nodes| format!(" --nodes {nodes}"));
    let limit = arguments.limit.map(|limit| format!(" --limit {limit}"));
    let mount = arguments.mount.then(|| " --mount".to_owned());
    let mount_options = arguments
        .mount_options
        .as_ref()
        .map(|options| format!(" --mount-options {}", shell_quote(options)));
    let check = arguments
        .check
        .as_ref()
        .map(|check| format!(" --check {}", shell_quote(&check.to_string_lossy())));
    let moving = arguments.moving_volume.then(|| " --moving-volume".to_owned());
    let grace =
        arguments.drain_grace.map(|grace| format!(" --drain-grace {}ms", grace.as_millis()));
    [node_option, nodes, moving, grace, limit, mount, mount_options, check]
        .into_iter()
        .flatten()
        .collect()
}

/// Starts or finds the cluster, runs all rounds, and always cleans up.
async fn with_cluster(settings: &RunSettings, report: &mut ChaosReport) -> CommandResult {
    let timeline = Arc::new(RoundTimeline::new());
    // Checked first, so that nothing is changed in a cluster that does not allow faults.
    let running = match &settings.running_node {
        Some(node) => Some(RunningCluster::find(node.clone(), &timeline, ClusterUse::Chaos).await?),
        None => None,
    };
    if let Some(running) = &running {
        settings.choices(running)?;
        running.ensure_reachable(None).await?;
    }
    let endpoint = PageEndpoint::bind((Ipv4Addr::LOCALHOST, 0).into(), None).await?;
    let mut stop_signals = StopSignals::listen()?;
    let cluster: Arc<dyn TestCluster> = match running {
        Some(running) => Arc::new(running),
        None => {
            Arc::new(ScratchCluster::start(settings.shape, settings.drain_grace, &timeline).await?)
        }
    };
    report.print_title(&cluster.title())?;
    let board = Arc::new(FailoverBoard::with_rounds(timeline));
    let page = LivePage::start(endpoint, Arc::clone(cluster.injector()), Arc::clone(&board), None);
    report.print_live_address(&page.address)?;
    let result = tokio::select! {
        biased;
        () = stop_signals.received() => Err(anyhow!("interrupted")),
        result = run_rounds(settings, &cluster, &board, report) => result,
    };
    let ended = cluster.clean_up(&mut stop_signals).await;
    match (result, ended) {
        (Err(reason), Err(cleanup_error)) => bail!("{reason}\n{cleanup_error}"),
        (result, ended) => result.and(ended),
    }
}

async fn run_rounds(
    settings: &RunSettings,
    cluster: &Arc<dyn TestCluster>,
    board: &FailoverBoard,
    report: &mut ChaosReport,
) -> CommandResult {
    let started_at = Instant::now();
    let runner = prepare_runner(settings, cluster, &board.timeline).await?;
    let mut baseline = runner.run_baseline().await?;
    let messages = &baseline.messages.clone();
    let (choices, impossible) = settings.choices(&**cluster)?;
    let (schedule, mut inapplicable) =
        FaultSchedule::new(settings.seed, &choices, messages.clone());
    if settings.plan.is_some() {
        inapplicable.clear();
    }
    let impossible = impossible.filter(|_| settings.plan.is_none());
    let setup =
        RunSetup { seed: settings.seed, ready_in: started_at.elapsed(), inapplicable, impossible };
    report.begin(setup, &baseline)?;
    let faults = |round| -> Vec<ScheduledFault> {
        match &settings.plan {
            Some(plan) => plan.faults_for_round(round, settings.seed, messages),
            None => schedule.fault_for_round(round).into_iter().collect(),
        }
    };
    let first_round_at = Instant::now();
    for number in settings.rounds.clone() {
        if settings.time_budget.is_some_and(|time| first_round_at.elapsed() >= time) {
            break;
        }
        let faults = faults(number);
        if faults.is_empty() && settings.plan.is_none() {
            bail!("none of the faults can happen to this command");
        }
        report.print_progress(number, &faults);
        board.begin_round(number, &faults);
        let round = runner.run_round(number, faults, &mut baseline).await?;
        board.end_round(&round);
        report.add_round(round, &baseline)?;
    }
    Ok(())
}

/// Waits for the cluster, and puts the proxy in front of it.
async fn prepare_runner(
    settings: &RunSettings,
    test_cluster: &Arc<dyn TestCluster>,
    timeline: &Arc<RoundTimeline>,
) -> anyhow::Result<RoundRunner> {
    test_cluster.prepare().await?;
    let cluster = Arc::clone(test_cluster.injector());
    let placeholders = &test_cluster.injector().login;
    let password = placeholders.password.clone().unwrap_or_default();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let proxy = FaultProxy::start(listener, cluster, Arc::clone(timeline), &password)?;
    let mut placeholders = PlaceholderValues {
        mount: None,
        address: proxy.address.ip().to_string(),
        port: proxy.address.port(),
        share: placeholders.share.clone(),
        user: placeholders.user.clone(),
        password,
    };
    if let Some(mount) = &settings.mount {
        mount.complete_placeholders(&mut placeholders);
    }
    Ok(RoundRunner {
        mount: settings.mount.clone(),
        check: settings.check.clone(),
        test_cluster: Arc::clone(test_cluster),
        timeline: Arc::clone(timeline),
        proxy,
        placeholders,
        command_line: settings.command.clone(),
        timeout: settings.timeout,
    })
}
