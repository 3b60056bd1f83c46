//! Runs one program of the site with limits on its time and its output. None of its processes is left behind.

use std::convert::Infallible;
use std::fmt;
use std::fs::File;
use std::io::{self, pipe};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::time::{sleep, timeout};

use crate::config::FenceCommand;
use crate::process::{Process, Signal};

/// The most output of a program that is kept, in bytes. The rest is read and dropped.
pub(super) const OUTPUT_MAX: usize = 4096;
/// Value of PATH for the program. No other variable of this process's environment is passed on.
const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// How long the rest of an ended program's output is awaited.
const REST_WAIT: Duration = Duration::from_millis(100);

/// How a program ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::fence) enum CommandEnd {
    Exited(i32),
    /// Ended by a signal that Holdfast did not send.
    Killed(i32),
    /// Killed when its time was over.
    TimedOut(Duration),
    /// The program did not run, or could not be watched.
    NotRun(String),
}

impl fmt::Display for CommandEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CommandEnd::Exited(status) => write!(f, "exit status {status}"),
            CommandEnd::Killed(signal) => write!(f, "ended by signal {signal}"),
            CommandEnd::TimedOut(after) => {
                write!(f, "killed: it had not ended after {} s", after.as_secs())
            }
            CommandEnd::NotRun(why) => write!(f, "it did not run: {why}"),
        }
    }
}

/// Output of a program, from standard output and standard error together.
#[derive(Debug)]
pub(in crate::fence) struct Output {
    /// The most bytes that are kept.
    limit: usize,
    kept: Vec<u8>,
    dropped: u64,
}

impl Output {
    /// The whole output. `None` if some of it was dropped.
    pub(in crate::fence) fn complete_text(&self) -> Option<String> {
        (self.dropped == 0).then(|| String::from_utf8_lossy(&self.kept).into_owned())
    }

    fn take(&mut self, said: &[u8]) {
        let kept = said.len().min(self.limit - self.kept.len());
        self.kept.extend_from_slice(&said[..kept]);
        self.dropped += (said.len() - kept) as u64;
    }
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = String::from_utf8_lossy(&self.kept);
        write!(f, "{}", text.trim_end().escape_debug())?;
        if self.dropped > 0 {
            write!(f, " … and {} bytes more", self.dropped)?;
        }
        Ok(())
    }
}

/// Runs the command. If the caller stops waiting, the program is killed.
pub(super) async fn run(
    command: &FenceCommand,
    environment: &[(&str, String)],
) -> (CommandEnd, Output) {
    run_to_end(command, start(command, environment, Stdio::null()), OUTPUT_MAX).await
}

/// Like [`run`], with `input` on standard input in place of environment variables.
pub(in crate::fence) async fn run_with_input(
    command: &FenceCommand,
    input: &[u8],
    output_limit: usize,
) -> (CommandEnd, Output) {
    let started = memory_file(input).and_then(|input| start(command, &[], input.into()));
    run_to_end(command, started, output_limit).await
}

/// Unlike a pipe, a file in memory cannot block its writer.
fn memory_file(content: &[u8]) -> io::Result<File> {
    let file = File::from(memfd_create("fence-input", MemfdFlags::CLOEXEC)?);
    file.write_all_at(content, 0)?;
    Ok(file)
}

async fn run_to_end(
    command: &FenceCommand,
    started: io::Result<(Group, Receiver)>,
    output_limit: usize,
) -> (CommandEnd, Output) {
    let mut output = Output { limit: output_limit, kept: Vec::new(), dropped: 0 };
    let (mut group, mut said) = match started {
        Ok(started) => started,
        Err(error) => return (CommandEnd::NotRun(error.to_string()), output),
    };
    let end = tokio::select! {
        biased;
        gone = group.process.exited() => match gone {
            Ok(()) => group.reap(),
            Err(error) => CommandEnd::NotRun(error.to_string()),
        },
        () = sleep(command.timeout) => CommandEnd::TimedOut(command.timeout),
        never = listen(&mut said, &mut output) => match never {},
    };
    // None of the program's processes is left, so that none holds the pipe, and the rest of it can be read.
    drop(group);
    let rest = timeout(REST_WAIT, read_to_end(&mut said, &mut output)).await;
    if rest.is_err() {
        tracing::debug!(
            program = %command.program.display(),
            "the fence command has ended, but another process keeps its output open"
        );
    }
    (end, output)
}

fn start(
    command: &FenceCommand,
    environment: &[(&str, String)],
    input: Stdio,
) -> io::Result<(Group, Receiver)> {
    let (reader, writer) = pipe()?;
    let reader = Receiver::from_owned_fd(OwnedFd::from(reader))?;
    let child = Command::new(&command.program)
        .args(&command.arguments)
        .env_clear()
        .env("PATH", SEARCH_PATH)
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .current_dir("/")
        .stdin(input)
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .process_group(0)
        .spawn()?;
    Ok((Group::of(child)?, reader))
}

/// A program and the processes that it started, as far as they stayed in its process group. They
/// are killed when this value is dropped.
struct Group {
    process: Process,
    /// The child is not reaped before the group is killed. Until then, no other process gets its id.
    child: Option<Child>,
}

impl Group {
    fn of(mut child: Child) -> io::Result<Group> {
        match Process::of_child(child.id()) {
            Ok(process) => Ok(Group { process, child: Some(child) }),
            Err(error) => {
                child.kill()?;
                child.wait()?;
                Err(error)
            }
        }
    }

    /// Kills the processes that an ended program has left behind, and returns how the program ended.
    fn reap(&mut self) -> CommandEnd {
        let Some(mut child) = self.child.take() else {
            return CommandEnd::NotRun("its exit status was read already".to_owned());
        };
        kill_group(&child);
        match child.wait() {
            Ok(status) => of_status(status),
            Err(error) => CommandEnd::NotRun(error.to_string()),
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        if let Err(error) = self.process.kill() {
            tracing::warn!(pid = child.id(), %error, "cannot kill a fence command");
        }
        kill_group(&child);
        // A process that hangs in the kernel must not block this thread.
        let reap = move || drop(child.wait());
        if let Err(error) = std::thread::Builder::new().name("fence-reap".to_owned()).spawn(reap) {
            tracing::warn!(%error, "cannot wait for the end of a killed fence command");
        }
    }
}

fn kill_group(child: &Child) {
    // An error means that the last member of the group is gone.
    let _ = kill_process_group(Pid::from_child(child), Signal::KILL);
}

fn of_status(status: ExitStatus) -> CommandEnd {
    match (status.code(), status.signal()) {
        (Some(code), _) => CommandEnd::Exited(code),
        (None, Some(signal)) => CommandEnd::Killed(signal),
        (None, None) => CommandEnd::NotRun(status.to_string()),
    }
}

/// Reads the output until the caller drops this future.
async fn listen(said: &mut Receiver, output: &mut Output) -> Infallible {
    read_to_end(said, output).await;
    std::future::pending().await
}

async fn read_to_end(said: &mut Receiver, output: &mut Output) {
    let mut chunk = vec![0; 16 << 10];
    loop {
        match said.read(&mut chunk).await {
            Ok(0) => return,
            Ok(length) => output.take(&chunk[..length]),
            Err(error) => {
                tracing::debug!(%error, "cannot read the output of a fence command");
                return;
            }
        }
    }
}
