//! Two clients repeat a script while a node is killed at a random moment. Every response must be the one that
//! the script expects.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::checkers::{Violation, ViolationKind, check_history};
use super::workload::{Script, ScriptClients, WorkloadClient, WorkloadState};
use crate::client::TestAccount;
use crate::cluster::{
    ClusterKind, ClusterSettings, HISTORY_EXTENSION, TestCluster, program_under_test,
};
use crate::random::SeededRandom;

/// Text of `scripts --help`.
pub const LONG_ABOUT: &str = "\
Let a node die while two clients play a script, and check every answer.

Where `failover` lets clients do what they like and judges what came of it, here they know what each
must receive: which lease is left, whose lock stands, whose open it is, what became of a request that was
sent twice. They play the script again and again, each time on a new file; meanwhile one node is killed
at a moment that the seed chooses, and started again. An answer may come late, or say that now is not the
time; it may not be wrong.

Exit status: 0 every answer was right, 1 one was not, 2 could not be run.";

/// The node is killed at most this long after the beginning, in milliseconds.
const KILL_DELAY_MAX_MS: u64 = 1_500;
/// Time limit for the cluster to serve.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for everything that a round plays.
const ROUND_TIMEOUT: Duration = Duration::from_secs(120);
const EXIT_NOT_RUN: u8 = 2;

/// What is played, and how often.
#[derive(Args, Clone, Debug)]
pub struct ScriptArguments {
    /// Which scripts; all of them if none is named
    #[arg(value_name = "SCRIPT")]
    scripts: Vec<Script>,
    /// How many nodes die during each
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
    /// The seed of every choice
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
}

/// Runs `holdfast-tests scripts`.
pub fn main(arguments: ScriptArguments) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(run_rounds(&arguments)),
        Err(error) => Err(error.into()),
    };
    match result {
        Ok(failed_rounds) => ExitCode::from(u8::from(failed_rounds > 0)),
        Err(reason) => {
            eprintln!("holdfast-tests: {reason}");
            ExitCode::from(EXIT_NOT_RUN)
        }
    }
}

/// Plays all rounds and returns how many went wrong.
async fn run_rounds(arguments: &ScriptArguments) -> anyhow::Result<u64> {
    let account = TestAccount::standard();
    let settings = ClusterSettings { program: program_under_test()?, nodes: 3, account };
    let scripts = match arguments.scripts.is_empty() {
        true => Script::ALL.to_vec(),
        false => arguments.scripts.clone(),
    };
    let mut failed_rounds = 0;
    let mut running = None;
    for script in &scripts {
        for number in 1..=arguments.rounds {
            let cluster = match running.take() {
                Some(cluster) => cluster,
                None => TestCluster::start(settings.clone(), ClusterKind::Plain).await?,
            };
            let round = ScriptRound { script: *script, number, seed: arguments.seed };
            let outcome = round.play(&cluster, &settings.account).await?;
            let verdict = if outcome.violations.is_empty() { "right" } else { "WRONG" };
            println!(
                "{} {number}/{}: {}: {verdict}",
                script.name(),
                arguments.rounds,
                outcome.description
            );
            if outcome.violations.is_empty() {
                running = Some(cluster);
                continue;
            }
            failed_rounds += 1;
            outcome.violations.iter().take(5).for_each(|violation| println!("  {violation}"));
            println!("  kept for inspection: {}", round.keep(cluster, &outcome).await?.display());
        }
    }
    if let Some(cluster) = running {
        cluster.stop().await?;
    }
    let rounds = scripts.len() as u64 * arguments.rounds;
    println!("{} of {rounds} rounds right; seed {}", rounds - failed_rounds, arguments.seed);
    Ok(failed_rounds)
}

struct ScriptRound {
    script: Script,
    number: u64,
    seed: u64,
}

struct ScriptOutcome {
    description: String,
    violations: Vec<Violation>,
    history: String,
}

impl ScriptRound {
    async fn play(
        &self,
        cluster: &TestCluster,
        account: &TestAccount,
    ) -> anyhow::Result<ScriptOutcome> {
        cluster.wait_until_all_listen(START_TIMEOUT).await?;
        let choices =
            |of| SeededRandom::from_parts(&[self.seed, self.script as u64, self.number, of]);
        let mut random = choices(u64::MAX);
        let name = format!("{}-{}", self.script.name(), self.number);
        let addresses = (cluster.client_addresses(), cluster.is_floating());
        let workload = Arc::new(WorkloadState::new(account.clone(), addresses, 2, name));
        let nodes: Vec<u64> = cluster.nodes().collect();
        let mut client = |id| {
            let preferred_node = random.pick(&nodes).unwrap_or(1);
            WorkloadClient::new(id, workload.clone(), preferred_node, choices(id))
        };
        let mut clients = ScriptClients { a: client(0), b: client(1) };
        let steps = [clients.a.step(), clients.b.step()];
        let victim = random.pick(&nodes).unwrap_or(1);
        let kill_delay = Duration::from_millis(random.below(KILL_DELAY_MAX_MS));
        let died = AtomicBool::new(false);

        let playing = async {
            let mut turns = 0;
            // The script is played once more after the node has died.
            loop {
                let last = died.load(Ordering::SeqCst);
                turns += 1;
                let result = self.script.play(&mut clients, turns).await;
                if result.is_err() || last {
                    clients.finish().await;
                    return (turns, result);
                }
            }
        };
        let killing = async {
            sleep(kill_delay).await;
            let process = cluster.process(victim)?;
            process.send_signal(Signal::KILL)?;
            process.wait_for_exit(START_TIMEOUT).await?;
            died.store(true, Ordering::SeqCst);
            anyhow::Ok(())
        };
        let (result, killed) = tokio::join!(timeout(ROUND_TIMEOUT, playing), killing);
        killed?;
        let mut violations = workload.history.read(check_history);
        let mut description =
            format!("node {victim} killed after {:.3} s", kill_delay.as_secs_f64());
        match result {
            Ok((turns, ended)) => {
                description.push_str(&format!(", {turns} turns"));
                violations.extend(
                    ended
                        .err()
                        .map(|reason| Violation::new(ViolationKind::BadAnswer, reason.to_string())),
                );
            }
            Err(_) => {
                let steps = steps.map(|step| step.lock().clone()).join("; ");
                let what = format!("it does not end: {steps}");
                violations.push(Violation::new(ViolationKind::Stuck, what));
            }
        }
        Ok(ScriptOutcome { description, violations, history: workload.history.text() })
    }

    /// Stops the cluster of a round that went wrong and keeps its directory with the history in it.
    async fn keep(
        &self,
        mut cluster: TestCluster,
        outcome: &ScriptOutcome,
    ) -> anyhow::Result<PathBuf> {
        cluster.keep_directory();
        let file = cluster.directory().join(format!(
            "{}-{}.{HISTORY_EXTENSION}",
            self.script.name(),
            self.number
        ));
        let mut text = format!("{}\n", outcome.description);
        text.extend(outcome.violations.iter().map(|violation| format!("{violation}\n")));
        text.push_str(&outcome.history);
        fs::write(&file, text).map_err(|error| anyhow!("{}: {error}", file.display()))?;
        cluster.stop().await?;
        Ok(file)
    }
}
