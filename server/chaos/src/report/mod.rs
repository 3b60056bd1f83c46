//! The results of a run: text or JSON as they come, and files in the end.

mod html;
mod json;
mod junit;
mod text;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use holdfast_system::shell::{program_name, shell_quote};
use holdfast_terminal::CommandResult;

use super::fault::Fault;
use super::rounds::{BaselineRun, RoundResult, RoundVerdict};
use super::test_cluster::ImpossibleFault;
use crate::scheduled_fault::{FaultTarget, FaultTrigger, ScheduledFault};

/// The requested output formats.
#[derive(Args, Clone)]
pub struct OutputFormats {
    /// Print a JSON object for each round, for programs
    #[arg(long)]
    json: bool,
    /// Write the results to this file, for CI systems
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write a page with the timeline of each failover
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

/// How a run was set up.
pub struct RunSetup {
    pub seed: u64,
    /// Time until the first round with faults could begin.
    pub ready_in: Duration,
    /// Faults that cannot happen to the command.
    pub inapplicable: Vec<Fault>,
    /// The fault that cannot happen to the cluster.
    pub impossible: Option<ImpossibleFault>,
}

/// The results so far.
pub struct ChaosReport {
    formats: OutputFormats,
    command: Vec<OsString>,
    /// Options that a repetition needs, with a space before each.
    repeat_options: String,
    plan: Option<PathBuf>,
    setup: Option<RunSetup>,
    rounds: Vec<RoundResult>,
    /// The files that differ even without faults.
    uncompared_files: Vec<String>,
}

/// The result of a whole run.
pub enum RunVerdict {
    Passed,
    /// The number of rounds that the command did not survive.
    Failed(usize),
    /// No fault came in any round.
    Undecided,
    /// The run could not be carried out to its end.
    Aborted(anyhow::Error),
}

impl RunVerdict {
    /// Why the run has not passed.
    pub fn problem(&self) -> Option<String> {
        Some(match self {
            RunVerdict::Passed => return None,
            RunVerdict::Failed(1) => "the command did not survive one round".to_owned(),
            RunVerdict::Failed(rounds) => format!("the command did not survive {rounds} rounds"),
            RunVerdict::Undecided => {
                "not decided: no fault came. Choose requests that the command sends, or let the seed choose them"
                    .to_owned()
            }
            RunVerdict::Aborted(error) => error.to_string(),
        })
    }
}

impl ChaosReport {
    /// Checks that the files can be written, before anybody waits for their content.
    pub fn new(
        formats: OutputFormats,
        command: Vec<OsString>,
        repeat_options: String,
        plan: Option<PathBuf>,
    ) -> anyhow::Result<ChaosReport> {
        for file in [&formats.junit, &formats.html].into_iter().flatten() {
            File::create(file).map_err(|error| anyhow!("{}: {error}", file.display()))?;
        }
        Ok(ChaosReport {
            formats,
            command,
            repeat_options,
            plan,
            setup: None,
            rounds: Vec::new(),
            uncompared_files: Vec::new(),
        })
    }

    /// Reports what happens before the rounds with faults.
    pub fn print_title(&self, title: &str) -> CommandResult {
        match self.formats.json {
            true => Ok(()),
            false => print(&format!("{title}\n")),
        }
    }

    /// Shows where the live page is. Its address stays out of the results for programs.
    pub fn print_live_address(&self, address: &str) -> CommandResult {
        let line = format!("watch it at {address}\n");
        if !self.formats.json {
            return print(&line);
        }
        eprint!("{line}");
        Ok(())
    }

    /// Reports that the rounds with faults begin.
    pub fn begin(&mut self, setup: RunSetup, baseline: &BaselineRun) -> CommandResult {
        print(&match self.formats.json {
            true => json::begin_line(self, &setup, baseline)?,
            false => text::header(&setup, baseline),
        })?;
        self.setup = Some(setup);
        Ok(())
    }

    /// Shows on a terminal what the current round tries.
    pub fn print_progress(&self, number: u32, faults: &[ScheduledFault]) {
        if !self.formats.json && io::stderr().is_terminal() {
            // Progress that nobody can see does not matter.
            let line = format!("{number:>4}  {} ...", text::format_faults(faults));
            let _ = write!(io::stderr(), "{line}\r").and_then(|()| io::stderr().flush());
        }
    }

    pub fn add_round(&mut self, round: RoundResult, baseline: &BaselineRun) -> CommandResult {
        self.uncompared_files = baseline.uncompared_files();
        let text = match self.formats.json {
            true => json::round_line(self, &round)?,
            false => text::round_line(&round),
        };
        self.rounds.push(round);
        print(&text)
    }

    /// Judges the run. `result` says whether it was carried out.
    pub fn verdict(&self, result: CommandResult) -> RunVerdict {
        match (result, self.count(RoundVerdict::is_failure), self.count(RoundVerdict::is_survival))
        {
            (Err(error), ..) => RunVerdict::Aborted(error),
            (Ok(()), 0, 0) => RunVerdict::Undecided,
            (Ok(()), 0, _) => RunVerdict::Passed,
            (Ok(()), failures, _) => RunVerdict::Failed(failures),
        }
    }

    /// Reports the whole run, as far as it came.
    pub fn finish(&self, verdict: &RunVerdict) -> CommandResult {
        if let Some(file) = &self.formats.junit {
            fs::write(file, junit::render(self, verdict)?)
                .map_err(|error| anyhow!("{}: {error}", file.display()))?;
        }
        if let Some(file) = &self.formats.html {
            fs::write(file, html::page(self, verdict))
                .map_err(|error| anyhow!("{}: {error}", file.display()))?;
        }
        print(&match self.formats.json {
            true => json::end_line(self, verdict)?,
            false => text::summary(self),
        })
    }

    /// The number of rounds with such a verdict.
    fn count(&self, is_counted: impl Fn(&RoundVerdict) -> bool) -> usize {
        self.rounds.iter().filter(|round| is_counted(&round.verdict)).count()
    }

    fn skipped_count(&self) -> usize {
        self.count(|verdict| *verdict == RoundVerdict::Skipped)
    }

    /// The command line that repeats a round.
    fn repeat_command(&self, round: &RoundResult) -> String {
        let seed = self.setup.as_ref().map_or(0, |setup| setup.seed);
        let command: Vec<String> =
            self.command.iter().map(|word| shell_quote(&word.to_string_lossy())).collect();
        let selection = match &self.plan {
            // A plan has settings that --faults does not have.
            Some(plan) => {
                let plan = shell_quote(&plan.to_string_lossy());
                format!("--plan {plan} --seed {seed} --round {}", round.number)
            }
            None => format!("--seed {seed} --rounds 1 --faults {}", faults_argument(&round.faults)),
        };
        let program = shell_quote(&program_name());
        format!("{program} chaos{} {selection} -- {}", self.repeat_options, command.join(" "))
    }
}

/// Writes to standard output. An error, such as a closed pipe, stops the run gracefully.
fn print(text: &str) -> CommandResult {
    let mut output = io::stdout().lock();
    output.write_all(text.as_bytes())?;
    Ok(output.flush()?)
}

/// The faults in the form that `--faults` reads.
fn faults_argument(faults: &[ScheduledFault]) -> String {
    let is_expressible = |scheduled: &&ScheduledFault| {
        matches!(scheduled.trigger, FaultTrigger::OnMessage(_))
            && scheduled.target == FaultTarget::Serving
    };
    faults.iter().filter(is_expressible).map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::ExitStatus;

    use holdfast_proto::types::NodeId;

    use super::*;
    use crate::program::{ProgramExit, ProgramResult};
    use crate::timeline::{TimelineEntry, TimelineEvent};

    /// A run with one failed round, whose strings need escaping in every format.
    fn report() -> ChaosReport {
        let point = "write:2".parse().unwrap();
        let scheduled = ScheduledFault::new(Fault::Crash, FaultTrigger::OnMessage(point));
        let injected = TimelineEvent::FaultInjected {
            fault: scheduled.fault,
            point: Some(point),
            node: NodeId(1),
        };
        let entry = |millis, event| TimelineEntry { at: Duration::from_millis(millis), event };
        let round = RoundResult {
            number: 3,
            faults: vec![scheduled],
            untriggered: Vec::new(),
            outcome: ProgramResult {
                exit: ProgramExit::Exited(ExitStatus::from_raw(256)),
                output: "</failure><script>\"]]>\u{1b}[31m\n".to_owned(),
                leaked_processes: 0,
            },
            verdict: RoundVerdict::Failed("\"a<b&c\" is missing".to_owned()),
            duration: Duration::from_millis(1500),
            events: vec![
                entry(100, injected),
                entry(110, TimelineEvent::Disconnected),
                entry(150, TimelineEvent::Fenced { node: NodeId(1), by: NodeId(2) }),
                entry(160, TimelineEvent::Connected { node: NodeId(2) }),
                entry(200, TimelineEvent::Served { outage: Duration::from_millis(100) }),
            ],
            observations: vec!["it answered write:3 (\"<b>\") with STATUS_FILE_CLOSED".to_owned()],
            was_interrupted: true,
        };
        let formats = OutputFormats { json: false, junit: None, html: None };
        let command = vec!["sh".into(), "-c".into(), "echo '<ROUNDS>'".into()];
        let mut report = ChaosReport::new(formats, command, String::new(), None).unwrap();
        let ready_in = Duration::from_secs(1);
        let inapplicable = Vec::new();
        report.setup = Some(RunSetup { seed: 7, ready_in, inapplicable, impossible: None });
        report.rounds.push(round);
        report
    }

    #[test]
    fn a_failed_round_can_be_repeated() {
        let report = report();
        let line = report.repeat_command(&report.rounds[0]);
        let expected =
            " chaos --seed 7 --rounds 1 --faults crash@write:2 -- sh -c 'echo '\\''<ROUNDS>'\\'''";
        assert!(line.ends_with(expected), "{line}");
        let summary = text::summary(&report);
        assert!(summary.contains(&line) && summary.contains("STATUS_FILE_CLOSED"), "{summary}");
    }

    #[test]
    fn texts_stay_texts_in_every_form() {
        let report = report();
        let junit =
            String::from_utf8(junit::render(&report, &RunVerdict::Failed(1)).unwrap()).unwrap();
        let mut reader = quick_xml::Reader::from_str(&junit);
        let mut names = Vec::new();
        loop {
            match reader.read_event().unwrap() {
                quick_xml::events::Event::Start(tag) | quick_xml::events::Event::Empty(tag) => {
                    names.push(tag.name().as_ref().to_owned());
                }
                quick_xml::events::Event::Eof => break,
                _ => {}
            }
        }
        assert_eq!(names, ["testsuite", "testcase", "failure"]);
        assert!(!junit.contains('\u{1b}') && junit.contains("a&lt;b&amp;c"), "{junit}");

        let page = html::page(&report, &RunVerdict::Failed(1));
        assert!(!page.contains("<script>") && page.contains("echo &apos;&lt;ROUNDS&gt;"), "{page}");

        let line = json::round_line(&report, &report.rounds[0]).unwrap();
        let value: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(value["output"], report.rounds[0].outcome.output.as_str());
        assert_eq!(value["outage_seconds"], 0.1);
        assert_eq!(line.lines().count(), 1);
    }

    #[test]
    fn the_page_has_each_step_of_a_failover() {
        let page = html::page(&report(), &RunVerdict::Failed(1));
        let steps =
            ["<b>Fault", "<b>Noticed", "<b>Fenced</b> node 2", "<b>Taken over", "<b>Served"];
        let positions: Vec<usize> = steps.iter().map(|step| page.find(step).expect(step)).collect();
        assert!(positions.is_sorted(), "{page}");
    }
}
