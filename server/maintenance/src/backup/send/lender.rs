//! The other site's end of a restoration. sshd runs it for root, or as the forced command of a key that may read for a time.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, bail};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_system::input::printable;
use holdfast_system::program::Program;
use holdfast_terminal::CommandResult;
use serde::{Deserialize, Serialize};

use super::archive::{Archive, FILES, MANIFEST_FILE, SETTINGS_FILE};
use super::receiver::read_input;
use super::stream::send_command;
use crate::backup::copies::is_copy_name;
use crate::tree::paths::{open_beneath, path_on_host, pinned_path};

/// The options with which tar keeps all that clients see.
pub const TAR_OPTIONS: [&str; 4] =
    ["--file=-", "--xattrs", "--xattrs-include=*", "--numeric-owner"];

/// Arrives on standard input, so that it is the same for a forced command. The reply is on standard output.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadRequest {
    /// The summaries, in JSON.
    Copies,
    Description {
        copy: String,
    },
    /// A stream of `btrfs send`.
    Subvolume {
        copy: String,
        path: String,
    },
    /// An archive of tar, which also has the directories above the paths.
    Paths {
        copy: String,
        paths: Vec<String>,
    },
}

pub fn serve(directory: &Path, until: Option<u64>) -> CommandResult {
    if until.is_some_and(|until| HostClock.wall().as_secs() >= until) {
        bail!("Permission denied: the time for which this key could read the copies is over");
    }
    let archive = Archive::open(directory)?;
    let directory_of =
        |copy: &str| is_copy_name(copy).then(|| directory.join(copy)).context("that is no copy");
    match serde_json::from_slice(&read_input()?)? {
        ReadRequest::Copies => Ok(serde_json::to_writer(io::stdout(), &archive.copies()?)?),
        ReadRequest::Description { copy } => {
            let read = |name: &str| anyhow::Ok(fs::read(directory_of(&copy)?.join(name))?);
            Ok(io::stdout().write_all(&[read(MANIFEST_FILE)?, read(SETTINGS_FILE)?].concat())?)
        }
        ReadRequest::Subvolume { copy, path } => {
            let files = directory_of(&copy)?.join(FILES);
            open_beneath(&File::open(&files)?, &path)?;
            let send = send_command()?.arg(path_on_host(&files, &path));
            Ok(send.spawn("btrfs send", Stdio::null(), Stdio::inherit())?.finish()?)
        }
        ReadRequest::Paths { copy, paths } => send_paths(&directory_of(&copy)?.join(FILES), &paths),
    }
}

/// A sender may have put links into its copy, which must not lead tar to the files of this host.
fn send_paths(files: &Path, paths: &[String]) -> CommandResult {
    let root = File::open(files)?;
    let mut parents = BTreeSet::<PathBuf>::new();
    let mut list = Vec::new();
    for path in paths {
        let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
        let exists = open_beneath(&root, directory)
            .and_then(|parent| path_on_host(&pinned_path(&parent), name).symlink_metadata());
        if exists.is_err() || path.split('/').any(|name| name == "..") {
            bail!("the copy has no /{}. Mind the case of the names", printable(path));
        }
        let entry = path_on_host(Path::new("."), path);
        parents.extend(
            entry
                .ancestors()
                .skip(1)
                .filter(|parent| parent.file_name().is_some())
                .map(Path::to_owned),
        );
        list.extend_from_slice(entry.as_os_str().as_bytes());
        list.push(0);
    }
    let tar = Program::confined("tar", "tar", &["--create", "--format=posix", "--sparse"])?
        .args(TAR_OPTIONS)
        .arg("--no-recursion")
        .args(parents)
        .args(["--recursion", "--null", "--files-from=-"]);
    Ok(tar
        .current_dir(files)
        .spawn("tar", Stdio::piped(), Stdio::inherit())?
        .feed(&list)?
        .finish()?)
}
