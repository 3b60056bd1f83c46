//! Cuts the power of a node at any write of its starts and snapshots. The node must always start again with
//! everything that it had acknowledged.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::leftovers::remove_leftovers;
use super::process::is_runner;
use super::program::program;
use super::running::{free_port, loopback, scratch_folder};
use crate::layer::{self, Life, Lost, Storage};
use crate::random::Random;

/// Text of `power-cuts --help`.
pub const LONG_ABOUT: &str = "\
Cut a node's power at any write of its starts and snapshots, and see that it always starts again.

The node's whole folder lies on a storage that forgets what was not synced. In each round the power
fails after a number of writes and syncs that the seed chooses: of the very first start, of a later one, or
of the snapshots that the node makes meanwhile. Of what was not synced, some is there all the same. Then the
node must start, and know every user that it had acknowledged. Needs root and /dev/fuse.

Exit status: 0 it always did, 1 it once did not, 2 could not be run.";

/// Rounds that use the same data directory. The next directory has another first start.
const ROUNDS_OF_A_FOLDER: u64 = 5;
/// Time limit for a start, even if the machine is busy with builds.
const START_LIMIT: Duration = Duration::from_secs(60);
/// How long a node may write nothing before the runner stops waiting for the write at which the power fails.
const IDLE_LIMIT: Duration = Duration::from_millis(400);
const POLL: Duration = Duration::from_millis(5);
/// Number of log entries between two snapshots, in rounds that test snapshots.
const ENTRIES_OF_A_SNAPSHOT: &str = "3";
/// Writes and syncs that a start takes at least.
const WRITES_MIN: u64 = 40;
const NODE: u64 = 1;
const NOT_RUN: u8 = 2;

/// How often, and by which seed.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// How many times the power fails
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
    /// The seed of every choice
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
}

/// Why a round failed.
enum Failure {
    /// The node did not start, or lost something that it had acknowledged.
    Broken(String),
    /// The runner could not do its work.
    NotRun(String),
}

impl From<String> for Failure {
    fn from(why: String) -> Failure {
        Failure::NotRun(why)
    }
}

/// Runs `holdfast-tests power-cuts`.
pub fn main(arguments: Arguments) -> ExitCode {
    // A single thread, because nodes end with the thread that started them.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let run = match runtime {
        Ok(runtime) => runtime.block_on(run(&arguments)),
        Err(error) => Err(Failure::NotRun(error.to_string())),
    };
    match run {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure::Broken(why)) => {
            println!("BROKEN: {why}");
            ExitCode::FAILURE
        }
        Err(Failure::NotRun(why)) => {
            eprintln!("holdfast-tests: {why}");
            ExitCode::from(NOT_RUN)
        }
    }
}

async fn run(arguments: &Arguments) -> Result<(), Failure> {
    // Removes what killed runners left behind.
    layer::remove_leftovers(is_runner)?;
    remove_leftovers()?;
    let program = program()?;
    let mut lost = Lost::default();
    let mut writes = WRITES_MIN;
    let mut round = 0;
    while round < arguments.rounds {
        let mut random = Random::of(&[arguments.seed, round]);
        let mut host = Host::new(&program)?;
        for _ in 0..ROUNDS_OF_A_FOLDER.min(arguments.rounds - round) {
            round += 1;
            match host.round(&mut random, &mut writes).await {
                Ok(of_one) => lost.add(of_one),
                Err(Failure::Broken(why)) => {
                    host.keep = true;
                    let seed = arguments.seed;
                    let root = host.root.display();
                    let why = format!("round {round} of seed {seed}: {why}; see {root}");
                    return Err(Failure::Broken(why));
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

/// A host with one node. When dropped, its folder is removed unless it is kept.
struct Host {
    program: PathBuf,
    root: PathBuf,
    port: u16,
    storage: Storage,
    /// Numbers of the users that the node has acknowledged.
    users: Vec<u64>,
    asked: u64,
    keep: bool,
}

/// A process of the node, killed when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // A process that has ended is only waited for.
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait().map(drop)) {
            eprintln!("the node cannot be ended: {error}");
        }
    }
}

impl Host {
    /// Creates the data directory of a node, but does not start the node.
    fn new(program: &Path) -> Result<Host, String> {
        let (root, number) = scratch_folder().map_err(|error| format!("no folder: {error}"))?;
        let port = free_port(1, number)?;
        let at = |error: std::io::Error| format!("{}: {error}", root.display());
        fs::create_dir(root.join("volume")).map_err(at)?;
        let smb = loopback(NODE, port);
        let peer = loopback(NODE, port + 10_000);
        let settings = format!(
            "[node]\nid = {NODE}\nfolder = \"node\"\n[smb]\nlisten = [\"{smb}\"]\n\
             [cluster]\nlisten = \"{peer}\"\n[[cluster.peer]]\nid = {NODE}\naddress = \"{peer}\"\n\
             [[volume]]\nid = 1\npath = \"volume\"\n"
        );
        fs::write(root.join("node.toml"), settings).map_err(at)?;
        let mut init = Command::new(program);
        init.args(["cluster", "init", "--config"]).arg(root.join("node.toml"));
        let made = init.output().map_err(at)?;
        if !made.status.success() {
            return Err(String::from_utf8_lossy(&made.stderr).into_owned());
        }
        let storage = Storage::over(&root.join("node"), &root)?;
        let program = program.to_owned();
        let users = Vec::new();
        Ok(Host { program, root, port, storage, users, asked: 0, keep: false })
    }

    /// Cuts the power at a random write, and checks that the node starts again. `writes` is the highest number
    /// of writes that a start has taken so far.
    async fn round(&mut self, random: &mut Random, writes: &mut u64) -> Result<Lost, Failure> {
        let makes_snapshots = random.percent(60);
        let life = self.storage.begin(NODE)?;
        life.end_after(random.between(1, *writes));
        let node = self.start(makes_snapshots)?;
        self.use_until_it_ends(&life).await?;
        let mut lost = self.cut_power(node, &life, random)?;

        let life = self.storage.begin(NODE)?;
        let mut node = self.start(makes_snapshots)?;
        self.until_it_serves(&mut node).await?;
        self.check_users().await?;
        self.add_user().await?;
        *writes = life.changes().max(*writes);
        lost.add(self.cut_power(node, &life, random)?);
        Ok(lost)
    }

    fn start(&self, makes_snapshots: bool) -> Result<Running, String> {
        let path = self.root.join("node.log");
        let at = |error: std::io::Error| format!("{}: {error}", path.display());
        let log = File::options().append(true).create(true).open(&path).map_err(at)?;
        let errors = log.try_clone().map_err(at)?;
        let mut serve = Command::new(&self.program);
        serve.args(["serve", "--config"]).arg(self.root.join("node.toml"));
        serve.arg("--parent").arg(std::process::id().to_string());
        if makes_snapshots {
            serve.args(["--snapshot-every", ENTRIES_OF_A_SNAPSHOT]);
        }
        let child = serve.stdin(Stdio::null()).stdout(log).stderr(errors).spawn();
        Ok(Running(child.map_err(|error| format!("{}: {error}", self.program.display()))?))
    }

    /// Adds users until the power has failed or the node writes nothing more.
    async fn use_until_it_ends(&mut self, life: &Life) -> Result<(), Failure> {
        let mut last = (life.changes(), Instant::now());
        while !life.has_ended() && last.1.elapsed() < IDLE_LIMIT {
            if self.is_serving().await {
                self.add_user().await?;
            }
            if life.changes() != last.0 {
                last = (life.changes(), Instant::now());
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    fn cut_power(
        &self,
        node: Running,
        life: &Arc<Life>,
        random: &mut Random,
    ) -> Result<Lost, String> {
        life.freeze().end();
        drop(node);
        let survive = random.pick(&[0, 20, 50, 80, 100]).unwrap_or(0);
        self.storage.lose(random, survive)
    }

    async fn until_it_serves(&self, node: &mut Running) -> Result<(), Failure> {
        let deadline = Instant::now() + START_LIMIT;
        while !self.is_serving().await {
            let ended = node.0.try_wait().map_err(|error| error.to_string())?;
            if ended.is_some() || Instant::now() > deadline {
                let log = fs::read_to_string(self.root.join("node.log")).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                let last = lines[lines.len().saturating_sub(12)..].join("\n");
                return Err(Failure::Broken(format!("the node does not start:\n{last}\n")));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn is_serving(&self) -> bool {
        TcpStream::connect(loopback(NODE, self.port)).await.is_ok()
    }

    /// Adds a user. It counts only if the node acknowledges it. A node that ends meanwhile may have added it or
    /// not.
    async fn add_user(&mut self) -> Result<(), Failure> {
        self.asked += 1;
        let name = user(self.asked);
        if self.administer(&["user", "add", &name], "a password\n").await?.is_some() {
            self.users.push(self.asked);
        }
        Ok(())
    }

    async fn check_users(&self) -> Result<(), Failure> {
        let list = self.administer(&["user", "list"], "").await?;
        let list = list.ok_or_else(|| Failure::Broken("the node lists no users".to_owned()))?;
        let has = |name: &str| list.split_whitespace().any(|word| word == name);
        match self.users.iter().map(|number| user(*number)).find(|name| !has(name)) {
            None => Ok(()),
            Some(lost) => Err(Failure::Broken(format!("{lost} was added, and is not there"))),
        }
    }

    /// Runs an administrator's command and returns its output. None if the node refuses or does not answer.
    async fn administer(&self, words: &[&str], input: &str) -> Result<Option<String>, String> {
        let mut command = Command::new(&self.program);
        command.args(words).arg("--config").arg(self.root.join("node.toml"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = Running(command.spawn().map_err(|error| error.to_string())?);
        if let Some(mut stdin) = child.0.stdin.take() {
            // A command that has ended already needs no input.
            let _ = stdin.write_all(input.as_bytes());
        }
        let deadline = Instant::now() + IDLE_LIMIT * 5;
        let status = loop {
            match child.0.try_wait().map_err(|error| error.to_string())? {
                Some(status) => break status,
                None if Instant::now() > deadline => return Ok(None),
                None => sleep(POLL).await,
            }
        };
        let mut said = String::new();
        if let Some(mut stdout) = child.0.stdout.take() {
            let read = std::io::Read::read_to_string(&mut stdout, &mut said);
            read.map_err(|error| error.to_string())?;
        }
        Ok(status.success().then_some(said))
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.storage.end();
        if !self.keep
            && let Err(error) = fs::remove_dir_all(&self.root)
        {
            eprintln!("{}: {error}", self.root.display());
        }
    }
}

fn user(number: u64) -> String {
    format!("user{number}")
}
