//! The other site's end of a backup, which sshd runs as the forced command of a cluster's key.
//!
//! The sender may be in the hands of an attacker. Its streams are received in a chroot that contains nothing else. Complete copies
//! are snapshots that this module takes of them, and only [`archive::expired`] decides which are deleted.

use std::fs::{self, File};
use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{anyhow, bail};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_system::evictable_lock::EvictableLock;
use holdfast_system::files::with_path;
use holdfast_system::program::{Program, RunningProgram};
use holdfast_system::size::format_bytes;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::SnapshotAccess;
use holdfast_vfs::local::subvolumes;

use super::archive::names_in;
use super::archive::{self, FILES, MANIFEST_FILE, SETTINGS_FILE};
use super::manifest::{Manifest, PartName};

/// The requests. `list` returns [`GREETING`] and the parts that have arrived, one on each line. `receive NAME` reads a stream.
/// `commit` reads a line with the manifest and then the encrypted settings, and returns the name of the copy.
pub const LIST: &str = "list";
pub const RECEIVE: &str = "receive";
pub const COMMIT: &str = "commit";
/// Shows that the key's forced command has replied, and not a shell.
pub const GREETING: &str = "holdfast backup 1";

const LOCK_FILE: &str = "lock";
/// The received subvolumes, each at `NAME/NAME`, because a read-only one cannot be moved. They are the parents of the next streams.
pub const PARTS: &str = "parts";
/// A subvolume that is being filled or deleted, beside the parts or the copies.
pub const UNFINISHED: &str = "unfinished";
const COMMIT_BYTES_MAX: u64 = 72 << 20;

pub fn serve(directory: &Path, keep_days: usize) -> CommandResult {
    let request = std::env::var("SSH_ORIGINAL_COMMAND").unwrap_or_default();
    // Without its mount, the directory would be made on the root file system.
    if !directory.join(PARTS).is_dir() {
        bail!(
            "{} is missing. Mount its disk, or run `holdfast backup accept` again",
            directory.display()
        );
    }
    // A sender that has lost power leaves its receiver waiting.
    let _lock = EvictableLock::take_over(&directory.join(LOCK_FILE))?;
    let archive = BackupArchive { directory, keep_days };
    archive.remove_unfinished()?;
    let served = match request.split_once(' ').unwrap_or((&request, "")) {
        (LIST, "") => archive.list(),
        (RECEIVE, name) => archive.receive(&PartName::try_from(name.to_owned())?),
        (COMMIT, "") => archive.commit(),
        _ => bail!("this key can only add copies"),
    };
    served.map_err(|error| archive.abandon(&error))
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

struct BackupArchive<'d> {
    directory: &'d Path,
    keep_days: usize,
}

impl BackupArchive<'_> {
    fn parts(&self) -> PathBuf {
        self.directory.join(PARTS)
    }

    fn remove_unfinished(&self) -> io::Result<()> {
        subvolumes::delete(&self.parts().join(UNFINISHED))?;
        subvolumes::delete(&self.directory.join(UNFINISHED))
    }

    /// Frees the space of a failed step, and adds how much there was to its error.
    fn abandon(&self, error: &anyhow::Error) -> anyhow::Error {
        let free =
            rustix::fs::statvfs(self.directory).map(|it| format_bytes(it.f_bavail * it.f_frsize));
        let space = free.map(|free| format!(" ({} had {free} free)", self.directory.display()));
        let left = self
            .remove_unfinished()
            .err()
            .map(|error| format!("; its remains cannot be removed: {error}"));
        anyhow!("{error}{}{}", space.unwrap_or_default(), left.unwrap_or_default())
    }

    /// Also makes room for the copy that follows.
    fn list(&self) -> CommandResult {
        self.delete_expired()?;
        println!("{GREETING}");
        PartName::all_in(&self.parts())?.iter().for_each(|name| println!("{}", name.as_str()));
        Ok(())
    }

    fn receive(&self, name: &PartName) -> CommandResult {
        let unfinished = self.parts().join(UNFINISHED);
        start_receiving(&unfinished, Stdio::inherit())?.finish()?;
        let received = unfinished.join(name.as_str());
        if !received.symlink_metadata().is_ok_and(|it| it.is_dir())
            || !subvolumes::is_subvolume(&received)
        {
            bail!("the stream has not contained the snapshot {}", name.as_str());
        }
        publish(&unfinished, &self.parts().join(name.as_str()))?;
        // The sender keeps no other parent, so copies that keep failing leave no more parts here.
        self.delete_parts(|other| other != name && other.is_of_same_subvolume(name))
    }

    fn commit(&self) -> CommandResult {
        let mut input = io::stdin().lock().take(COMMIT_BYTES_MAX);
        let mut json = Vec::new();
        input.read_until(b'\n', &mut json)?;
        let manifest = Manifest::parse(&json)?;
        let mut settings = Vec::new();
        input.read_to_end(&mut settings)?;
        if settings.len() as u64 != manifest.settings_bytes {
            bail!("the settings are incomplete, or larger than {}", format_bytes(COMMIT_BYTES_MAX));
        }
        let unfinished = self.directory.join(UNFINISHED);
        subvolumes::create(&unfinished)?;
        fs::write(unfinished.join(MANIFEST_FILE), json)?;
        fs::write(unfinished.join(SETTINGS_FILE), settings)?;
        let files = unfinished.join(FILES);
        for part in &manifest.parts {
            let source = self.parts().join(part.name.as_str()).join(part.name.as_str());
            let added = match part.volume_path()? {
                path if path.is_root() => {
                    subvolumes::snapshot(&source, &files, SnapshotAccess::Writable)
                }
                path => subvolumes::graft(&source, &files, &path),
            };
            added.map_err(|error| anyhow!("cannot add {} to the copy: {error}", part.subject()))?;
        }
        subvolumes::seal(&unfinished)?;
        let name = self.unused_copy_name();
        publish(&unfinished, &self.directory.join(&name))?;
        self.delete_parts(|name| manifest.parts.iter().all(|part| part.name != *name))?;
        self.delete_expired()?;
        println!("{name}");
        Ok(())
    }

    fn unused_copy_name(&self) -> String {
        let mut pause = ProgressPoller::without_limit();
        loop {
            match archive::copy_name(HostClock.wall()) {
                name if self.directory.join(&name).exists() => {
                    pause.block("waiting for the next second")
                }
                name => return name,
            }
        }
    }

    fn delete_parts(&self, is_obsolete: impl Fn(&PartName) -> bool) -> CommandResult {
        let mut obsolete = PartName::all_in(&self.parts())?.into_iter().filter(is_obsolete);
        Ok(obsolete.try_for_each(|name| delete(&self.parts(), name.as_str()))?)
    }

    fn delete_expired(&self) -> io::Result<()> {
        let mut names = names_in(self.directory)?;
        names.retain(|name| archive::is_copy_name(name));
        names.sort();
        let expired = archive::expired(&names, self.keep_days, HostClock.wall());
        expired.into_iter().try_for_each(|name| delete(self.directory, name))
    }
}

/// What has lost some of its subvolumes must not pass for complete.
fn delete(directory: &Path, name: &str) -> io::Result<()> {
    let unfinished = directory.join(UNFINISHED);
    fs::rename(directory.join(name), &unfinished)?;
    subvolumes::delete(&unfinished)
}
