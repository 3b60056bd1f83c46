//! Takes the jobs that the node holds for this host, runs each in a process of its own, and reports what that prints.
//!
//! A process can be ended: by the mount helper when the volume moves, and by this module when the node no longer wants the job.

use std::ffi::OsString;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::Duration;

use anyhow::Context;
use holdfast_admin::pb;
use holdfast_admin::pb::job::State;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::NodeConfig;
use holdfast_terminal::{CommandResult, block_on};
use prost::Message;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use crate::local_node::connect;
use crate::state_directory::StateDirectory;

const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const LINE_CHARS_MAX: usize = 2_000;
const UNREPORTED_LINES_MAX: usize = 1_000;

#[derive(Clone)]
struct JobTaker {
    config: NodeConfig,
    /// The arguments of `holdfast maintenance job`. Nothing in them comes from the node.
    arguments: [OsString; 6],
}

/// The taker has a thread of its own, because the rest of the service may wait for a mail server.
pub(super) fn spawn_taker(
    config_file: &Path,
    config: &NodeConfig,
    state: &StateDirectory,
) -> CommandResult {
    // Without root, the node tells callers that no service takes jobs.
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let arguments = [
        "maintenance".into(),
        "job".into(),
        "--config".into(),
        config_file.into(),
        "--state-directory".into(),
        state.path().into(),
    ];
    let taker = JobTaker { config: config.clone(), arguments };
    thread::Builder::new().name("jobs".to_owned()).spawn(move || {
        if let Err(error) = block_on(taker.take_jobs()) {
            tracing::error!("cannot take jobs: {error}");
        }
    })?;
    Ok(())
}

impl JobTaker {
    async fn take_jobs(&self) -> CommandResult {
        loop {
            // The notifier reports a node that does not answer.
            let Ok(assignment) = async { connect(&self.config).await?.take_job().await }.await
            else {
                sleep(RECONNECT_PAUSE).await;
                continue;
            };
            if assignment.request.is_none() {
                continue;
            }
            let taker = self.clone();
            let supervise = move || {
                // The node finds the run silent, and has its outcome found out.
                if let Err(error) = taker.supervise(&assignment) {
                    tracing::error!("cannot run a job: {error}");
                }
            };
            if let Err(error) = thread::Builder::new().name("job".to_owned()).spawn(supervise) {
                tracing::error!("cannot run a job: {error}");
            }
        }
    }

    fn supervise(&self, assignment: &pb::JobAssignment) -> CommandResult {
        let mut channel = File::from(memfd_create("job", MemfdFlags::CLOEXEC)?);
        let encoded = assignment.encode_to_vec();
        channel.write_all(&encoded)?;
        channel.rewind()?;
        // After an update of the package, this is still the program of the service.
        let mut command = Command::new("/proc/self/exe");
        command.args(&self.arguments).stdin(channel.try_clone()?);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (sender, output) = mpsc::sync_channel(UNREPORTED_LINES_MAX);
        spawn_reader(child.stdout.take().context("no standard output")?, false, sender.clone())?;
        spawn_reader(child.stderr.take().context("no standard error")?, true, sender)?;
        let mut is_wanted = true;
        loop {
            let (mut lines, is_closed) = collect_lines(&output);
            let has_ended = is_closed || child.try_wait()?.is_some();
            // A process whose storage hangs can have its outcome, and yet not end.
            let outcome = read_outcome(&channel, encoded.len() as u64)?;
            if has_ended || outcome.is_some() {
                lines.extend(collect_lines(&output).0);
                let failure = "the job's process has ended without an answer".to_owned();
                let lost = pb::JobOutcome { state: State::Running.into(), failure, result: None };
                self.report(assignment, lines, Some(outcome.unwrap_or(lost)));
                child.wait()?;
                return Ok(());
            }
            if is_wanted && !self.report(assignment, lines, None) {
                is_wanted = false;
                kill_process(Pid::from_child(&child), Signal::TERM)?;
            }
        }
    }

    /// False if the node does not want the run any more, or does not answer.
    fn report(
        &self,
        assignment: &pb::JobAssignment,
        lines: Vec<pb::JobLine>,
        outcome: Option<pb::JobOutcome>,
    ) -> bool {
        if let Some(request) = assignment.request.as_ref().filter(|request| request.is_change()) {
            let failure = outcome
                .iter()
                .map(|outcome| &outcome.failure)
                .filter(|failure| !failure.is_empty());
            for text in lines.iter().map(|line| &line.text).chain(failure) {
                tracing::info!(job = request.id, "{text}");
            }
        }
        let report = pb::JobReport { attempt: assignment.attempt, lines, outcome };
        let reply = block_on(async { Ok(connect(&self.config).await?.report_job(report).await?) });
        reply
            .inspect_err(|error| {
                tracing::warn!("the node does not take the report of a job: {error}")
            })
            .unwrap_or(false)
    }
}

fn spawn_reader(
    pipe: impl Read + Send + 'static,
    is_warning: bool,
    sender: SyncSender<pb::JobLine>,
) -> CommandResult {
    let read = move || {
        BufReader::new(pipe).split(b'\n').map_while(Result::ok).try_for_each(|line| {
            let text = String::from_utf8_lossy(&line).chars().take(LINE_CHARS_MAX).collect();
            sender.send(pb::JobLine { text, is_warning })
        })
    };
    thread::Builder::new().name("job output".to_owned()).spawn(read)?;
    Ok(())
}

/// The lines until the next report is due, and whether the process has closed its output.
fn collect_lines(output: &Receiver<pb::JobLine>) -> (Vec<pb::JobLine>, bool) {
    let deadline = HostClock.boot() + REPORT_INTERVAL;
    let mut lines = Vec::new();
    while lines.len() < UNREPORTED_LINES_MAX {
        match output.recv_timeout(deadline.saturating_sub(HostClock.boot())) {
            Ok(line) => lines.push(line),
            Err(RecvTimeoutError::Timeout) => break,
            Err(RecvTimeoutError::Disconnected) => return (lines, true),
        }
    }
    (lines, false)
}

/// None until the process has written all of it, after the assignment.
fn read_outcome(channel: &File, offset: u64) -> anyhow::Result<Option<pb::JobOutcome>> {
    let mut encoded = vec![0; channel.metadata()?.len().saturating_sub(offset) as usize];
    channel.read_exact_at(&mut encoded, offset)?;
    Ok(pb::JobOutcome::decode_length_delimited(&encoded[..]).ok())
}
