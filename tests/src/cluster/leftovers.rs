//! Removes clusters of runners that were killed. Their processes continue, because no runner ends them.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use rustix::process::Signal;

use super::process::{ProcessHandle, is_runner};

/// Prefix of the names of clusters' directories, before the runner's process id and a count.
pub const DIRECTORY_PREFIX: &str = "holdfast-failover-";
/// File with the id of the process that keeps the nodes running.
pub const PID_FILE: &str = "dev.pid";
/// File name extension of a history. Directories that contain one are kept.
pub const HISTORY_EXTENSION: &str = "history";

/// Ends clusters whose runner has ended. Removes their directories, unless they contain a history. Returns the
/// removed directories.
pub fn remove_leftovers() -> anyhow::Result<Vec<PathBuf>> {
    let directory = std::env::temp_dir();
    let with_path = |path: &Path, error: io::Error| anyhow!("{}: {error}", path.display());
    let mut removed = Vec::new();
    for entry in fs::read_dir(&directory).map_err(|error| with_path(&directory, error))? {
        let path = entry.map_err(|error| with_path(&directory, error))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let number =
            name.strip_prefix(DIRECTORY_PREFIX).and_then(|hex| u64::from_str_radix(hex, 16).ok());
        let runner = number.and_then(|number| u32::try_from(number >> 16).ok());
        // An earlier process may have had the same id as this one.
        let is_leftover = runner.is_some_and(|pid| pid == std::process::id() || !is_runner(pid));
        if !is_leftover || !is_owned_by_this_user(&path).map_err(|error| with_path(&path, error))? {
            continue;
        }
        kill_supervisor(&path)?;
        if !contains_history(&path).map_err(|error| with_path(&path, error))? {
            fs::remove_dir_all(&path).map_err(|error| with_path(&path, error))?;
            removed.push(path);
        }
    }
    Ok(removed)
}

/// Ends the process that keeps the nodes of the cluster in `directory` running. The nodes end with it.
fn kill_supervisor(directory: &Path) -> anyhow::Result<()> {
    let Ok(text) = fs::read_to_string(directory.join(PID_FILE)) else { return Ok(()) };
    let Ok(pid) = text.trim().parse::<u32>() else { return Ok(()) };
    let Ok(process) = ProcessHandle::open(pid) else { return Ok(()) };
    // The id may belong to another process by now. The right one names the directory on its command line.
    let cmdline = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let path = directory.join("cluster");
    let names_directory =
        cmdline.split(|byte| *byte == 0).any(|word| word == path.as_os_str().as_encoded_bytes());
    if names_directory {
        process.send_signal(Signal::KILL)?;
    }
    Ok(())
}

fn is_owned_by_this_user(directory: &Path) -> io::Result<bool> {
    Ok(fs::metadata(directory)?.uid() == rustix::process::geteuid().as_raw())
}

fn contains_history(directory: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        if entry?.path().extension().is_some_and(|extension| extension == HISTORY_EXTENSION) {
            return Ok(true);
        }
    }
    Ok(false)
}
