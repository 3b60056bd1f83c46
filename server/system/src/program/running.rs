//! A program that works for a long time, or through pipes.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::process::{Child, Command};

use super::memory_file;
use crate::input::printable;
use crate::size::format_bytes;

/// How much of the end of a program's complaint an error quotes.
const COMPLAINT_BYTES_MAX: u64 = 600;
const REPLY_BYTES_MAX: u64 = 80 << 20;
const COPY_BUFFER_BYTES: usize = 256 << 10;

/// The result of [`Program::spawn`](super::Program::spawn).
pub struct RunningProgram {
    name: String,
    child: Child,
    complaints: File,
}

impl RunningProgram {
    pub(super) fn spawn(name: &str, command: &mut Command) -> io::Result<RunningProgram> {
        let complaints = memory_file(&[])?;
        let child = command.stderr(complaints.try_clone()?).spawn()?;
        Ok(RunningProgram { name: name.to_owned(), child, complaints })
    }

    /// Closes the program's input, and waits for its end. Fails with its complaint unless it has succeeded.
    pub fn finish(mut self) -> io::Result<()> {
        let status = self.child.wait()?;
        if status.success() {
            return Ok(());
        }
        let length = self.complaints.metadata()?.len();
        self.complaints.seek(SeekFrom::Start(length.saturating_sub(COMPLAINT_BYTES_MAX)))?;
        let mut complaint = Vec::new();
        self.complaints.take(COMPLAINT_BYTES_MAX).read_to_end(&mut complaint)?;
        let complaint = String::from_utf8_lossy(&complaint);
        let reason = match complaint.split_whitespace().collect::<Vec<_>>().join(" ") {
            words if words.is_empty() => status.to_string(),
            words => printable(words.trim_start_matches("holdfast: ")),
        };
        Err(io::Error::other(format!("{}: {reason}", self.name)))
    }

    /// Like [`RunningProgram::finish`], and calls `pause` again and again while the program runs.
    pub fn finish_with(mut self, mut pause: impl FnMut()) -> io::Result<()> {
        while self.child.try_wait()?.is_none() {
            pause();
        }
        self.finish()
    }

    /// Gives the program its input, and returns its output. Both must be pipes.
    pub fn exchange(mut self, input: &[u8]) -> io::Result<Vec<u8>> {
        let mut stdin = self.child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let stdout = self.child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut output = Vec::new();
        let written = std::thread::scope(|scope| {
            let writer = scope.spawn(move || stdin.write_all(input));
            if stdout.take(REPLY_BYTES_MAX + 1).read_to_end(&mut output)? as u64 > REPLY_BYTES_MAX {
                self.child.kill()?;
                let limit = format_bytes(REPLY_BYTES_MAX);
                return Err(io::Error::other(format!(
                    "{}: the reply has more than {limit}",
                    self.name
                )));
            }
            Ok(writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        // The program's complaint explains a broken pipe.
        self.finish()?;
        written?;
        Ok(output)
    }

    /// Passes the program's output to `receiver`, and returns its length once both have succeeded. `progress` gets the
    /// length so far.
    pub fn pipe_to(
        mut self,
        mut receiver: RunningProgram,
        mut progress: impl FnMut(u64),
    ) -> io::Result<u64> {
        let mut from = self.child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut to = receiver.child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut buffer = vec![0; COPY_BUFFER_BYTES];
        let mut total = 0;
        let mut written = Ok(());
        while written.is_ok()
            && let count @ 1.. = from.read(&mut buffer)?
        {
            written = to.write_all(&buffer[..count]);
            total += count as u64;
            progress(total);
        }
        drop((from, to));
        // The failure of one program makes the other one fail, too, so the first failure is reported.
        match (self.finish(), written, receiver.finish()) {
            (Ok(()), Ok(()), Ok(())) => Ok(total),
            (_, Err(_), Err(receiver_failure)) => Err(receiver_failure),
            (Err(sender_failure), _, _) => Err(sender_failure),
            (Ok(()), Ok(()), Err(receiver_failure)) => Err(receiver_failure),
            (Ok(()), Err(pipe_failure), Ok(())) => Err(pipe_failure),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Stdio;

    use super::*;
    use crate::program::Program;

    fn shell(name: &str, script: &str) -> RunningProgram {
        let program = Program::new(Path::new("/bin/sh"), &["-c", script]);
        program.spawn(name, Stdio::piped(), Stdio::piped()).unwrap()
    }

    #[test]
    fn a_pipe_names_the_side_that_has_failed_first() {
        let pipe = |sender, receiver| {
            let piped = shell("sender", sender).pipe_to(shell("receiver", receiver), drop);
            piped.map_err(|error| error.to_string())
        };
        assert_eq!(pipe("echo abc", "read line"), Ok(4));
        assert_eq!(pipe("yes", "echo full >&2; exit 1"), Err("receiver: full".to_owned()));
        assert_eq!(pipe("echo gone >&2; exit 1", "read line"), Err("sender: gone".to_owned()));
    }
}
