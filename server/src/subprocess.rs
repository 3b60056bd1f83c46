//! Programs that a command runs for a long time, or with pipes.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, anyhow, bail};
use holdfast_doctor::format_bytes;
use holdfast_mounter::Program;
use holdfast_system::input::printable;
use holdfast_terminal::CommandResult;
use rustix::fs::MemfdFlags;

use crate::progress_poller::ProgressPoller;

/// How much of the end of a program's complaint an error quotes.
const COMPLAINT_BYTES_MAX: u64 = 600;
const REPLY_BYTES_MAX: u64 = 80 << 20;
const COPY_BUFFER_BYTES: usize = 256 << 10;

/// A program that does not outlive the thread that has started it.
pub struct Subprocess {
    name: String,
    child: Child,
    complaints: File,
}

impl Subprocess {
    /// `package` is named if the program is missing.
    pub fn command(program: &str, package: &str) -> anyhow::Result<Command> {
        Program::system(program, package, &[])?;
        let mut command = Command::new("setpriv");
        // Without the capability for device files, a stream of `btrfs receive` cannot reach the disks of its host.
        command.args([
            "--pdeathsig",
            "KILL",
            "--bounding-set",
            "-mknod",
            "--inh-caps",
            "-mknod",
            "--",
            program,
        ]);
        command.stdin(Stdio::null()).current_dir("/");
        Ok(command)
    }

    /// `name` stands for the program in errors.
    pub fn spawn(name: &str, command: &mut Command) -> anyhow::Result<Subprocess> {
        // Nobody would read a pipe while the program runs.
        let complaints = File::from(rustix::fs::memfd_create("stderr", MemfdFlags::CLOEXEC)?);
        let child = command.stderr(complaints.try_clone()?).spawn();
        let child = child.map_err(|error| anyhow!("setpriv, of util-linux: {error}"))?;
        Ok(Subprocess { name: name.to_owned(), child, complaints })
    }

    /// Closes the program's input, and waits for its end.
    pub fn finish(mut self) -> CommandResult {
        let status = self.child.wait()?;
        if status.success() {
            return Ok(());
        }
        let length = self.complaints.metadata()?.len();
        self.complaints.seek(SeekFrom::Start(length.saturating_sub(COMPLAINT_BYTES_MAX)))?;
        let mut complaint = Vec::new();
        self.complaints.take(COMPLAINT_BYTES_MAX).read_to_end(&mut complaint)?;
        let complaint = String::from_utf8_lossy(&complaint);
        match complaint.split_whitespace().collect::<Vec<_>>().join(" ") {
            words if words.is_empty() => bail!("{}: {status}", self.name),
            words => bail!("{}: {}", self.name, printable(words.trim_start_matches("holdfast: "))),
        }
    }

    /// Like [`Subprocess::finish`], and prints `activity` now and then.
    pub fn finish_with_progress(
        mut self,
        progress: &mut ProgressPoller,
        activity: &str,
    ) -> CommandResult {
        while self.child.try_wait()?.is_none() {
            progress.block(activity);
        }
        self.finish()
    }

    /// Gives the program its input, and returns its output. Both must be pipes.
    pub fn exchange(mut self, input: &[u8]) -> anyhow::Result<Vec<u8>> {
        let mut stdin = self.child.stdin.take().context("no pipe to the program")?;
        let stdout = self.child.stdout.take().context("no pipe from the program")?;
        let mut output = Vec::new();
        let written = std::thread::scope(|scope| {
            let writer = scope.spawn(move || stdin.write_all(input));
            if stdout.take(REPLY_BYTES_MAX + 1).read_to_end(&mut output)? as u64 > REPLY_BYTES_MAX {
                self.child.kill()?;
                bail!("{}: the reply has more than {}", self.name, format_bytes(REPLY_BYTES_MAX));
            }
            Ok(writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        // The program's complaint explains a broken pipe.
        self.finish()?;
        written?;
        Ok(output)
    }

    /// Passes the program's output to `sink`, and returns its length once both have succeeded. Prints `activity` now and then.
    pub fn pipe_to(mut self, mut sink: Subprocess, activity: &str) -> anyhow::Result<u64> {
        let mut from = self.child.stdout.take().context("no pipe from the sender")?;
        let mut to = sink.child.stdin.take().context("no pipe to the receiver")?;
        let mut progress = ProgressPoller::without_limit();
        let mut buffer = vec![0; COPY_BUFFER_BYTES];
        let mut total = 0;
        let mut written = Ok(());
        while written.is_ok()
            && let count @ 1.. = from.read(&mut buffer)?
        {
            written = to.write_all(&buffer[..count]);
            total += count as u64;
            progress.report(&format!("{activity}: {} so far", format_bytes(total)));
        }
        drop((from, to));
        let sent = self.finish();
        let received = sink.finish();
        // The program that has failed first makes the other one fail, too.
        match written {
            Ok(()) => sent.and(received)?,
            Err(error) => received.and(sent).and(Err(error.into()))?,
        }
        Ok(total)
    }
}
