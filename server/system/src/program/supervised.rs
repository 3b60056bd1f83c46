//! Runs an external program with limits on its time and its output. Unless the caller asks for it, none of its processes is
//! left behind.

use std::fmt;
use std::io::{self, pipe};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::time::{sleep, timeout};

use super::{ExternalCommand, isolated_command, memory_file};
use crate::process::{ProcessHandle, Signal};

/// The most output of a program that is kept, in bytes. The rest is read and dropped.
pub const OUTPUT_MAX: usize = 4096;
/// How long the remaining output is read after the program has terminated.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

/// How a program ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Termination {
    Exited(i32),
    /// Ended by a signal that Holdfast did not send.
    Killed(i32),
    /// Killed because it exceeded this timeout.
    TimedOut(Duration),
    /// The program did not run, or could not be watched.
    NotRun(String),
}

impl fmt::Display for Termination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Termination::Exited(status) => write!(f, "exit status {status}"),
            Termination::Killed(signal) => write!(f, "ended by signal {signal}"),
            Termination::TimedOut(after) => {
                write!(f, "killed: it had not ended after {} s", after.as_secs())
            }
            Termination::NotRun(reason) => write!(f, "it did not run: {reason}"),
        }
    }
}

/// Output of a program, from standard output and standard error together.
#[derive(Debug)]
pub struct CapturedOutput {
    /// The most bytes that are kept.
    limit: usize,
    bytes: Vec<u8>,
    dropped_bytes: u64,
}

impl CapturedOutput {
    /// The whole output. `None` if some of it was dropped.
    pub fn complete_text(&self) -> Option<String> {
        (self.dropped_bytes == 0).then(|| String::from_utf8_lossy(&self.bytes).into_owned())
    }

    fn append(&mut self, chunk: &[u8]) {
        let captured = chunk.len().min(self.limit - self.bytes.len());
        self.bytes.extend_from_slice(&chunk[..captured]);
        self.dropped_bytes += (chunk.len() - captured) as u64;
    }
}

impl fmt::Display for CapturedOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = String::from_utf8_lossy(&self.bytes);
        write!(f, "{}", text.trim_end().escape_debug())?;
        if self.dropped_bytes > 0 {
            write!(f, " … and {} bytes more", self.dropped_bytes)?;
        }
        Ok(())
    }
}

/// Runs the command. If the caller stops waiting, the program is killed.
pub async fn run(
    command: &ExternalCommand,
    environment: &[(&str, String)],
) -> (Termination, CapturedOutput) {
    let spawned = spawn(command, environment, Stdio::null());
    wait_for_termination(command, spawned, OUTPUT_MAX, Leftovers::Kill).await
}

/// Like [`run`], with `input` on standard input in place of environment variables.
pub async fn run_with_input(
    command: &ExternalCommand,
    input: &[u8],
    output_limit: usize,
) -> (Termination, CapturedOutput) {
    let spawned = memory_file(input).and_then(|input| spawn(command, &[], input.into()));
    wait_for_termination(command, spawned, output_limit, Leftovers::Kill).await
}

/// For a program such as `sendmail`, which may exit while a process of its own does the work.
pub async fn hand_over(
    command: &ExternalCommand,
    environment: &[(&str, String)],
    input: &[u8],
) -> (Termination, CapturedOutput) {
    let spawned = memory_file(input).and_then(|input| spawn(command, environment, input.into()));
    wait_for_termination(command, spawned, OUTPUT_MAX, Leftovers::Keep).await
}

/// What happens to the processes that a program has started, once it has exited by itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leftovers {
    Kill,
    Keep,
}

/// Captures the output of a spawned program until it terminates or times out. A timeout kills its whole group.
async fn wait_for_termination(
    command: &ExternalCommand,
    spawned: io::Result<(ProcessGroup, Receiver)>,
    output_limit: usize,
    leftovers: Leftovers,
) -> (Termination, CapturedOutput) {
    let mut output = CapturedOutput { limit: output_limit, bytes: Vec::new(), dropped_bytes: 0 };
    let (mut group, mut output_pipe) = match spawned {
        Ok(spawned) => spawned,
        Err(error) => return (Termination::NotRun(error.to_string()), output),
    };
    let termination = tokio::select! {
        biased;
        exited = group.process.exited() => match exited {
            Ok(()) => group.reap(leftovers),
            Err(error) => Termination::NotRun(error.to_string()),
        },
        () = sleep(command.timeout) => Termination::TimedOut(command.timeout),
        never = capture_output(&mut output_pipe, &mut output) => match never {},
    };
    // Killing the group closes the writing ends of the pipe, so that the remaining output can be read to its end.
    drop(group);
    let drained = timeout(OUTPUT_DRAIN_TIMEOUT, read_to_end(&mut output_pipe, &mut output)).await;
    if drained.is_err() {
        tracing::debug!(
            program = %command.program.display(),
            "the program has ended, but another process keeps its output open"
        );
    }
    (termination, output)
}

fn spawn(
    command: &ExternalCommand,
    environment: &[(&str, String)],
    input: Stdio,
) -> io::Result<(ProcessGroup, Receiver)> {
    let (reader, writer) = pipe()?;
    let reader = Receiver::from_owned_fd(OwnedFd::from(reader))?;
    let child = isolated_command(&command.program)
        .args(&command.arguments)
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .stdin(input)
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()?;
    Ok((ProcessGroup::new(child)?, reader))
}

/// A program and the processes that it started, as far as they stayed in its process group. They
/// are killed when this value is dropped.
pub struct ProcessGroup {
    process: ProcessHandle,
    /// The child is not reaped before the group is killed. Until then, no other process gets its id.
    child: Option<Child>,
}

impl ProcessGroup {
    /// `child` must lead its process group.
    pub fn new(mut child: Child) -> io::Result<ProcessGroup> {
        match ProcessHandle::of_child(child.id()) {
            Ok(process) => Ok(ProcessGroup { process, child: Some(child) }),
            Err(error) => {
                child.kill()?;
                child.wait()?;
                Err(error)
            }
        }
    }

    /// Returns how a program has ended.
    fn reap(&mut self, leftovers: Leftovers) -> Termination {
        let Some(mut child) = self.child.take() else {
            return Termination::NotRun("its exit status was read already".to_owned());
        };
        if leftovers == Leftovers::Kill {
            kill_group(&child);
        }
        match child.wait() {
            Ok(status) => termination_of(status),
            Err(error) => Termination::NotRun(error.to_string()),
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        if let Err(error) = self.process.kill() {
            tracing::warn!(pid = child.id(), %error, "cannot kill a program");
        }
        kill_group(&child);
        // A process that hangs in the kernel must not block this thread.
        let reap = move || drop(child.wait());
        if let Err(error) = std::thread::Builder::new().name("program-reap".to_owned()).spawn(reap)
        {
            tracing::warn!(%error, "cannot wait for the end of a killed program");
        }
    }
}

fn kill_group(child: &Child) {
    // An error means that the last member of the group is gone.
    let _ = kill_process_group(Pid::from_child(child), Signal::KILL);
}

fn termination_of(status: ExitStatus) -> Termination {
    match (status.code(), status.signal()) {
        (Some(code), _) => Termination::Exited(code),
        (None, Some(signal)) => Termination::Killed(signal),
        (None, None) => Termination::NotRun(status.to_string()),
    }
}

/// Reads the output until the caller drops this future.
async fn capture_output(output_pipe: &mut Receiver, output: &mut CapturedOutput) -> ! {
    read_to_end(output_pipe, output).await;
    std::future::pending().await
}

async fn read_to_end(output_pipe: &mut Receiver, output: &mut CapturedOutput) {
    let mut chunk = vec![0; 16 << 10];
    loop {
        match output_pipe.read(&mut chunk).await {
            Ok(0) => return,
            Ok(length) => output.append(&chunk[..length]),
            Err(error) => {
                tracing::debug!(%error, "cannot read the output of a program");
                return;
            }
        }
    }
}
