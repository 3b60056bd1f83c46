//! `holdfast chaos`: runs another program against a cluster on this machine, and breaks things meanwhile.

mod child_nodes;
mod cluster;
pub mod dev;
mod fault;
mod files;
mod live;
mod local_cluster;
mod moment;
mod nodes;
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
mod scratch_cluster;
mod shell;
mod spelling;
mod story;
mod strike;
mod test_cluster;
mod test_share;
mod timeline;

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_cli::node_selector::RunningNode;
use holdfast_cli::{CommandResult, argument_values};
use holdfast_cluster::ports::Random as _;
use holdfast_host::config::NODES_MAX;
use holdfast_host::folder::NodeFolder;
use holdfast_host::random::HostRandom;
use tokio::time::Instant;

use crate::local_cluster::stop_signals::StopSignals;
use crate::shell::quoted;
use fault::Fault;
use live::{Board, LivePage};
use nodes::Error;
use placeholders::Access;
use plan::Plan;
use proxy::Proxy;
use report::{Forms, Report, Setup};
use rounds::Stage;
use running_cluster::RunningCluster;
use schedule::{Choice, Schedule};
use scratch_cluster::ScratchCluster;
use strike::Strike;
use test_cluster::{Impossible, TestCluster};
use timeline::Timeline;

pub const LONG_ABOUT: &str = "Test whether a program survives a failover of its file server.\n\n\
    This starts a cluster on this machine and runs your command again and again. In each round something breaks while \
    the command works: a node crashes, a connection is reset, a response is lost. The command survives if it ends with \
    status 0 and the files of the share are those of a round without faults.\n\n\
    The command finds the cluster in its environment (HOLDFAST_ADDRESS, HOLDFAST_PORT, HOLDFAST_SHARE, HOLDFAST_USER, \
    HOLDFAST_PASSWORD, HOLDFAST_ROUND) and in the places {address}, {port}, {share}, {user}, {password} and {round} of \
    its own words. The share is empty at the start of each round.\n\n\
    Faults begin with a certain request, such as the second WRITE. The same seed gives the same faults with the same \
    requests.\n\n\
    With --node-dir or --config, this uses a running cluster instead. Each of its nodes must allow that by its \
    configuration file:\n  \
    [testing]\n  \
    allow_faults = true\n\
    Other clients of that cluster notice the faults of nodes, too. A share, a user and a folder of their own, which the \
    command gets, are removed in the end.";

pub const AFTER_HELP: &str = "Exit status:\n  \
    0  the command survived every round\n  \
    1  it did not, or fails without any fault\n\n\
    Examples:\n  \
    holdfast chaos -- smbclient //{address}/{share} -p {port} -U '{user}%{password}' -c 'put plan.txt'\n  \
    holdfast chaos --faults crash,response-lost --rounds 50 -- ./backup.sh\n  \
    holdfast chaos --faults crash@write:2 --rounds 1 -- ./backup.sh\n  \
    holdfast chaos --node-dir /var/lib/holdfast --rounds 5 -- ./backup.sh";

/// Rounds if neither their number nor a time is given.
const ROUNDS_DEFAULT: u32 = 20;
/// Time limit for the command.
const LIMIT_DEFAULT: Duration = Duration::from_secs(60);
const NODES_DEFAULT: u8 = 3;

/// What to run, and what to break.
#[derive(Args)]
pub struct ChaosArguments {
    /// Number of rounds; 20 unless --time is given
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rounds: Option<u32>,
    /// Begin no further round after this time, such as 90s or 10m
    #[arg(long, value_name = "TIME", value_parser = argument_values::seconds)]
    time: Option<u64>,
    /// Only these faults, as a list. FAULT@REQUEST:N sets the moment, such as crash@write:2
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    faults: Vec<Choice>,
    /// Determines faults and moments; random unless given
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Time limit for the command in each round; 60 seconds unless given
    #[arg(long, value_name = "TIME", value_parser = argument_values::seconds)]
    limit: Option<u64>,
    /// Number of nodes; 3 unless given
    #[arg(long, value_name = "N", conflicts_with_all = ["node_dir", "config"], value_parser = clap::value_parser!(u8).range(1..=NODES_MAX as i64))]
    nodes: Option<u8>,
    #[command(flatten)]
    running: RunningNode,
    /// Take faults and settings from this file; options of the command line replace its settings
    #[arg(long, value_name = "FILE", conflicts_with = "faults")]
    plan: Option<PathBuf>,
    /// Run only this round of the plan or of the seed
    #[arg(long, value_name = "N", conflicts_with_all = ["rounds", "time"], value_parser = clap::value_parser!(u32).range(1..))]
    round: Option<u32>,
    #[command(flatten)]
    forms: Forms,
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

/// What a run consists of: the command line, completed by a plan and by usual values.
struct Settings {
    command: Vec<OsString>,
    plan: Option<Plan>,
    /// Empty: every fault.
    choices: Vec<Choice>,
    /// Numbers of the rounds.
    rounds: std::ops::RangeInclusive<u32>,
    time: Option<Duration>,
    seed: u64,
    limit: Duration,
    nodes: u8,
    /// A node of the cluster to use. None: a scratch cluster.
    running: Option<NodeFolder>,
}

impl Settings {
    fn new(arguments: &ChaosArguments) -> Result<Settings, Error> {
        let plan = arguments.plan.as_deref().map(Plan::read).transpose()?;
        let said = plan.clone().unwrap_or_default();
        let running = arguments.running.folder()?;
        if running.is_some() && said.nodes.is_some() {
            return Err(
                "the plan sets the number of nodes, which a running cluster has already: remove \
                        `nodes` from the plan"
                    .into(),
            );
        }
        let time = arguments.time.map(Duration::from_secs);
        let without_number = if time.is_some() { u32::MAX } else { ROUNDS_DEFAULT };
        let last = arguments.rounds.or(said.rounds).unwrap_or(without_number);
        let limit = arguments.limit.map(Duration::from_secs);
        Ok(Settings {
            command: arguments.command.clone(),
            choices: arguments.faults.clone(),
            rounds: arguments.round.map_or(1..=last, |round| round..=round),
            time,
            // Short enough to be typed.
            seed: arguments.seed.or(said.seed).unwrap_or_else(|| HostRandom.next_u64() % 1_000_000),
            limit: limit.or(said.limit).unwrap_or(LIMIT_DEFAULT),
            nodes: arguments.nodes.or(said.nodes).unwrap_or(NODES_DEFAULT),
            plan,
            running,
        })
    }

    /// The faults from which the seed selects, and the one that cannot happen to the cluster, if there is one.
    ///
    /// # Errors
    /// The command line or the plan asks for what cannot happen.
    fn choices(
        &self,
        cluster: &dyn TestCluster,
    ) -> Result<(Vec<Choice>, Option<Impossible>), String> {
        let planned = || self.plan.iter().flat_map(Plan::all_strikes);
        for strike in planned() {
            cluster.must_have(strike.node)?;
        }
        let impossible = cluster.impossible();
        let named = self.choices.iter().map(|choice| choice.fault);
        for fault in named.chain(planned().map(|strike| strike.fault)) {
            if let Some((_, why)) = impossible.filter(|(it, _)| *it == fault) {
                return Err(format!("{fault} cannot happen: {why}"));
            }
        }
        if !self.choices.is_empty() {
            return Ok((self.choices.clone(), None));
        }
        let possible =
            Fault::ALL.into_iter().filter(|fault| impossible.is_none_or(|(it, _)| it != *fault));
        Ok((possible.map(|fault| Choice { fault, moment: None }).collect(), impossible))
    }
}

pub fn run(arguments: ChaosArguments) -> CommandResult {
    if arguments.list {
        print!("{}", fault::list());
        return Ok(());
    }
    if arguments.example {
        print!("{}", plan::EXAMPLE);
        return Ok(());
    }
    let program = arguments.command.first().ok_or("name a command behind --")?;
    if !program::exists(program) {
        return Err(format!("there is no program \"{}\"", program.display()).into());
    }
    for warning in placeholders::misspelt(&arguments.command) {
        eprintln!("holdfast: {warning}");
    }
    let settings = Settings::new(&arguments)?;
    // One thread: the nodes' death signal is tied to the thread that starts them.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(with_cluster(&settings, arguments))
}

/// The options that a repetition needs, too.
fn options(settings: &Settings, arguments: &ChaosArguments) -> String {
    let running = settings.running.as_ref();
    let running =
        running.map(|node| format!(" --node-dir {}", quoted(&node.path().to_string_lossy())));
    let nodes = arguments.nodes.map(|nodes| format!(" --nodes {nodes}"));
    let limit = arguments.limit.map(|limit| format!(" --limit {limit}"));
    [running, nodes, limit].into_iter().flatten().collect()
}

/// Starts or finds the cluster, runs everything, and removes in any case what was made.
async fn with_cluster(settings: &Settings, arguments: ChaosArguments) -> CommandResult {
    let timeline = Arc::new(Timeline::new());
    // Asked first: a cluster that allows no faults is to find nothing changed.
    let running = match &settings.running {
        Some(node) => Some(RunningCluster::find(node.clone(), &timeline).await?),
        None => None,
    };
    if let Some(running) = &running {
        settings.choices(running)?;
        running.must_be_reachable().await?;
    }
    let options = options(settings, &arguments);
    let mut report = Report::new(arguments.forms, arguments.command, options, arguments.plan)?;
    let mut stop_signals = StopSignals::listen()?;
    let cluster: Arc<dyn TestCluster> = match running {
        Some(running) => Arc::new(running),
        None => Arc::new(ScratchCluster::start(settings.nodes, &timeline).await?),
    };
    report.starting(&cluster.title())?;
    let board = Arc::new(Board::of_rounds(timeline));
    let page = LivePage::start(Arc::clone(cluster.cluster()), Arc::clone(&board), None).await?;
    report.watch_at(&page.address)?;
    let done = tokio::select! {
        biased;
        () = stop_signals.received() => Err("interrupted".into()),
        done = all_rounds(settings, &cluster, &board, &mut report) => done,
    };
    let ended = cluster.end(&mut stop_signals).await;
    report.end()?;
    match (done, ended) {
        (Err(why), Err(left)) => return Err(format!("{why}\n{left}").into()),
        (done, ended) => done.and(ended)?,
    }
    match report.failures() {
        0 => Ok(()),
        1 => Err("the command did not survive one round".into()),
        failures => Err(format!("the command did not survive {failures} rounds").into()),
    }
}

async fn all_rounds(
    settings: &Settings,
    cluster: &Arc<dyn TestCluster>,
    board: &Board,
    report: &mut Report,
) -> CommandResult {
    let begun = Instant::now();
    let stage = stage(settings, cluster, &board.timeline).await?;
    let rehearsed = stage.rehearse().await?;
    let messages = &rehearsed.messages;
    let (choices, impossible) = settings.choices(&**cluster)?;
    let (schedule, mut unfit) = Schedule::new(settings.seed, &choices, messages.clone());
    if settings.plan.is_some() {
        unfit.clear();
    }
    let impossible = impossible.filter(|_| settings.plan.is_none());
    let setup = Setup { seed: settings.seed, ready_in: begun.elapsed(), unfit, impossible };
    report.begin(setup, &rehearsed)?;
    let strikes = |round| -> Vec<Strike> {
        match &settings.plan {
            Some(plan) => plan.strikes(round, settings.seed, messages),
            None => schedule.strike(round).into_iter().collect(),
        }
    };
    let first = Instant::now();
    for number in settings.rounds.clone() {
        if settings.time.is_some_and(|time| first.elapsed() >= time) {
            break;
        }
        let strikes = strikes(number);
        if strikes.is_empty() && settings.plan.is_none() {
            return Err("none of the faults can happen to this command".into());
        }
        report.trying(number, &strikes);
        board.begin_round(number, &strikes);
        let round = stage.play(number, strikes, &rehearsed).await?;
        board.end_round(&round);
        report.round(round)?;
    }
    Ok(())
}

/// Waits for the cluster, and puts the proxy in front of it.
async fn stage(
    settings: &Settings,
    own: &Arc<dyn TestCluster>,
    timeline: &Arc<Timeline>,
) -> Result<Stage, Box<dyn std::error::Error + Send + Sync>> {
    own.ready().await?;
    let cluster = Arc::clone(own.cluster());
    let access = &own.cluster().access;
    let password = access.password.clone().unwrap_or_default();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let proxy = Proxy::start(address, cluster, Arc::clone(timeline), &password).await?;
    let access = Access {
        address: proxy.address.ip().to_string(),
        port: proxy.address.port(),
        share: access.share.clone(),
        user: access.user.clone(),
        password,
    };
    Ok(Stage {
        own: Arc::clone(own),
        timeline: Arc::clone(timeline),
        proxy,
        access,
        words: settings.command.clone(),
        limit: settings.limit,
    })
}
