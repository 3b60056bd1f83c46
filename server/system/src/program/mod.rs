//! Runs other programs, never through a shell. [`Program`] blocks its thread. [`ExternalCommand`] is for async code, which
//! may stop waiting at any time.

mod blocking;
mod running;
#[cfg(not(madsim))]
pub mod supervised;

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};

pub use self::blocking::{Finished, Program};
pub use self::running::RunningProgram;

/// Where the system keeps its programs.
pub const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Why a program has not run or has failed, for administrators.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ProgramError(pub String);

/// A program with its arguments and time limit, such as a fence command of the configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExternalCommand {
    /// Absolute path.
    pub program: PathBuf,
    pub arguments: Vec<String>,
    /// After this time the program is killed.
    pub timeout: Duration,
}

/// Finds a program in the system's directories. `package` is named if the program is missing.
pub fn locate(name: &str, package: &str) -> Result<PathBuf, ProgramError> {
    let mut candidates = SEARCH_PATH.split(':').map(|directory| Path::new(directory).join(name));
    candidates.find(|path| path.is_file()).ok_or_else(|| missing(name, package))
}

fn missing(name: &str, package: &str) -> ProgramError {
    ProgramError(format!("The program {name} is missing. Install the package {package}."))
}

/// A command that gets neither the environment nor the directory nor the terminal's signals of this process.
fn isolated_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", SEARCH_PATH).current_dir("/").process_group(0);
    command
}

/// Unlike a pipe, a file in memory cannot block its writer, and no daemon can keep its reader waiting.
fn memory_file(content: &[u8]) -> io::Result<File> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let file = File::from(memfd_create("program", flags)?);
    file.write_all_at(content, 0)?;
    Ok(file)
}
