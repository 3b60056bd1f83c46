//! `holdfast verify`: whether a server behaves like one SMB server, judged by the reference model.

mod arguments;
mod history_threads;
mod report;
mod setup;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_cluster::ports::RandomSource;
use holdfast_host::random::HostRandom;
use holdfast_model::campaign::HistoryCampaign;
use holdfast_model::history::{GenerationMode, History, ServerTopology, generate};
use holdfast_model::player::HistoryViolation;
use holdfast_system::input::SizeLimit;
use holdfast_terminal::password;
use holdfast_terminal::stop_signal::StopToken;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::arguments::HistoryMode;
pub use self::arguments::VerifyArguments;
use history_threads::HistoryThreads;
use report::VerifySummary;

pub const LONG_ABOUT: &str = "Test whether a server gives the responses of one correct SMB server, on this cluster or any \
    other SMB 3 server.\n\n\
    Several clients play random histories of opens, writes, locks, renames, lease breaks and reconnects, through all \
    servers that you name. A model of [MS-FSA] and [MS-SMB2] judges each response. A wrong one is shrunk to a short \
    dialogue, which --dialogue plays again. Features that the server lacks are named and left out.\n\n\
    The clients work in a new directory of the share, holdfast-verify-..., which is deleted in the end, also after \
    Ctrl-C. The password is asked for, or read as one line from standard input.";

pub const AFTER_HELP: &str = "Exit status:\n  \
    0  every history has passed\n  \
    1  an answer was wrong\n  \
    2  the arguments are wrong\n  \
    3  not decided: no wrong answer was seen, but a history could not be played or judged\n\n\
    Examples:\n  \
    holdfast verify //node1,node2,node3/projects --user jane\n  \
    holdfast verify //node1,node2,node3/projects --user jane --failures --seconds 10m\n  \
    holdfast verify //old-server/projects --user jane --dialogue violation.txt < password-file";

const EXIT_VIOLATION: u8 = 1;
const EXIT_UNDECIDED: u8 = 3;
/// Histories that are played to shrink a violation.
const SHRINK_ATTEMPTS: usize = 150;
/// Time between two lines about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// How long the cleanup ignores further stop signals. People often press Ctrl-C several times.
const UNINTERRUPTIBLE_CLEANUP: Duration = Duration::from_secs(3);

/// The histories that are to be played, each with its name for the report.
enum HistorySource {
    Dialogues(Vec<(String, History)>),
    Random { first_seed: u64, count: u64, mode: Option<HistoryMode> },
}

impl HistorySource {
    fn from_arguments(arguments: &VerifyArguments) -> anyhow::Result<HistorySource> {
        if arguments.dialogue.is_empty() {
            return Ok(HistorySource::Random {
                first_seed: arguments.seed.unwrap_or_else(|| HostRandom.next_u64() >> 32),
                count: arguments.histories.unwrap_or(if arguments.seconds.is_some() {
                    u64::MAX
                } else {
                    200
                }),
                mode: arguments.mode,
            });
        }
        let read = |path: &PathBuf| -> anyhow::Result<History> {
            Ok(holdfast_system::input::read_text_file(path, SizeLimit::DIALOGUE)?.parse()?)
        };
        let named = |path: &PathBuf| match read(path) {
            Ok(history) => Ok((path.display().to_string(), history)),
            Err(error) => Err(anyhow!("{}: {error}", path.display())),
        };
        Ok(HistorySource::Dialogues(
            arguments.dialogue.iter().map(named).collect::<Result<_, _>>()?,
        ))
    }

    /// None after the last one.
    fn history(&self, number: u64, topology: &ServerTopology) -> Option<(String, History)> {
        match self {
            HistorySource::Dialogues(dialogues) => {
                dialogues.get(usize::try_from(number).ok()?).cloned()
            }
            HistorySource::Random { count, .. } if number >= *count => None,
            HistorySource::Random { first_seed, mode, .. } => {
                let seed = first_seed.wrapping_add(number);
                let mode = match mode {
                    None => GenerationMode::of_seed(seed),
                    Some(HistoryMode::Stepwise) => GenerationMode::Stepwise,
                    Some(HistoryMode::Concurrent) => GenerationMode::Concurrent,
                };
                Some((format!("seed {seed}"), generate(seed, mode, topology)))
            }
        }
    }
}

pub fn run(arguments: &VerifyArguments) -> ExitCode {
    let verified = HistorySource::from_arguments(arguments).and_then(|source| {
        if let Some(directory) = &arguments.keep_going {
            std::fs::create_dir_all(directory)
                .map_err(|error| anyhow!("cannot create {}: {error}", directory.display()))?;
        }
        let password = password::read(&arguments.user)?;
        holdfast_terminal::block_on(verify(arguments, password, &source))
    });
    match verified {
        Ok(tally) if tally.is_violated() => ExitCode::from(EXIT_VIOLATION),
        Ok(tally) if tally.has_passed() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::from(EXIT_UNDECIDED),
        Err(error) => {
            eprintln!("holdfast: {error}");
            ExitCode::from(EXIT_UNDECIDED)
        }
    }
}

async fn verify(
    arguments: &VerifyArguments,
    password: String,
    source: &HistorySource,
) -> anyhow::Result<VerifySummary> {
    let stop = StopToken::on_signals()?;
    let campaign = tokio::select! {
        campaign = setup::prepare_campaign(arguments, password) => Arc::new(campaign?),
        () = stop.requested() => bail!("interrupted"),
    };
    let created = campaign.create_directory().await;
    created.map_err(|error| anyhow!("{error}; name a share and a user with write access"))?;
    let threads = HistoryThreads::default();
    let tally = tokio::select! {
        tally = run_histories(arguments, &campaign, source, &threads, &stop) => tally,
        () = stop.grace_period_expired() => Err(anyhow!("interrupted")),
    };
    // An interrupted history keeps its opens, and needs the runtime, until its judge has returned.
    threads.wait_until_ended().await;
    let removed = tokio::select! {
    removed = campaign.remove_directory() => removed.map_err(anyhow::Error::from),
    () = async { sleep(UNINTERRUPTIBLE_CLEANUP).await; stop.next_request().await } => Err(anyhow!("interrupted")),
    };
    if let Err(error) = removed {
        eprintln!(
            "holdfast: the directory \"{}\" remains in the share ({error}); delete it",
            campaign.directory()
        );
    }
    tally
}

/// Plays histories until the source is exhausted or one is violated, and prints the result.
async fn run_histories(
    arguments: &VerifyArguments,
    campaign: &Arc<HistoryCampaign>,
    source: &HistorySource,
    threads: &HistoryThreads,
    stop: &StopToken,
) -> anyhow::Result<VerifySummary> {
    let mut topology = campaign.probe().await?;
    report::print(&report::describe_missing_features(&topology), stop);
    topology.features.retain(|feature| !arguments.without.contains(feature));
    let started_at = Instant::now();
    let tally = Mutex::new(VerifySummary::new(arguments.keep_going.clone()));
    let next = AtomicU64::new(0);
    let is_past_deadline =
        || arguments.seconds.is_some_and(|seconds| started_at.elapsed().as_secs() >= seconds);
    let job = || async {
        while !is_past_deadline()
            && !stop.is_requested()
            && !tally.lock().should_stop()
            && let Some((name, history)) =
                source.history(next.fetch_add(1, Ordering::Relaxed), &topology)
        {
            let outcome = threads.play(Arc::clone(campaign), history).await;
            if let Some(line) = tally.lock().add(name, outcome) {
                report::print(&line, stop);
            }
        }
    };
    let progress = async {
        loop {
            sleep(PROGRESS_INTERVAL).await;
            report::print(&tally.lock().format_counts(started_at.elapsed()), stop);
        }
    };
    tokio::select! {
        _ = futures::future::join_all((0..arguments.jobs).map(|_| job())) => {}
        () = progress => {}
    }
    let mut tally = tally.into_inner();
    tally.is_interrupted = stop.is_requested();
    report::print(&tally.format_counts(started_at.elapsed()), stop);
    if let (HistorySource::Random { .. }, Some((name, violation))) = (source, &mut tally.violation)
    {
        report::print(
            &format!("The history of {name} has a wrong answer. Shrinking it; Ctrl-C ends that."),
            stop,
        );
        shrink(campaign, violation, stop).await;
    }
    report::print(&tally.format_verdict(&campaign.tolerances), stop);
    Ok(tally)
}

/// Shrinks a violation until that is done or a stop is requested. On slow storage it takes minutes.
async fn shrink(campaign: &HistoryCampaign, violation: &mut HistoryViolation, stop: &StopToken) {
    let started_before = campaign.histories_started();
    let progress = async {
        loop {
            sleep(PROGRESS_INTERVAL).await;
            let attempt = campaign.histories_started() - started_before;
            report::print(
                &format!("Shrinking: attempt {attempt} of at most {SHRINK_ATTEMPTS}."),
                stop,
            );
        }
    };
    tokio::select! {
        () = campaign.shrink(violation, SHRINK_ATTEMPTS) => {}
        () = progress => {}
        () = stop.requested() => {}
    }
}
