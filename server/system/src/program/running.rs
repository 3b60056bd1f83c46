//! A program that works for a long time, or through pipes.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::process::{Child, ChildStdin, Command};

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
    fails_at_warnings: bool,
}

impl RunningProgram {
    pub(super) fn spawn(name: &str, command: &mut Command) -> io::Result<RunningProgram> {
        let complaints = memory_file(&[])?;
        let child = command.stderr(complaints.try_clone()?).spawn()?;
        Ok(RunningProgram { name: name.to_owned(), child, complaints, fails_at_warnings: false })
    }

    /// For a program that only warns when its result is incomplete.
    pub fn failing_at_warnings(self) -> RunningProgram {
        RunningProgram { fails_at_warnings: true, ..self }
    }

    /// Gives the program all its input through its pipe. The program must read that before it writes much.
    pub fn feed(mut self, input: &[u8]) -> io::Result<RunningProgram> {
        let written = self.child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?.write_all(input);
        match written {
            Ok(()) => Ok(self),
            // The program's complaint explains a broken pipe.
            Err(error) => Err(self.finish().err().unwrap_or(error)),
        }
    }

    /// Closes the program's input, and waits for its end. Fails with its complaint unless it has succeeded.
    pub fn finish(mut self) -> io::Result<()> {
        let status = self.child.wait()?;
        let length = self.complaints.metadata()?.len();
        if status.success() && (length == 0 || !self.fails_at_warnings) {
            return Ok(());
        }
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

    /// Returns the program's output, which must be a pipe. Ends the program, and returns None, if that exceeds `bytes_max`.
    pub fn short_output(mut self, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
        let stdout = self.child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut output = Vec::new();
        if stdout.take(bytes_max + 1).read_to_end(&mut output)? as u64 > bytes_max {
            self.child.kill()?;
            return self.child.wait().map(|_| None);
        }
        self.finish().map(|()| Some(output))
    }

    /// Passes the program's output to `receiver`, and returns its length once both have succeeded. `progress` gets the
    /// length so far.
    pub fn pipe_to(self, receiver: RunningProgram, progress: impl FnMut(u64)) -> io::Result<u64> {
        self.pipe_through(|from, to| io::copy(from, to).map(drop), receiver, progress)
    }

    /// Like [`RunningProgram::pipe_to`], with a filter between the two programs. The length is that of the filter's output.
    pub fn pipe_through(
        mut self,
        filter: fn(&mut dyn Read, &mut dyn Write) -> io::Result<()>,
        mut receiver: RunningProgram,
        progress: impl FnMut(u64),
    ) -> io::Result<u64> {
        let from = self.child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let pipe = receiver.child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut from = BufReader::with_capacity(COPY_BUFFER_BYTES, from);
        let mut to =
            BufWriter::with_capacity(COPY_BUFFER_BYTES, CountingPipe { pipe, total: 0, progress });
        let written = filter(&mut from, &mut to).and_then(|()| to.flush());
        let total = to.get_ref().total;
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

struct CountingPipe<P> {
    pipe: ChildStdin,
    total: u64,
    progress: P,
}

impl<P: FnMut(u64)> Write for CountingPipe<P> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.pipe.write(bytes)?;
        self.total += count as u64;
        (self.progress)(self.total);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.pipe.flush()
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
