//! The rounds of a run: each starts the command with an empty share, lets faults happen, and judges the result.

use std::ffi::OsString;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::ports::Clock;
use holdfast_host::clock::HostClock;

use super::files::Files;
use super::moment::Messages;
use super::placeholders::Access;
use super::program::{self, Outcome};
use super::proxy::Proxy;
use super::strike::Strike;
use super::test_cluster::TestCluster;
use super::timeline::{Entry, Timeline};

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Rounds without faults. Two, to find out what is the same each time.
const REHEARSALS: usize = 2;
/// Number of the rounds without faults. Others count from 1.
const REHEARSAL: u32 = 0;

/// How a round is judged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    Survived,
    /// The command failed, which is right in this fault.
    Reported,
    /// Why the command did not survive.
    Failed(String),
}

impl Verdict {
    pub fn is_failure(&self) -> bool {
        matches!(self, Verdict::Failed(_))
    }
}

/// A round with faults.
#[derive(Clone, Debug)]
pub struct Round {
    pub number: u32,
    pub strikes: Vec<Strike>,
    /// Faults that did not begin, because the command did not get that far.
    pub missed: Vec<Strike>,
    pub outcome: Outcome,
    pub verdict: Verdict,
    pub took: Duration,
    pub events: Vec<Entry>,
    /// What the server saw of a command that did not survive.
    pub server_saw: Vec<String>,
}

/// What is the same in every round without faults.
pub struct Rehearsed {
    pub messages: Messages,
    /// None if the files differ from round to round, so that they show nothing.
    files: Option<Files>,
    pub took: Duration,
}

/// Everything that rounds need.
pub struct Stage {
    pub own: Arc<dyn TestCluster>,
    pub timeline: Arc<Timeline>,
    pub proxy: Proxy,
    pub access: Access,
    pub words: Vec<OsString>,
    /// Time limit for the command in each round.
    pub limit: Duration,
}

/// A run of the command, before it is judged.
struct Run {
    outcome: Outcome,
    messages: Messages,
    missed: Vec<Strike>,
    files: io::Result<Files>,
    took: Duration,
    events: Vec<Entry>,
    server_saw: Vec<String>,
}

impl Stage {
    async fn run(&self, number: u32, strikes: Vec<Strike>) -> Result<Run, Error> {
        self.own.cluster().heal().await?;
        let folder = self.own.share().empty().await?;
        let words: Vec<OsString> =
            self.words.iter().map(|word| self.access.fill(word, number)).collect();
        let begun = HostClock.wall();
        self.timeline.restart();
        self.proxy.begin_round(strikes);
        let environment = self.access.environment(number);
        let outcome = program::run(&words, environment, self.limit)
            .await
            .map_err(|error| format!("{}: {error}", words[0].display()))?;
        let took = self.timeline.elapsed();
        let mut events = self.timeline.entries();
        for (at, event) in self.own.cluster().fencings_since(begun).await {
            events.push(Entry { at: at - begun, event });
        }
        events.sort_by_key(|entry| entry.at);
        let (messages, missed) = self.proxy.end_round();
        let server_saw = self.proxy.server_saw();
        let files = Files::below(&folder);
        Ok(Run { outcome, messages, missed, files, took, events, server_saw })
    }

    /// Runs the command without faults.
    ///
    /// # Errors
    /// The command fails, or does not use the cluster.
    pub async fn rehearse(&self) -> Result<Rehearsed, Error> {
        let mut rehearsed: Option<Rehearsed> = None;
        for _ in 0..REHEARSALS {
            let run = self.run(REHEARSAL, Vec::new()).await?;
            if !run.outcome.end.is_success() {
                return Err(format!(
                    "the command fails without any fault: {}\n{}",
                    run.outcome.end.describe(),
                    indented(&run.outcome.output)
                )
                .into());
            }
            if run.messages.is_empty() {
                return Err(
                    "the command has sent no request to the cluster. Write {address}, {port}, \
                            {share}, {user} and {password} where it expects them, or read \
                            HOLDFAST_ADDRESS and so on from its environment"
                        .into(),
                );
            }
            let files = run.files.ok();
            rehearsed = Some(match rehearsed {
                None => Rehearsed { messages: run.messages, files, took: run.took },
                Some(before) => Rehearsed {
                    messages: common(&before.messages, &run.messages),
                    files: before.files.filter(|before| files.as_ref() == Some(before)),
                    took: run.took,
                },
            });
        }
        rehearsed.ok_or_else(|| "no rehearsal".into())
    }

    /// Runs the command with these faults.
    pub async fn play(
        &self,
        number: u32,
        strikes: Vec<Strike>,
        rehearsed: &Rehearsed,
    ) -> Result<Round, Error> {
        let Run { outcome, missed, files, took, events, server_saw, .. } =
            self.run(number, strikes.clone()).await?;
        let difference = rehearsed.files.as_ref().and_then(|expected| match &files {
            Ok(found) => found.difference(expected),
            Err(error) => Some(format!("the files cannot be read: {error}")),
        });
        let verdict = judge(&outcome, &strikes, difference);
        let server_saw = if verdict.is_failure() { server_saw } else { Vec::new() };
        Ok(Round { number, strikes, missed, outcome, verdict, took, events, server_saw })
    }
}

/// Judges a round. `difference` is how the files differ from those of a round without faults.
fn judge(outcome: &Outcome, strikes: &[Strike], difference: Option<String>) -> Verdict {
    let may_fail = strikes.iter().any(|strike| strike.fault.may_fail());
    match (outcome.end, difference) {
        (end, None) if end.is_success() => Verdict::Survived,
        (end, Some(difference)) if end.is_success() => {
            Verdict::Failed(format!("reports success, but {difference}"))
        }
        (program::End::Exited(_), _) if may_fail => Verdict::Reported,
        (end, _) => Verdict::Failed(end.describe()),
    }
}

/// The messages that both rounds have.
fn common(one: &Messages, other: &Messages) -> Messages {
    let both = one.iter().filter_map(|(message, count)| {
        let count = *count.min(other.get(message)?);
        Some((*message, count))
    });
    both.collect()
}

/// The last lines of a text, indented.
pub fn indented(text: &str) -> String {
    const LINES: usize = 12;
    let lines: Vec<&str> = text.lines().collect();
    let last = &lines[lines.len().saturating_sub(LINES)..];
    last.iter().map(|line| format!("    {line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::ExitStatus;

    use super::*;
    use crate::fault::Fault;
    use crate::strike::Begin;

    fn judged(status: i32, fault: Fault, difference: Option<&str>) -> Verdict {
        let end = program::End::Exited(ExitStatus::from_raw(status << 8));
        let outcome = Outcome { end, output: String::new(), left_behind: 0 };
        let strike = Strike::new(fault, Begin::After(Duration::ZERO));
        judge(&outcome, &[strike], difference.map(str::to_owned))
    }

    #[test]
    fn success_counts_only_if_the_files_are_right() {
        assert_eq!(judged(0, Fault::Crash, None), Verdict::Survived);
        assert!(judged(0, Fault::Crash, Some("\"x\" is missing")).is_failure());
        assert!(judged(1, Fault::Crash, None).is_failure());
    }

    #[test]
    fn a_full_disk_may_be_reported_but_not_ignored() {
        assert_eq!(judged(1, Fault::DiskFull, Some("\"x\" is missing")), Verdict::Reported);
        assert!(judged(0, Fault::DiskFull, Some("\"x\" is missing")).is_failure());
    }
}
