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

use clap::Args;
use holdfast_cli::CommandResult;

use super::fault::Fault;
use super::rounds::{Rehearsed, Round};
use super::strike::{Begin, Strike, Target};
use super::test_cluster::Impossible;
use crate::dev::screen::program;
use crate::shell::quoted;

/// The forms in which results are wanted.
#[derive(Args, Clone)]
pub struct Forms {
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
pub struct Setup {
    pub seed: u64,
    /// Time until the first round with faults could begin.
    pub ready_in: Duration,
    /// Faults that cannot happen to the command.
    pub unfit: Vec<Fault>,
    /// The fault that cannot happen to the cluster.
    pub impossible: Option<Impossible>,
}

/// The results so far.
pub struct Report {
    forms: Forms,
    command: Vec<OsString>,
    /// Options that a repetition needs, with a space before each.
    options: String,
    plan: Option<PathBuf>,
    setup: Option<Setup>,
    rounds: Vec<Round>,
}

impl Report {
    /// Checks that the files can be written, before anybody waits for their content.
    pub fn new(
        forms: Forms,
        command: Vec<OsString>,
        options: String,
        plan: Option<PathBuf>,
    ) -> Result<Report, String> {
        for file in [&forms.junit, &forms.html].into_iter().flatten() {
            File::create(file).map_err(|error| format!("{}: {error}", file.display()))?;
        }
        Ok(Report { forms, command, options, plan, setup: None, rounds: Vec::new() })
    }

    /// Reports what happens before the rounds with faults.
    pub fn starting(&self, title: &str) -> CommandResult {
        match self.forms.json {
            true => Ok(()),
            false => print(&format!("{title}\n")),
        }
    }

    /// Shows where the live page is. Its address stays out of the results for programs.
    pub fn watch_at(&self, address: &str) -> CommandResult {
        let line = format!("watch it at {address}\n");
        if !self.forms.json {
            return print(&line);
        }
        eprint!("{line}");
        Ok(())
    }

    /// Reports that the rounds with faults begin.
    pub fn begin(&mut self, setup: Setup, rehearsed: &Rehearsed) -> CommandResult {
        print(&match self.forms.json {
            true => json::beginning(self, &setup, rehearsed)?,
            false => text::beginning(&setup, rehearsed),
        })?;
        self.setup = Some(setup);
        Ok(())
    }

    /// Shows on a terminal what the current round tries.
    pub fn trying(&self, number: u32, strikes: &[Strike]) {
        if !self.forms.json && io::stderr().is_terminal() {
            // Progress that nobody can see does not matter.
            let line = format!("{number:>4}  {} ...", text::titles(strikes));
            let _ = write!(io::stderr(), "{line}\r").and_then(|()| io::stderr().flush());
        }
    }

    pub fn round(&mut self, round: Round) -> CommandResult {
        let text = match self.forms.json {
            true => json::round(self, &round)?,
            false => text::round(&round),
        };
        self.rounds.push(round);
        print(&text)
    }

    /// Reports the whole run, as far as it came.
    pub fn end(&self) -> CommandResult {
        if let Some(file) = &self.forms.junit {
            fs::write(file, junit::file(self)?)
                .map_err(|error| format!("{}: {error}", file.display()))?;
        }
        if let Some(file) = &self.forms.html {
            fs::write(file, html::page(self))
                .map_err(|error| format!("{}: {error}", file.display()))?;
        }
        print(&match self.forms.json {
            true => json::end(self)?,
            false => text::summary(self),
        })
    }

    /// Number of rounds that the command did not survive.
    pub fn failures(&self) -> usize {
        self.rounds.iter().filter(|round| round.verdict.is_failure()).count()
    }

    /// The command line that repeats a round.
    fn repetition(&self, round: &Round) -> String {
        let seed = self.setup.as_ref().map_or(0, |setup| setup.seed);
        let command: Vec<String> =
            self.command.iter().map(|word| quoted(&word.to_string_lossy())).collect();
        let what = match &self.plan {
            // A plan has settings that --faults does not have.
            Some(plan) => {
                let plan = quoted(&plan.to_string_lossy());
                format!("--plan {plan} --seed {seed} --round {}", round.number)
            }
            None => format!("--seed {seed} --rounds 1 --faults {}", list(&round.strikes)),
        };
        let program = quoted(&program());
        format!("{program} chaos{} {what} -- {}", self.options, command.join(" "))
    }
}

/// Writes to standard output. An error ends the run in order: nobody reads the results any more.
fn print(text: &str) -> CommandResult {
    let mut output = io::stdout().lock();
    output.write_all(text.as_bytes())?;
    Ok(output.flush()?)
}

/// The faults in the form that `--faults` reads.
fn list(strikes: &[Strike]) -> String {
    let usual =
        |strike: &&Strike| matches!(strike.begin, Begin::With(_)) && strike.node == Target::Serving;
    strikes.iter().filter(usual).map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::ExitStatus;

    use holdfast_proto::types::NodeId;

    use super::*;
    use crate::program::{End, Outcome};
    use crate::rounds::Verdict;
    use crate::timeline::{Entry, Event};

    /// A run with one failed round, whose texts try to break out of every form.
    fn report() -> Report {
        let moment = "write:2".parse().unwrap();
        let strike = Strike::new(Fault::Crash, Begin::With(moment));
        let struck = Event::Struck { fault: strike.fault, moment: Some(moment), node: NodeId(1) };
        let entry = |millis, event| Entry { at: Duration::from_millis(millis), event };
        let round = Round {
            number: 3,
            strikes: vec![strike],
            missed: Vec::new(),
            outcome: Outcome {
                end: End::Exited(ExitStatus::from_raw(256)),
                output: "</failure><script>\"]]>\u{1b}[31m\n".to_owned(),
                left_behind: 0,
            },
            verdict: Verdict::Failed("\"a<b&c\" is missing".to_owned()),
            took: Duration::from_millis(1500),
            events: vec![
                entry(100, struck),
                entry(110, Event::Disconnected),
                entry(150, Event::Fenced { node: NodeId(1), by: NodeId(2) }),
                entry(160, Event::Connected { node: NodeId(2) }),
                entry(200, Event::Served),
            ],
            server_saw: vec!["it answered write:3 (\"<b>\") with STATUS_FILE_CLOSED".to_owned()],
        };
        let forms = Forms { json: false, junit: None, html: None };
        let command = vec!["sh".into(), "-c".into(), "echo '<ROUNDS>'".into()];
        let mut report = Report::new(forms, command, String::new(), None).unwrap();
        let ready_in = Duration::from_secs(1);
        let unfit = Vec::new();
        report.setup = Some(Setup { seed: 7, ready_in, unfit, impossible: None });
        report.rounds.push(round);
        report
    }

    #[test]
    fn a_failed_round_can_be_repeated() {
        let report = report();
        let line = report.repetition(&report.rounds[0]);
        let expected =
            " chaos --seed 7 --rounds 1 --faults crash@write:2 -- sh -c 'echo '\\''<ROUNDS>'\\'''";
        assert!(line.ends_with(expected), "{line}");
        let summary = text::summary(&report);
        assert!(summary.contains(&line) && summary.contains("STATUS_FILE_CLOSED"), "{summary}");
    }

    #[test]
    fn texts_stay_texts_in_every_form() {
        let report = report();
        let junit = String::from_utf8(junit::file(&report).unwrap()).unwrap();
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

        let page = html::page(&report);
        assert!(!page.contains("<script>") && page.contains("echo &apos;&lt;ROUNDS&gt;"), "{page}");

        let line = json::round(&report, &report.rounds[0]).unwrap();
        let value: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(value["output"], report.rounds[0].outcome.output.as_str());
        assert_eq!(value["outage_seconds"], 0.1);
        assert_eq!(line.lines().count(), 1);
    }

    #[test]
    fn the_page_has_each_step_of_a_failover() {
        let page = html::page(&report());
        let steps =
            ["<b>Fault", "<b>Noticed", "<b>Fenced</b> node 2", "<b>Taken over", "<b>Served"];
        let places: Vec<usize> = steps.iter().map(|step| page.find(step).expect(step)).collect();
        assert!(places.is_sorted(), "{page}");
    }
}
