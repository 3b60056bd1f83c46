//! Runs programs with a clean environment, and checks that only root can change them.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use holdfast_device::DeviceError;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::{MemfdFlags, SealFlags};
use rustix::process::{Pid, PidfdFlags, Signal};

use super::{Context, LocalHost, Programs};

const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(30);
const OUTPUT_BYTES_MAX: u64 = 4 << 20;
/// How much of a program's output an error quotes.
const QUOTED_CHARS_MAX: usize = 1000;

pub struct Program {
    command: Command,
    command_line: String,
    time_limit: Option<Duration>,
}

pub struct Finished {
    pub status: ExitStatus,
    pub stdout: String,
    stderr: String,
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
    pub fn new(path: &Path, arguments: &[impl AsRef<str>]) -> Program {
        let arguments: Vec<&str> = arguments.iter().map(AsRef::as_ref).collect();
        let mut command = Command::new(path);
        command.args(&arguments).env_clear().env("PATH", SEARCH_PATH).current_dir("/");
        command.stdin(Stdio::null()).process_group(0);
        let command_line = format!("{} {}", path.display(), arguments.join(" "));
        let command_line = command_line.trim_end().to_owned();
        Program { command, command_line, time_limit: Some(DEFAULT_TIME_LIMIT) }
    }

    /// Looks the program up in the system's directories. With an absolute path, the standard library need not fork.
    pub fn system(name: &str, package: &str, arguments: &[&str]) -> Result<Program, DeviceError> {
        let mut candidates =
            SEARCH_PATH.split(':').map(|directory| Path::new(directory).join(name));
        let path = candidates.find(|path| path.is_file()).ok_or_else(|| {
            DeviceError(format!("The program {name} is missing. Install the package {package}."))
        })?;
        Ok(Program::new(&path, arguments))
    }

    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Program {
        self.command.env(name, value);
        self
    }

    pub fn time_limit(mut self, limit: Option<Duration>) -> Program {
        self.time_limit = limit;
        self
    }

    /// Returns the standard output of a program that has succeeded.
    pub fn run(mut self) -> Result<String, DeviceError> {
        let finished = self.finish()?;
        if finished.status.success() {
            return Ok(finished.stdout);
        }
        let mut text = format!("`{}` failed ({})", self.command_line, finished.status);
        let message = finished.message();
        if !message.is_empty() {
            text = format!("{text}: {message}");
        }
        Err(DeviceError(text + "."))
    }

    /// Waits for the program, whatever its exit status. A daemon that it starts is left running.
    pub fn finish(&mut self) -> Result<Finished, DeviceError> {
        self.spawn_and_wait().cannot("run", format!("`{}`", self.command_line))
    }

    fn spawn_and_wait(&mut self) -> io::Result<Finished> {
        // A daemon would keep a pipe open for ever, so the output goes to files in memory.
        let stdout = memory_file()?;
        let stderr = memory_file()?;
        self.command.stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
        let mut child = self.command.spawn()?;
        if let Some(limit) = self.time_limit
            && let Err(error) = wait_for_exit(&child, limit)
        {
            rustix::process::kill_process_group(Pid::from_child(&child), Signal::KILL)?;
            child.wait()?;
            return Err(error);
        }
        let status = child.wait()?;
        Ok(Finished { status, stdout: seal_and_read(&stdout)?, stderr: seal_and_read(&stderr)? })
    }
}

fn memory_file() -> io::Result<File> {
    Ok(rustix::fs::memfd_create("output", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?.into())
}

/// The seal keeps a daemon that has inherited the file from filling the memory.
fn seal_and_read(file: &File) -> io::Result<String> {
    rustix::fs::fcntl_add_seals(file, SealFlags::GROW)?;
    let mut bytes = vec![0; file.metadata()?.len().min(OUTPUT_BYTES_MAX) as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn wait_for_exit(child: &Child, limit: Duration) -> io::Result<()> {
    let process = rustix::process::pidfd_open(Pid::from_child(child), PidfdFlags::empty())?;
    let timeout = Timespec::try_from(limit).map_err(io::Error::other)?;
    let mut exit = [PollFd::new(&process, PollFlags::IN)];
    if rustix::io::retry_on_intr(|| rustix::event::poll(&mut exit, Some(&timeout)))? == 0 {
        let message = format!("it did not finish within {} s, and was killed", limit.as_secs());
        return Err(io::Error::new(io::ErrorKind::TimedOut, message));
    }
    Ok(())
}

impl Programs for LocalHost {
    fn is_root(&self) -> bool {
        rustix::process::geteuid().is_root()
    }

    fn run_tool(
        &self,
        name: &str,
        package: &str,
        arguments: &[&str],
        time_limit: Option<Duration>,
    ) -> Result<String, DeviceError> {
        Program::system(name, package, arguments)?.time_limit(time_limit).run()
    }

    fn run(&self, program: Program) -> Result<(), DeviceError> {
        program.run().map(drop)
    }

    fn finish(&self, mut program: Program) -> Result<Finished, DeviceError> {
        program.finish()
    }

    fn check_trusted(&self, program: &Path) -> Result<(), DeviceError> {
        let name = program.display();
        if !program.is_absolute() {
            return Err(DeviceError(format!(
                "`{name}` is not an absolute path. Give the full path."
            )));
        }
        let target: PathBuf = fs::canonicalize(program).map_err(|error| {
            DeviceError(format!("Cannot find {name}: {error}. Install it, or correct the path."))
        })?;
        let metadata = fs::metadata(&target).cannot("examine", &target)?;
        if !metadata.is_file() || metadata.mode() & 0o111 == 0 {
            return Err(DeviceError(format!("{name} is not executable. Run `chmod +x {name}`.")));
        }
        for path in program.ancestors().chain(target.ancestors()) {
            let metadata = fs::metadata(path).cannot("examine", path)?;
            if is_writable_by_others(metadata.uid(), metadata.mode(), metadata.is_dir()) {
                let path = path.display();
                return Err(DeviceError(format!(
                    "{name} runs as root, but other users can change {path}. Run `chown root {path}` and \
                     `chmod go-w {path}`, or move the program."
                )));
            }
        }
        Ok(())
    }
}

fn is_writable_by_others(owner: u32, mode: u32, is_directory: bool) -> bool {
    // In a sticky directory, other users cannot replace root's entries.
    let is_sticky = is_directory && mode & 0o1000 != 0;
    owner != 0 || (mode & 0o022 != 0 && !is_sticky)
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
        let error = shell("sleep 600").time_limit(Some(Duration::ZERO)).run().unwrap_err();
        assert!(error.0.contains("was killed"), "{error}");
    }

    #[test]
    fn only_programs_that_root_alone_can_change_are_trusted() {
        assert!(!is_writable_by_others(0, 0o755, false));
        assert!(!is_writable_by_others(0, 0o1777, true));
        assert!(is_writable_by_others(0, 0o1777, false));
        assert!(is_writable_by_others(0, 0o775, true));
        assert!(is_writable_by_others(1000, 0o555, false));
        assert!(LocalHost.check_trusted(Path::new("sh")).unwrap_err().0.contains("absolute"));
    }
}
