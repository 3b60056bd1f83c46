//! Notices files that the node's user cannot serve, and runs the node as root for them.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use holdfast_system::files::with_path;
use holdfast_system::input::printable;
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::ask_yes_or_no;
use holdfast_terminal::node_account::NodeAccount;

use super::plan::{CERTIFICATE_DIRECTORY, DATA_DIRECTORY};
use super::service::write_drop_in;

pub const USER_FILE: &str = "/etc/systemd/system/holdfast.service.d/user.conf";

/// A sentence about an entry at the top of shared storage that the node's user does not own.
pub fn describe_foreign_files(volume: &Path, account: &NodeAccount) -> Option<String> {
    let entries = fs::read_dir(volume).ok().filter(|_| account.is_below_this_process())?;
    let is_foreign = |entry: &fs::DirEntry| {
        entry.file_name() != "lost+found"
            && entry.metadata().is_ok_and(|it| it.uid() != account.user_id())
    };
    let path: PathBuf = entries.flatten().find(is_foreign)?.path();
    let path = path.to_string_lossy();
    Some(format!(
        "files such as {} belong to other users than {account}, so clients may be denied them.",
        printable(&path)
    ))
}

/// True if the volume has such files, and the administrator wants the nodes to run as root for them.
pub fn offer(volume: &Path, account: &NodeAccount) -> anyhow::Result<bool> {
    let Some(problem) = describe_foreign_files(volume, account) else { return Ok(false) };
    let question = format!(
        "On this storage, {problem}\nRun the nodes as root, which serves the files as they are"
    );
    ask_yes_or_no(&question, false)
}

/// The directories must be empty.
pub fn install() -> CommandResult {
    for directory in
        [DATA_DIRECTORY, CERTIFICATE_DIRECTORY].map(Path::new).into_iter().filter(|it| it.exists())
    {
        chown(directory, Some(0), Some(0)).map_err(|error| with_path(directory, &error))?;
    }
    write_drop_in(USER_FILE, "[Service]\nUser=root\n")
}
