//! Cuts the power of a node at any write of its starts and snapshots. The node must always start again with
//! everything that it had acknowledged.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Args;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::leftovers::remove_leftovers;
use super::process::is_runner;
use super::program::program_under_test;
use super::running::{free_port, loopback, scratch_directory};
use crate::layer::{self, LayeredStorage, LostChanges, ProcessIo};
use crate::random::SeededRandom;

/// Text of `power-cuts --help`.
pub const LONG_ABOUT: &str = "\
Cut a node's power at any write of its starts and snapshots, and see that it always starts again.

The node's whole data directory lies on a storage that forgets what was not synced. In each round the power
fails after a number of writes and syncs that the seed chooses: of the very first start, of a later one, or
of the snapshots that the node makes meanwhile. Of what was not synced, some is there all the same. Then the
node must start, and know every user that it had acknowledged. Needs root and /dev/fuse.

Exit status: 0 it always did, 1 it once did not, 2 could not be run.";

/// Rounds that use the same data directory. The next directory has another first start.
const ROUNDS_PER_DIRECTORY: u64 = 5;
/// Time limit for a start, even if the machine is busy with builds.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node may write nothing before the runner stops waiting for the write at which the power fails.
const IDLE_TIMEOUT: Duration = Duration::from_millis(400);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Number of log entries between two snapshots, in rounds that test snapshots.
const ENTRIES_PER_SNAPSHOT: &str = "3";
/// Writes and syncs that a start takes at least.
const WRITES_MIN: u64 = 40;
const NODE: u64 = 1;
const EXIT_NOT_RUN: u8 = 2;

/// How often, and by which seed.
#[derive(Args, Clone, Debug)]
pub struct PowerCutArguments {
    /// How many times the power fails
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
    /// The seed of every choice
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
}

/// Why a round failed.
enum RoundFailure {
    /// The node did not start, or lost something that it had acknowledged.
    Broken(String),
    /// The runner could not do its work.
    NotRun(anyhow::Error),
}

impl From<anyhow::Error> for RoundFailure {
    fn from(reason: anyhow::Error) -> RoundFailure {
        RoundFailure::NotRun(reason)
    }
}

/// Runs `holdfast-tests power-cuts`.
pub fn main(arguments: PowerCutArguments) -> ExitCode {
    // A single thread, because nodes end with the thread that started them.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let run = match runtime {
        Ok(runtime) => runtime.block_on(run(&arguments)),
        Err(error) => Err(RoundFailure::NotRun(error.into())),
    };
    match run {
        Ok(()) => ExitCode::SUCCESS,
        Err(RoundFailure::Broken(reason)) => {
            println!("BROKEN: {reason}");
            ExitCode::FAILURE
        }
        Err(RoundFailure::NotRun(reason)) => {
            eprintln!("holdfast-tests: {reason}");
            ExitCode::from(EXIT_NOT_RUN)
        }
    }
}

async fn run(arguments: &PowerCutArguments) -> Result<(), RoundFailure> {
    // Removes what killed runners left behind.
    layer::remove_leftovers(is_runner)?;
    remove_leftovers()?;
    let program = program_under_test()?;
    let mut lost = LostChanges::default();
    let mut writes = WRITES_MIN;
    let mut round = 0;
    while round < arguments.rounds {
        let mut random = SeededRandom::from_parts(&[arguments.seed, round]);
        let mut host = SingleNodeHost::new(&program)?;
        for _ in 0..ROUNDS_PER_DIRECTORY.min(arguments.rounds - round) {
            round += 1;
            match host.round(&mut random, &mut writes).await {
                Ok(lost_in_round) => lost.add(lost_in_round),
                Err(RoundFailure::Broken(reason)) => {
                    host.keeps_directory = true;
                    let seed = arguments.seed;
                    let root = host.root.display();
                    let reason = format!("round {round} of seed {seed}: {reason}; see {root}");
                    return Err(RoundFailure::Broken(reason));
                }
                Err(failure) => return Err(failure),
            }
        }
        if round.is_multiple_of(50) || round == arguments.rounds {
            println!("{round} power cuts, and the node started after each; {lost}");
        }
    }
    Ok(())
}

/// A host with one node. When dropped, its directory is removed unless it is kept.
struct SingleNodeHost {
    program: PathBuf,
    root: PathBuf,
    port: u16,
    storage: LayeredStorage,
    /// Numbers of the users that the node has acknowledged.
    acknowledged_users: Vec<u64>,
    users_requested: u64,
    keeps_directory: bool,
}

/// A process of the node, killed when it is dropped.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // A process that has ended is only waited for.
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait().map(drop)) {
            eprintln!("the node cannot be ended: {error}");
        }
    }
}

impl SingleNodeHost {
    /// Creates the data directory of a node, but does not start the node.
    fn new(program: &Path) -> anyhow::Result<SingleNodeHost> {
        let (root, number) =
            scratch_directory().map_err(|error| anyhow!("no scratch directory: {error}"))?;
        let port = free_port(1, number)?;
        let with_path = |error: std::io::Error| anyhow!("{}: {error}", root.display());
        fs::create_dir(root.join("volume")).map_err(with_path)?;
        let smb = loopback(NODE, port);
        let peer = loopback(NODE, port + 10_000);
        let settings = format!(
            "[node]\nid = {NODE}\nfolder = \"node\"\n[smb]\nlisten = [\"{smb}\"]\n\
             [cluster]\nlisten = \"{peer}\"\n[[cluster.peer]]\nid = {NODE}\naddress = \"{peer}\"\n\
             [[volume]]\nid = 1\npath = \"volume\"\n"
        );
        fs::write(root.join("node.toml"), settings).map_err(with_path)?;
        let mut init = Command::new(program);
        init.args(["cluster", "init", "--config"]).arg(root.join("node.toml"));
        let initialized = init.output().map_err(with_path)?;
        if !initialized.status.success() {
            bail!("{}", String::from_utf8_lossy(&initialized.stderr));
        }
        let storage = LayeredStorage::crashable_in_place(&root.join("node"), &root)?;
        let program = program.to_owned();
        let acknowledged_users = Vec::new();
        Ok(SingleNodeHost {
            program,
            root,
            port,
            storage,
            acknowledged_users,
            users_requested: 0,
            keeps_directory: false,
        })
    }

    /// Cuts the power at a random write, and checks that the node starts again. `writes` is the highest number
    /// of writes that a start has taken so far.
    async fn round(
        &mut self,
        random: &mut SeededRandom,
        writes: &mut u64,
    ) -> Result<LostChanges, RoundFailure> {
        let makes_snapshots = random.percent(60);
        let process_io = self.storage.mount_for_new_process(NODE)?;
        process_io.limit_changes(random.between(1, *writes));
        let node = self.start(makes_snapshots)?;
        self.add_users_until_power_cut(&process_io).await?;
        let mut lost = self.cut_power(node, &process_io, random)?;

        let process_io = self.storage.mount_for_new_process(NODE)?;
        let mut node = self.start(makes_snapshots)?;
        self.wait_until_serving(&mut node).await?;
        self.check_users().await?;
        self.add_user().await?;
        *writes = process_io.changes().max(*writes);
        lost.add(self.cut_power(node, &process_io, random)?);
        Ok(lost)
    }

    fn start(&self, makes_snapshots: bool) -> anyhow::Result<ChildGuard> {
        let path = self.root.join("node.log");
        let with_path = |error: std::io::Error| anyhow!("{}: {error}", path.display());
        let log = File::options().append(true).create(true).open(&path).map_err(with_path)?;
        let errors = log.try_clone().map_err(with_path)?;
        let mut serve = Command::new(&self.program);
        serve.args(["serve", "--config"]).arg(self.root.join("node.toml"));
        serve.arg("--parent").arg(std::process::id().to_string());
        if makes_snapshots {
            serve.args(["--snapshot-every", ENTRIES_PER_SNAPSHOT]);
        }
        let child = serve.stdin(Stdio::null()).stdout(log).stderr(errors).spawn();
        Ok(ChildGuard(child.map_err(|error| anyhow!("{}: {error}", self.program.display()))?))
    }

    /// Adds users until the power has failed or the node writes nothing more.
    async fn add_users_until_power_cut(
        &mut self,
        process_io: &ProcessIo,
    ) -> Result<(), RoundFailure> {
        let mut last = (process_io.changes(), Instant::now());
        while !process_io.exceeded_change_limit() && last.1.elapsed() < IDLE_TIMEOUT {
            if self.is_serving().await {
                self.add_user().await?;
            }
            if process_io.changes() != last.0 {
                last = (process_io.changes(), Instant::now());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn cut_power(
        &self,
        node: ChildGuard,
        process_io: &Arc<ProcessIo>,
        random: &mut SeededRandom,
    ) -> anyhow::Result<LostChanges> {
        process_io.freeze().cut_off();
        drop(node);
        let survival_percent = random.pick(&[0, 20, 50, 80, 100]).unwrap_or(0);
        self.storage.lose_unsynced(random, survival_percent)
    }

    async fn wait_until_serving(&self, node: &mut ChildGuard) -> Result<(), RoundFailure> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.is_serving().await {
            let ended = node.0.try_wait().map_err(anyhow::Error::from)?;
            if ended.is_some() || Instant::now() > deadline {
                let log = fs::read_to_string(self.root.join("node.log")).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                let last = lines[lines.len().saturating_sub(12)..].join("\n");
                return Err(RoundFailure::Broken(format!("the node does not start:\n{last}\n")));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn is_serving(&self) -> bool {
        TcpStream::connect(loopback(NODE, self.port)).await.is_ok()
    }

    /// Adds a user. It counts only if the node acknowledges it. A node that ends meanwhile may have added it or
    /// not.
    async fn add_user(&mut self) -> Result<(), RoundFailure> {
        self.users_requested += 1;
        let name = user(self.users_requested);
        if self.run_admin_command(&["user", "add", &name], "a password\n").await?.is_some() {
            self.acknowledged_users.push(self.users_requested);
        }
        Ok(())
    }

    async fn check_users(&self) -> Result<(), RoundFailure> {
        let list = self.run_admin_command(&["user", "list"], "").await?;
        let list =
            list.ok_or_else(|| RoundFailure::Broken("the node lists no users".to_owned()))?;
        let has = |name: &str| list.split_whitespace().any(|word| word == name);
        match self.acknowledged_users.iter().map(|number| user(*number)).find(|name| !has(name)) {
            None => Ok(()),
            Some(lost) => Err(RoundFailure::Broken(format!("{lost} was added, and is not there"))),
        }
    }

    /// Runs an administrator's command and returns its output. None if the node refuses or does not answer.
    async fn run_admin_command(
        &self,
        arguments: &[&str],
        input: &str,
    ) -> anyhow::Result<Option<String>> {
        let mut command = Command::new(&self.program);
        command.args(arguments).arg("--config").arg(self.root.join("node.toml"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = ChildGuard(command.spawn()?);
        if let Some(mut stdin) = child.0.stdin.take() {
            // A command that has ended already needs no input.
            let _ = stdin.write_all(input.as_bytes());
        }
        let deadline = Instant::now() + IDLE_TIMEOUT * 5;
        let status = loop {
            match child.0.try_wait()? {
                Some(status) => break status,
                None if Instant::now() > deadline => return Ok(None),
                None => sleep(POLL_INTERVAL).await,
            }
        };
        let mut output = String::new();
        if let Some(mut stdout) = child.0.stdout.take() {
            std::io::Read::read_to_string(&mut stdout, &mut output)?;
        }
        Ok(status.success().then_some(output))
    }
}

impl Drop for SingleNodeHost {
    fn drop(&mut self) {
        self.storage.unmount();
        if !self.keeps_directory
            && let Err(error) = fs::remove_dir_all(&self.root)
        {
            eprintln!("{}: {error}", self.root.display());
        }
    }
}

fn user(number: u64) -> String {
    format!("user{number}")
}
