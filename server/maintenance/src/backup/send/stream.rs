//! Starts `btrfs send` and `btrfs receive`.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use holdfast_system::files::with_path;
use holdfast_system::program::{Program, RunningProgram};
use holdfast_terminal::CommandResult;
use holdfast_vfs::local::subvolumes;

/// A subvolume that is being filled or deleted, beside the parts or the copies.
pub const UNFINISHED: &str = "unfinished";
const KERNEL_VERSION_FILE: &str = "/sys/fs/btrfs/features/send_stream_version";

/// Only version 2 of the stream can express a hole. It came with btrfs-progs 5.19.
pub fn can_receive_holes() -> anyhow::Result<bool> {
    let help = Program::system("btrfs", "btrfs-progs", &["send", "--help"])?.finish()?;
    Ok((help.stdout + &help.stderr).contains("--proto"))
}

pub fn can_send_holes() -> anyhow::Result<bool> {
    let version = fs::read_to_string(KERNEL_VERSION_FILE)
        .ok()
        .and_then(|text| text.trim().parse::<u32>().ok());
    Ok(version >= Some(2) && can_receive_holes()?)
}

pub fn send_command() -> anyhow::Result<Program> {
    Ok(Program::confined("btrfs", "btrfs-progs", &["--quiet", "send"])?)
}

/// Starts `btrfs receive` for one stream in a new subvolume, outside of which the stream can change nothing.
pub fn start_receiving(subvolume: &Path, input: Stdio) -> anyhow::Result<RunningProgram> {
    subvolumes::create(subvolume).map_err(|error| with_path(subvolume, &error))?;
    let btrfs =
        Program::confined("btrfs", "btrfs-progs", &["--quiet", "receive", "-e", "--chroot"])?;
    Ok(btrfs.arg(subvolume).spawn("btrfs receive", input, Stdio::inherit())?)
}

/// Renames a subvolume. Its content is stable before it has the name, and the name before this returns.
pub fn publish(unfinished: &Path, path: &Path) -> CommandResult {
    let subvolume = File::open(unfinished)?;
    rustix::fs::syncfs(&subvolume)?;
    fs::rename(unfinished, path).map_err(|error| with_path(path, &error))?;
    Ok(rustix::fs::syncfs(&subvolume)?)
}
