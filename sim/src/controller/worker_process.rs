//! Runs a plan in a process of its own, so that no earlier run can affect it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use super::build;
use crate::plan::Plan;
use crate::recorder::hash_of_bytes;
use crate::report::{RunReport, exit};

/// Result of a run.
#[derive(Clone, Debug)]
pub struct WorkerOutcome {
    /// One of [`exit`].
    pub code: u8,
    pub report: RunReport,
    /// True if the worker ended without a report because it was killed or hung. The result of the seed is
    /// unknown.
    pub is_lost: bool,
    /// What the worker printed before its report.
    pub output: String,
}

impl WorkerOutcome {
    pub fn is_ok(&self) -> bool {
        self.code == exit::OK
    }

    /// Kind of the result in one word.
    pub fn kind(&self) -> &'static str {
        match self.code {
            exit::OK => "ok",
            exit::LIVENESS => "liveness",
            exit::CORRECTNESS => "correctness",
            _ => "crash",
        }
    }
}

/// Time limit of an unattended run, in real time. A longer one hangs.
const TIMEOUT_SECONDS: u64 = 600;

/// Starts worker processes.
#[derive(Clone, Debug)]
pub struct WorkerProgram {
    program: PathBuf,
    /// True if address space randomisation can be switched off. Runs then have one source of differences less.
    fixed_addresses: bool,
    hash: OnceLock<String>,
}

impl WorkerProgram {
    /// Builds the worker.
    pub fn build() -> anyhow::Result<WorkerProgram> {
        let program = build::build_worker()?;
        let probe = Command::new("setarch").args(["-R", "true"]).stderr(Stdio::null()).status();
        let fixed_addresses = probe.is_ok_and(|status| status.success());
        Ok(WorkerProgram { program, fixed_addresses, hash: OnceLock::new() })
    }

    /// Hash of the worker program, which identifies its build.
    pub fn hash(&self) -> io::Result<&str> {
        if let Some(hash) = self.hash.get() {
            return Ok(hash);
        }
        let hash = format!("{:016x}", hash_of_bytes(&std::fs::read(&self.program)?));
        Ok(self.hash.get_or_init(|| hash))
    }

    /// Starts a worker and sends it the plan. `prefix` is the command through which it is started.
    fn start(
        &self,
        prefix: &[String],
        plan: &Plan,
        arguments: &[String],
        errors: Stdio,
    ) -> io::Result<Child> {
        let mut command_line = prefix.to_vec();
        if self.fixed_addresses {
            command_line.extend(["setarch".to_owned(), "-R".to_owned()]);
        }
        command_line.push(self.program.display().to_string());
        command_line.push("worker".to_owned());
        command_line.extend_from_slice(arguments);
        let mut child = Command::new(&command_line[0])
            .args(&command_line[1..])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors)
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A worker that ends before it has read the plan reports the reason itself.
            let _ = stdin.write_all(plan.to_toml().as_bytes());
        }
        Ok(child)
    }

    /// Runs a plan to its end and collects the output. `arguments` are further arguments of the worker.
    pub fn run(&self, plan: &Plan, arguments: &[String]) -> WorkerOutcome {
        self.run_with_prefix(&[], plan, arguments)
    }

    /// Runs a plan unattended in a worker that another program starts, whose command line is `prefix`.
    pub fn run_through(&self, prefix: &[String], plan: &Plan) -> WorkerOutcome {
        self.run_with_prefix(prefix, plan, &[])
    }

    fn run_with_prefix(
        &self,
        prefix: &[String],
        plan: &Plan,
        arguments: &[String],
    ) -> WorkerOutcome {
        self.try_run(prefix, plan, arguments).unwrap_or_else(|error| {
            let reason = format!("its worker cannot be run: {error}");
            lost(plan.seed, reason)
        })
    }

    fn try_run(
        &self,
        prefix: &[String],
        plan: &Plan,
        arguments: &[String],
    ) -> io::Result<WorkerOutcome> {
        let mut command_line =
            ["timeout", "--foreground", &TIMEOUT_SECONDS.to_string()].map(str::to_owned).to_vec();
        command_line.extend_from_slice(prefix);
        let mut child = self.start(&command_line, plan, arguments, Stdio::piped())?;
        let mut stderr = child.stderr.take().ok_or_else(|| io::Error::other("no pipe"))?;
        let errors = std::thread::spawn(move || {
            let mut text = Vec::new();
            // If the output cannot be read, the exit code has to suffice.
            let _ = stderr.read_to_end(&mut text);
            text
        });
        let output = child.wait_with_output()?;
        let errors = errors.join().unwrap_or_default();
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        Ok(outcome(plan.seed, output.status, stdout, &String::from_utf8_lossy(&errors)))
    }

    /// Runs a plan and prints the worker's output at once, without its report.
    pub fn run_interactively(
        &self,
        plan: &Plan,
        arguments: &[String],
    ) -> io::Result<WorkerOutcome> {
        let mut child = self.start(&[], plan, arguments, Stdio::inherit())?;
        let stdout = child.stdout.take().ok_or_else(|| io::Error::other("no pipe"))?;
        let mut last = String::new();
        let mut terminal = io::stdout().lock();
        for line in BufReader::new(stdout).lines() {
            last = line?;
            if RunReport::from_line(&last).is_none() {
                writeln!(terminal, "{last}")?;
            }
        }
        Ok(outcome(plan.seed, child.wait()?, last, ""))
    }
}

fn outcome(seed: u64, status: ExitStatus, mut stdout: String, errors: &str) -> WorkerOutcome {
    let end = stdout.trim_end().len();
    let last = stdout[..end].rfind('\n').map_or(0, |at| at + 1);
    let Some(report) = RunReport::from_line(&stdout[last..end]) else {
        let reason = match status.code() {
            Some(124) => format!("it had not ended after {TIMEOUT_SECONDS} s"),
            _ => format!("its worker ended without a report ({status}): {}", error_excerpt(errors)),
        };
        return lost(seed, reason);
    };
    stdout.truncate(last);
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(exit::CRASH);
    WorkerOutcome { code, report, is_lost: false, output: stdout }
}

fn lost(seed: u64, reason: String) -> WorkerOutcome {
    let report = RunReport { seed, violation: format!("lost: {reason}"), ..RunReport::default() };
    WorkerOutcome { code: exit::CRASH, report, is_lost: true, output: String::new() }
}

/// The part of an error output that matters: the panic with its message, or the last lines.
fn error_excerpt(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let panic = lines.iter().position(|line| line.contains("panicked at"));
    let from = panic.unwrap_or(lines.len().saturating_sub(12));
    let excerpt = &lines[from..];
    let frames = excerpt.iter().position(|line| line.starts_with("stack backtrace"));
    excerpt[..frames.unwrap_or(excerpt.len()).min(12)].join("\n")
}

/// Formats a duration.
pub fn format_seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn a_panic_is_reported_without_its_backtrace() {
        let output = "a log line\nthread 'n1' panicked at log.rs:3:\nlost an entry\nstack backtrace:\n  0: x";
        assert_eq!(error_excerpt(output), "thread 'n1' panicked at log.rs:3:\nlost an entry");
        assert_eq!(error_excerpt("one\ntwo"), "one\ntwo");
    }

    #[test]
    fn only_a_killed_worker_counts_as_lost() {
        let report =
            RunReport { seed: 5, violation: "locks: two".to_owned(), ..RunReport::default() };
        let output = format!("an account\nof two lines\n{}\n", report.to_line());
        let broken = ExitStatus::from_raw(i32::from(exit::CORRECTNESS) << 8);
        let known = outcome(5, broken, output.clone(), "");
        assert_eq!((known.code, known.is_lost), (exit::CORRECTNESS, false));
        assert_eq!((known.report, known.output.as_str()), (report, "an account\nof two lines\n"));
        let killed = outcome(5, ExitStatus::from_raw(9), output[..20].to_owned(), "");
        assert!(killed.is_lost && killed.code == exit::CRASH);
    }
}
