//! Runs the command under test. All its processes are terminated at the end of its round.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use holdfast_system::process::ProcessHandle;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::time::timeout;

use super::process_tree::ProcessTree;

/// Bytes at the end of the output that are kept.
pub const OUTPUT_BYTES_MAX: usize = 16 << 10;
/// How long the output is read after the command has ended.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(10);

/// How a command ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProgramExit {
    Exited(ExitStatus),
    /// The command did not end within its time limit.
    TimedOut(Duration),
    /// The kernel or shell around a program on a mount ended before the program did.
    ClientCrashed,
}

/// A program with its arguments, added environment variables and time limit.
pub struct ProgramCall {
    pub command_line: Vec<OsString>,
    pub environment: Vec<(String, String)>,
    pub limit: Duration,
}

impl ProgramExit {
    pub fn is_success(self) -> bool {
        matches!(self, ProgramExit::Exited(status) if status.success())
    }

    /// A description for the report.
    pub fn describe(self) -> String {
        match self {
            ProgramExit::Exited(status) => match (status.code(), status.signal()) {
                (Some(code), _) => format!("exit status {code}"),
                (None, Some(signal)) => format!("ended by signal {signal}"),
                (None, None) => "ended in an unknown way".to_owned(),
            },
            ProgramExit::ClientCrashed => "the kernel client crashed".to_owned(),
            ProgramExit::TimedOut(limit) => format!("did not end within {} s", limit.as_secs_f64()),
        }
    }
}

/// The result of one run.
#[derive(Clone, Debug)]
pub struct ProgramResult {
    pub exit: ProgramExit,
    /// The tail of standard output and standard error, interleaved.
    pub output: String,
    /// Number of processes that the command left running, and that were terminated.
    pub leaked_processes: usize,
}

/// True if the shell's search path, or the path itself, leads to a program.
pub fn exists(program: &OsString) -> bool {
    let is_program = |path: &Path| path.is_file();
    if Path::new(program).components().count() > 1 {
        return is_program(Path::new(program));
    }
    let search = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&search).any(|directory| is_program(&directory.join(program)))
}

/// Runs a command with these additional environment variables, for at most `limit`.
///
/// If this future is dropped, the processes of the command are killed.
pub async fn run(
    command_line: &[OsString],
    environment: impl Iterator<Item = (String, String)>,
    limit: Duration,
) -> io::Result<ProgramResult> {
    let (reader, writer) = io::pipe()?;
    let (program, arguments) = command_line.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command
        .args(arguments)
        .envs(environment)
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer);
    let mut tree = ProcessTree::spawn(&mut command)?;
    // Closes this program's ends of the pipe.
    drop(command);
    let process = ProcessHandle::of_child(tree.root.id())?;
    let mut reader = Receiver::from_owned_fd(OwnedFd::from(reader))?;
    let mut output = Vec::new();
    let is_in_time = tokio::select! {
        () = read_tail(&mut reader, &mut output) => unreachable!("reads without end"),
        ended = timeout(limit, process.exited()) => ended.is_ok(),
    };
    let leaked_processes = tree.members().len();
    tree.terminate(&process).await;
    // What was printed last is still in the pipe.
    let _ = timeout(OUTPUT_DRAIN_TIMEOUT, read_tail(&mut reader, &mut output)).await;
    let exit = match tree.root.try_wait()? {
        Some(status) if is_in_time => ProgramExit::Exited(status),
        _ => ProgramExit::TimedOut(limit),
    };
    let leaked_processes = if is_in_time { leaked_processes } else { 0 };
    Ok(ProgramResult {
        exit,
        output: String::from_utf8_lossy(&output).into_owned(),
        leaked_processes,
    })
}

/// Reads as long as the future is polled, and keeps the end of what was read.
async fn read_tail(reader: &mut Receiver, output: &mut Vec<u8>) {
    let mut buffer = [0; 4096];
    loop {
        match reader.read(&mut buffer).await {
            Ok(read) if read > 0 => {
                output.extend_from_slice(&buffer[..read]);
                if output.len() > 2 * OUTPUT_BYTES_MAX {
                    output.drain(..output.len() - OUTPUT_BYTES_MAX);
                }
            }
            // Every process has closed the pipe.
            _ => std::future::pending().await,
        }
    }
}

/// The last lines of a text, indented.
pub fn indented_tail(text: &str) -> String {
    const LINES: usize = 12;
    let lines: Vec<&str> = text.lines().collect();
    let last = &lines[lines.len().saturating_sub(LINES)..];
    last.iter().map(|line| format!("    {line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn shell(script: &str, limit: Duration) -> ProgramResult {
        let command_line = ["sh", "-c", script].map(OsString::from);
        let environment = [("HOLDFAST_PORT".to_owned(), "4455".to_owned())];
        run(&command_line, environment.into_iter(), limit).await.unwrap()
    }

    #[tokio::test]
    async fn output_and_exit_status_are_kept() {
        let outcome =
            shell("echo $HOLDFAST_PORT; echo x >&2; exit 3", Duration::from_secs(20)).await;
        assert_eq!(outcome.output, "4455\nx\n");
        assert_eq!(outcome.exit.describe(), "exit status 3");
        let outcome = shell("head -c 100000 /dev/zero; echo end", Duration::from_secs(20)).await;
        assert!(outcome.exit.is_success() && outcome.output.ends_with("\0end\n"));
        assert!(outcome.output.len() <= 2 * OUTPUT_BYTES_MAX + 4096);
    }

    #[tokio::test]
    async fn a_command_without_end_is_ended() {
        let outcome = shell("sleep 60", Duration::from_millis(100)).await;
        assert_eq!(outcome.exit, ProgramExit::TimedOut(Duration::from_millis(100)));
    }

    /// Asserts that the process whose id the command has printed does not run any more.
    fn assert_ended(outcome: &ProgramResult) {
        let pid: u32 = outcome.output.trim().parse().unwrap();
        let command_line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"));
        assert!(!command_line.is_ok_and(|line| line.contains("sleep")), "{pid} still runs");
    }

    #[tokio::test]
    async fn children_that_are_left_behind_are_ended() {
        let outcome = shell("sleep 61 & echo $!", Duration::from_secs(20)).await;
        assert_eq!((outcome.exit.is_success(), outcome.leaked_processes), (true, 1));
        assert_ended(&outcome);
    }

    #[tokio::test]
    async fn children_in_a_session_of_their_own_are_ended() {
        for daemon in [
            "echo $$; exec sleep 62 >&-",
            "trap \"\" TERM; echo $$; exec sleep 63 >&-",
            // This child has no environment, but a parent that is found.
            "env -i sh -c \"echo \\$\\$; exec sleep 64 >&-\" & exec >&-; wait",
        ] {
            // The substitution ends when the daemon has closed its output, after it has left the
            // session.
            let script = format!("echo $(setsid sh -c '{daemon}' &)");
            let outcome = shell(&script, Duration::from_secs(20)).await;
            assert!(outcome.exit.is_success(), "{daemon}: {outcome:?}");
            assert_ended(&outcome);
        }
    }
}
