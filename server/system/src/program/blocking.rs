//! Runs a program to its end, and collects its output.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::SealFlags;
use rustix::process::{Pid, PidfdFlags, Signal};

use super::{
    ProgramError, RunningProgram, SEARCH_PATH, isolated_command, locate, memory_file, missing,
};

const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(30);
/// Enough for the accounts of a large Samba server.
const OUTPUT_BYTES_MAX: u64 = 256 << 20;
/// How much of a program's output an error quotes.
const QUOTED_CHARS_MAX: usize = 1000;

pub struct Program {
    command: Command,
    /// The package to install if the program turns out to be missing.
    package: Option<&'static str>,
    time_limit: Option<Duration>,
}

pub struct Finished {
    pub status: ExitStatus,
    pub stdout: String,
    pub stderr: String,
}

impl Finished {
    /// The program's complaint, on one line.
    pub fn message(&self) -> String {
        let text = if self.stderr.trim().is_empty() { &self.stdout } else { &self.stderr };
        let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
        line.trim_end_matches('.').chars().take(QUOTED_CHARS_MAX).collect()
    }
}

impl Program {
    /// A program with a clean environment, which is killed after 30 seconds.
    pub fn new(path: &Path, arguments: &[impl AsRef<str>]) -> Program {
        let mut command = isolated_command(path);
        command.args(arguments.iter().map(AsRef::as_ref)).stdin(Stdio::null());
        Program { command, package: None, time_limit: Some(DEFAULT_TIME_LIMIT) }
    }

    /// Like [`Program::new`], for a program in the system's directories.
    pub fn system(name: &str, package: &str, arguments: &[&str]) -> Result<Program, ProgramError> {
        Ok(Program::new(&locate(name, package)?, arguments))
    }

    /// A program as this process's user would start it: by their PATH, with their environment and terminal, and without a
    /// time limit.
    pub fn of_user(name: &str, package: &'static str, arguments: &[&str]) -> Program {
        let mut command = Command::new(name);
        command.args(arguments).stdin(Stdio::null());
        Program { command, package: Some(package), time_limit: None }
    }

    /// Like [`Program::of_user`], for long work. The program does not outlive the thread that starts it. It cannot create
    /// device files, through which a stream of `btrfs receive` could reach the disks of its host.
    pub fn confined(
        name: &str,
        package: &str,
        arguments: &[&str],
    ) -> Result<Program, ProgramError> {
        let path = std::env::var_os("PATH").unwrap_or_else(|| SEARCH_PATH.into());
        if !std::env::split_paths(&path).any(|directory| directory.join(name).is_file()) {
            return Err(missing(name, package));
        }
        let options =
            ["--pdeathsig", "KILL", "--bounding-set", "-mknod", "--inh-caps", "-mknod", "--"];
        let program = Program::of_user("setpriv", "util-linux", &options);
        Ok(program.arg(name).args(arguments).current_dir(Path::new("/")))
    }

    pub fn arg(self, argument: impl AsRef<OsStr>) -> Program {
        self.args([argument])
    }

    pub fn args(mut self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Program {
        self.command.args(arguments);
        self
    }

    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Program {
        self.command.env(name, value);
        self
    }

    /// Passes on no other variable of this process than these.
    pub fn keep_only_variables(mut self, names: &[&str]) -> Program {
        let kept = names.iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        self.command.env_clear().envs(kept);
        self
    }

    pub fn current_dir(mut self, directory: &Path) -> Program {
        self.command.current_dir(directory);
        self
    }

    pub fn time_limit(mut self, limit: Option<Duration>) -> Program {
        self.time_limit = limit;
        self
    }

    /// Supplies the program's standard input. Other users cannot read it, unlike an argument.
    pub fn input(mut self, content: &[u8]) -> Result<Program, ProgramError> {
        let file = memory_file(content).map_err(|error| self.cannot_run(&error))?;
        self.command.stdin(file);
        Ok(self)
    }

    /// Returns the standard output of a program that has succeeded.
    pub fn run(mut self) -> Result<String, ProgramError> {
        let finished = self.finish()?;
        if finished.status.success() {
            return Ok(finished.stdout);
        }
        let mut text = format!("`{}` failed ({})", self.command_line(), finished.status);
        let message = finished.message();
        if !message.is_empty() {
            text = format!("{text}: {message}");
        }
        Err(ProgramError(text + "."))
    }

    /// Waits for the program, whatever its exit status. A daemon that it starts is left running.
    pub fn finish(&mut self) -> Result<Finished, ProgramError> {
        self.finish_in_time()?.map_err(|_| {
            let seconds = self.time_limit.unwrap_or_default().as_secs();
            self.cannot_run(&io::Error::other(format!(
                "it did not finish within {seconds} s, and was killed"
            )))
        })
    }

    /// Like [`Program::finish`]. The inner error has the output of a program that was killed at its time limit.
    pub fn finish_in_time(&mut self) -> Result<Result<Finished, Finished>, ProgramError> {
        self.spawn_and_wait().map_err(|error| self.cannot_run(&error))
    }

    /// Like [`Program::finish`], without a time limit. `keep` gets each line of the standard output as it comes, and says
    /// whether the line belongs into the result.
    pub fn finish_filtering(
        &mut self,
        mut keep: impl FnMut(&str) -> bool,
    ) -> Result<Finished, ProgramError> {
        let mut follow = || {
            let stderr = memory_file(&[])?;
            let mut child =
                self.command.stdout(Stdio::piped()).stderr(stderr.try_clone()?).spawn()?;
            let mut stdout = String::new();
            for line in
                BufReader::new(child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?).split(b'\n')
            {
                let line = String::from_utf8_lossy_owned(line?) + "\n";
                if keep(&line) && (stdout.len() as u64) < OUTPUT_BYTES_MAX {
                    stdout += &line;
                }
            }
            Ok(Finished { status: child.wait()?, stdout, stderr: seal_and_read(&stderr)? })
        };
        follow().map_err(|error| self.cannot_run(&error))
    }

    /// Starts the program without a time limit. `name` stands for it in errors.
    pub fn spawn(
        mut self,
        name: &str,
        input: Stdio,
        output: Stdio,
    ) -> Result<RunningProgram, ProgramError> {
        self.command.stdin(input).stdout(output);
        RunningProgram::spawn(name, &mut self.command).map_err(|error| self.cannot_run(&error))
    }

    fn spawn_and_wait(&mut self) -> io::Result<Result<Finished, Finished>> {
        let stdout = memory_file(&[])?;
        let stderr = memory_file(&[])?;
        self.command.stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
        let mut child = self.command.spawn()?;
        let is_in_time = self.time_limit.map_or(Ok(true), |limit| exits_within(&child, limit));
        // A program of the user leads no process group.
        if !matches!(is_in_time, Ok(true))
            && rustix::process::kill_process_group(Pid::from_child(&child), Signal::KILL).is_err()
        {
            child.kill()?;
        }
        let status = child.wait()?;
        let finished =
            Finished { status, stdout: seal_and_read(&stdout)?, stderr: seal_and_read(&stderr)? };
        Ok(if is_in_time? { Ok(finished) } else { Err(finished) })
    }

    fn command_line(&self) -> String {
        let words = std::iter::once(self.command.get_program()).chain(self.command.get_args());
        words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ")
    }

    fn cannot_run(&self, error: &io::Error) -> ProgramError {
        match self.package {
            Some(package) if error.kind() == io::ErrorKind::NotFound => {
                missing(&self.command.get_program().to_string_lossy(), package)
            }
            _ => ProgramError(format!("Cannot run `{}`: {error}.", self.command_line())),
        }
    }
}

/// The seal keeps a daemon that has inherited the file from filling the memory.
fn seal_and_read(file: &File) -> io::Result<String> {
    rustix::fs::fcntl_add_seals(file, SealFlags::GROW)?;
    let length = file.metadata()?.len();
    if length > OUTPUT_BYTES_MAX {
        return Err(io::Error::other("its output is too long"));
    }
    let mut bytes = vec![0; length as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(String::from_utf8_lossy_owned(bytes))
}

fn exits_within(child: &Child, limit: Duration) -> io::Result<bool> {
    let process = rustix::process::pidfd_open(Pid::from_child(child), PidfdFlags::empty())?;
    let timeout = Timespec::try_from(limit).map_err(io::Error::other)?;
    let mut exit = [PollFd::new(&process, PollFlags::IN)];
    Ok(rustix::io::retry_on_intr(|| rustix::event::poll(&mut exit, Some(&timeout)))? > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Program {
        Program::new(Path::new("/bin/sh"), &["-c", script])
    }

    #[test]
    fn a_failure_quotes_the_status_and_the_complaint() {
        assert_eq!(shell("echo $A$HOME").env("A", "a").run().unwrap(), "a\n");
        let error = shell("echo out; printf 'no\\nway.' >&2; exit 3").run().unwrap_err();
        assert!(error.0.ends_with("failed (exit status: 3): no way."), "{error}");
    }

    #[test]
    fn a_program_is_killed_at_its_time_limit() {
        for program in [shell("sleep 600"), Program::of_user("sleep", "coreutils", &["600"])] {
            let error = program.time_limit(Some(Duration::ZERO)).run().unwrap_err();
            assert!(error.0.contains("was killed"), "{error}");
        }
    }

    #[test]
    fn a_program_reads_its_input_from_the_start() {
        assert_eq!(shell("cat").input(b"secret\n").unwrap().run().unwrap(), "secret\n");
    }

    #[test]
    fn a_missing_program_names_its_package() {
        let of_user = Program::of_user("no-such-program", "tools", &[]).run().unwrap_err();
        for error in [of_user, locate("no-such-program", "tools").unwrap_err()] {
            assert_eq!(
                error.0,
                "The program no-such-program is missing. Install the package tools."
            );
        }
    }
}
