//! The rounds of a run: each starts the command with an empty share, injects faults, and judges the
//! result.

use std::ffi::OsString;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_proto::Opcode;
use tokio::time::{Instant, sleep_until};

use super::placeholders::PlaceholderValues;
use super::program::{self, ProgramResult};
use super::proxy::FaultProxy;
use super::test_cluster::TestCluster;
use super::timeline::{RoundTimeline, TimelineEntry};
use crate::fault::Fault;
use crate::mount::KernelMount;
use crate::program::{ProgramCall, indented_tail};
use crate::scheduled_fault::ScheduledFault;
use crate::tree_snapshot::{ExpectedFiles, TreeSnapshot};
use crate::trigger_point::MessageCounts;
use crate::trigger_point::MessageKind;

/// Timestamps in files commonly have this resolution, so runs that are closer in time may write the same one.
const TIMESTAMP_RESOLUTION: Duration = Duration::from_secs(1);
/// The round number of the baseline runs. Rounds with faults count from 1.
const BASELINE_ROUND: u32 = 0;

/// How a round is judged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RoundVerdict {
    Survived,
    /// The command exited with an error, which this fault permits.
    ExpectedFailure,
    /// The command succeeded, but no fault came, so the round has tested nothing.
    Skipped,
    /// Why the command did not survive.
    Failed(String),
}

impl RoundVerdict {
    pub fn is_failure(&self) -> bool {
        matches!(self, RoundVerdict::Failed(_))
    }

    pub fn is_survival(&self) -> bool {
        matches!(self, RoundVerdict::Survived | RoundVerdict::ExpectedFailure)
    }
}

/// What reports say of a round that the command has survived without a reconnect.
pub const NEVER_INTERRUPTED: &str = "the command was never interrupted";

/// A round with faults.
#[derive(Clone, Debug)]
pub struct RoundResult {
    pub number: u32,
    pub faults: Vec<ScheduledFault>,
    /// Faults that were not triggered, because the command did not get that far.
    pub untriggered: Vec<ScheduledFault>,
    pub outcome: ProgramResult,
    pub verdict: RoundVerdict,
    pub duration: Duration,
    pub events: Vec<TimelineEntry>,
    /// What the server saw of a command that did not survive.
    pub observations: Vec<String>,
    /// A fault has taken a connection from the command while that still needed one.
    pub was_interrupted: bool,
}

impl RoundResult {
    /// The faults that should have made the command reconnect, if it has survived without that.
    pub fn untested_faults(&self) -> impl Iterator<Item = Fault> {
        let is_spared = self.verdict == RoundVerdict::Survived && !self.was_interrupted;
        let injected = self.faults.iter().filter(|scheduled| !self.untriggered.contains(scheduled));
        injected
            .map(|scheduled| scheduled.fault)
            .filter(move |fault| is_spared && fault.ends_connections())
    }

    pub fn was_spared(&self) -> bool {
        self.untested_faults().next().is_some()
    }

    /// The verdict for pages.
    pub fn sentence(&self) -> String {
        match &self.verdict {
            RoundVerdict::Survived if self.was_spared() => {
                format!("Survived, but {NEVER_INTERRUPTED}.")
            }
            RoundVerdict::Survived => "Survived.".to_owned(),
            RoundVerdict::ExpectedFailure => "Failed and said so, which is right.".to_owned(),
            RoundVerdict::Skipped => "Skipped: no fault came.".to_owned(),
            RoundVerdict::Failed(reason) => format!("Did not survive: {reason}."),
        }
    }
}

/// What is the same in every round without faults.
pub struct BaselineRun {
    pub messages: MessageCounts,
    /// None if `--check` judges the files.
    files: Option<ExpectedFiles>,
    pub duration: Duration,
    first_run_ended_at: Instant,
}

impl BaselineRun {
    /// The files whose content is not compared, because it or their name differs without any fault.
    pub fn uncompared_files(&self) -> Vec<String> {
        let paths = self.files.iter().flat_map(ExpectedFiles::varying);
        paths.map(|path| path.to_string_lossy().into_owned()).collect()
    }

    fn first_difference(&self, files: &io::Result<TreeSnapshot>) -> Option<String> {
        match (self.files.as_ref()?, files) {
            (expected, Ok(found)) => expected.first_difference(found),
            (_, Err(error)) => Some(format!("the files cannot be read: {error}")),
        }
    }
}

/// Runs the command under test against the cluster, through the proxy.
pub struct RoundRunner {
    pub test_cluster: Arc<dyn TestCluster>,
    pub timeline: Arc<RoundTimeline>,
    pub proxy: FaultProxy,
    pub placeholders: PlaceholderValues,
    pub command_line: Vec<OsString>,
    /// Timeout for the command in each round.
    pub timeout: Duration,
    pub mount: Option<Arc<KernelMount>>,
    /// The shell command that judges the files after each run.
    pub check: Option<OsString>,
}

/// A run of the command, before it is judged.
struct ProgramRun {
    outcome: ProgramResult,
    check: Option<ProgramResult>,
    messages: MessageCounts,
    untriggered: Vec<ScheduledFault>,
    files: io::Result<TreeSnapshot>,
    duration: Duration,
    events: Vec<TimelineEntry>,
    observations: Vec<String>,
    was_interrupted: bool,
}

impl RoundRunner {
    async fn run_program(
        &self,
        number: u32,
        faults: Vec<ScheduledFault>,
    ) -> anyhow::Result<ProgramRun> {
        self.test_cluster.injector().heal().await?;
        let directory = self.test_cluster.share().reset().await?;
        let mut started_at = HostClock.wall();
        // The mount must reach the node with which every round begins.
        self.proxy.begin_round(Vec::new());
        let on_start = || {
            started_at = HostClock.wall();
            self.timeline.restart();
            self.proxy.begin_round(faults);
        };
        let outcome = self.execute(self.call(&self.command_line, number), on_start).await?;
        let duration = self.timeline.elapsed();
        self.test_cluster.injector().finish_injections().await?;
        let mut events = self.timeline.entries();
        for (at, event) in self.test_cluster.injector().fencings_since(started_at).await {
            events.push(TimelineEntry { at: at - started_at, event });
        }
        events.sort_by_key(|entry| entry.at);
        let (messages, untriggered) = self.proxy.end_round();
        let was_interrupted = self.proxy.was_interrupted();
        let observations = self.proxy.take_observations();
        let files = TreeSnapshot::read(&directory);
        let check = self.run_check(number, &outcome).await?;
        Ok(ProgramRun {
            outcome,
            check,
            messages,
            untriggered,
            files,
            duration,
            events,
            observations,
            was_interrupted,
        })
    }

    fn call(&self, words: &[OsString], number: u32) -> ProgramCall {
        ProgramCall {
            command_line: words
                .iter()
                .map(|word| self.placeholders.substitute(word, number))
                .collect(),
            environment: self.placeholders.environment(number).collect(),
            limit: self.timeout,
        }
    }

    async fn execute(
        &self,
        call: ProgramCall,
        on_start: impl FnOnce(),
    ) -> anyhow::Result<ProgramResult> {
        if let Some(mount) = &self.mount {
            return mount.run(&call, &self.placeholders, &self.proxy, on_start).await;
        }
        on_start();
        let result =
            program::run(&call.command_line, call.environment.into_iter(), call.limit).await;
        result.map_err(|error| anyhow!("{}: {error}", call.command_line[0].display()))
    }

    /// Runs `--check` on a healthy cluster, without the opens that the program may have left behind.
    async fn run_check(
        &self,
        number: u32,
        outcome: &ProgramResult,
    ) -> anyhow::Result<Option<ProgramResult>> {
        let Some(check) = &self.check else { return Ok(None) };
        self.test_cluster.injector().heal().await?;
        self.test_cluster.injector().close_files().await;
        self.proxy.begin_round(Vec::new());
        let mut call = self.call(&["sh".into(), "-c".into(), check.clone()], number);
        let result = if outcome.exit.is_success() { "success" } else { "failure" };
        call.environment.push(("HOLDFAST_RESULT".to_owned(), result.to_owned()));
        self.execute(call, || {}).await.map(Some)
    }

    /// Runs the command without faults.
    ///
    /// # Errors
    /// The command fails, or does not use the cluster.
    async fn run_without_faults(&self) -> anyhow::Result<ProgramRun> {
        let run = self.run_program(BASELINE_ROUND, Vec::new()).await?;
        if !run.outcome.exit.is_success() {
            bail!(
                "the command fails without any fault: {}\n{}",
                run.outcome.exit.describe(),
                indented_tail(&run.outcome.output)
            );
        }
        if let Some(check) = run.check.as_ref().filter(|check| !check.exit.is_success()) {
            bail!(
                "the check fails without any fault: {}\n{}",
                check.exit.describe(),
                indented_tail(&check.output)
            );
        }
        if self.mount.is_some() && !run.messages.contains_key(&MessageKind::Request(Opcode::CREATE))
        {
            bail!(
                "the command has not used the mount. Write {{mount}} where it expects the directory, or read HOLDFAST_MOUNT"
            );
        }
        if run.messages.is_empty() {
            bail!(
                "the command has sent no request to the cluster. Write {{address}}, {{port}}, \
                        {{share}}, {{user}} and {{password}} where it expects them, or read \
                        HOLDFAST_ADDRESS and so on from its environment"
            );
        }
        Ok(run)
    }

    /// Runs the command twice without faults, to find out what is the same each time.
    pub async fn run_baseline(&self) -> anyhow::Result<BaselineRun> {
        let first = self.run_without_faults().await?;
        let files = self.check.is_none().then(|| first.files.map_err(explain_unreadable_files));
        let mut baseline = BaselineRun {
            messages: first.messages,
            files: files.transpose()?.map(ExpectedFiles::new),
            duration: first.duration,
            first_run_ended_at: Instant::now(),
        };
        let second = self.run_without_faults().await?;
        baseline.messages = common_counts(&baseline.messages, &second.messages);
        baseline.duration = second.duration;
        if let Some(expected) = &mut baseline.files {
            expected.merge(&second.files.map_err(explain_unreadable_files)?);
        }
        Ok(baseline)
    }

    /// How the files of a round differ from those without faults. A further run without faults
    /// must confirm a difference: the earlier ones may have written the same time or date into a file.
    async fn confirmed_difference(
        &self,
        files: &io::Result<TreeSnapshot>,
        baseline: &mut BaselineRun,
    ) -> anyhow::Result<Option<String>> {
        if baseline.first_difference(files).is_some()
            && let Some(expected) = &mut baseline.files
        {
            sleep_until(baseline.first_run_ended_at + TIMESTAMP_RESOLUTION).await;
            let control = self.run_without_faults().await?;
            expected.merge(&control.files.map_err(explain_unreadable_files)?);
        }
        Ok(baseline.first_difference(files))
    }

    /// Runs the command with these faults.
    pub async fn run_round(
        &self,
        number: u32,
        faults: Vec<ScheduledFault>,
        baseline: &mut BaselineRun,
    ) -> anyhow::Result<RoundResult> {
        let ProgramRun {
            mut outcome,
            check,
            untriggered,
            files,
            duration,
            events,
            observations,
            was_interrupted,
            ..
        } = self.run_program(number, faults.clone()).await?;
        let difference = match outcome.exit.is_success() {
            true => self.confirmed_difference(&files, baseline).await?,
            false => None,
        };
        let injected = faults.iter().filter(|it| !untriggered.contains(it));
        let injected: Vec<Fault> = injected.map(|scheduled| scheduled.fault).collect();
        let verdict = match (judge_round(&outcome, &injected, difference), check) {
            (_, Some(check)) if !check.exit.is_success() => {
                outcome.output += &format!("--- output of the check ---\n{}", check.output);
                RoundVerdict::Failed(match outcome.exit.is_success() {
                    true => "reports success, but the check fails".to_owned(),
                    false => format!("{}, and the check fails", outcome.exit.describe()),
                })
            }
            (RoundVerdict::Failed(reason), Some(_)) => {
                RoundVerdict::Failed(format!("{reason}; the check passes"))
            }
            (verdict, _) => verdict,
        };
        let observations = if verdict.is_failure() { observations } else { Vec::new() };
        Ok(RoundResult {
            number,
            faults,
            untriggered,
            outcome,
            verdict,
            duration,
            events,
            observations,
            was_interrupted,
        })
    }
}

fn explain_unreadable_files(error: io::Error) -> anyhow::Error {
    anyhow!(
        "the files of the share cannot be read for a comparison ({error}); judge them by --check"
    )
}

/// Judges a round by the faults that have come. `difference` is how the files differ from those of
/// the baseline.
fn judge_round(
    outcome: &ProgramResult,
    faults: &[Fault],
    difference: Option<String>,
) -> RoundVerdict {
    let permits_failure = faults.iter().any(|fault| fault.permits_failure());
    match (outcome.exit, difference) {
        (end, None) if end.is_success() && faults.is_empty() => RoundVerdict::Skipped,
        (end, None) if end.is_success() => RoundVerdict::Survived,
        (end, Some(difference)) if end.is_success() => {
            RoundVerdict::Failed(format!("reports success, but {difference}"))
        }
        (program::ProgramExit::Exited(_), _) if permits_failure => RoundVerdict::ExpectedFailure,
        (end, _) => RoundVerdict::Failed(end.describe()),
    }
}

/// The messages that both rounds have.
fn common_counts(one: &MessageCounts, other: &MessageCounts) -> MessageCounts {
    let both = one.iter().filter_map(|(message, count)| {
        let count = *count.min(other.get(message)?);
        Some((*message, count))
    });
    both.collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::ExitStatus;

    use super::*;

    fn outcome(status: i32) -> ProgramResult {
        let exit = program::ProgramExit::Exited(ExitStatus::from_raw(status << 8));
        ProgramResult { exit, output: String::new(), leaked_processes: 0 }
    }

    fn verdict_for(status: i32, fault: Fault, difference: Option<&str>) -> RoundVerdict {
        judge_round(&outcome(status), &[fault], difference.map(str::to_owned))
    }

    #[test]
    fn a_round_without_a_fault_is_never_survived() {
        assert_eq!(judge_round(&outcome(0), &[], None), RoundVerdict::Skipped);
        assert!(judge_round(&outcome(1), &[], None).is_failure());
    }

    #[test]
    fn success_counts_only_if_the_files_are_right() {
        assert_eq!(verdict_for(0, Fault::Crash, None), RoundVerdict::Survived);
        assert!(verdict_for(0, Fault::Crash, Some("\"x\" is missing")).is_failure());
        assert!(verdict_for(1, Fault::Crash, None).is_failure());
    }

    #[test]
    fn a_full_disk_may_be_reported_but_not_ignored() {
        assert_eq!(
            verdict_for(1, Fault::DiskFull, Some("\"x\" is missing")),
            RoundVerdict::ExpectedFailure
        );
        assert!(verdict_for(0, Fault::DiskFull, Some("\"x\" is missing")).is_failure());
    }
}
