//! The other site's end of a backup, which sshd runs as the forced command of a cluster's key.
//!
//! The sender may be in the hands of an attacker. Its streams are received in a chroot that contains nothing else. Complete copies
//! are snapshots that this module takes of them, and only [`copies::expired`] decides which are deleted.

use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::process::Stdio;

use anyhow::{anyhow, bail};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_system::size::format_bytes;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::SnapshotAccess;
use holdfast_vfs::local::subvolumes;

use super::archive::{Archive, FILES, MANIFEST_FILE, SETTINGS_FILE};
use super::stream::{UNFINISHED, can_receive_holes, publish, start_receiving};
use crate::backup::copies;
use crate::backup::digest::{Probe, digests};
use crate::backup::manifest::{Description, PartName};

/// Returns [`GREETING`], and then the parts that have arrived, one on each line.
pub const LIST: &str = "list";
/// With a part's name. Reads its stream.
pub const RECEIVE: &str = "receive";
/// Reads a [`Description`], and returns the name of the copy.
pub const COMMIT: &str = "commit";
/// Returns the summaries of the copies, in JSON.
pub const COPIES: &str = "copies";
/// Reads probes, and returns their digests in the newest copy, in JSON.
pub const DIGEST: &str = "digest";
/// Shows that the key's forced command has replied, and not a shell.
pub const GREETING: &str = "holdfast backup 1";
/// A line before the greeting: streams of version 2 are understood.
pub const TAKES_HOLES: &str = "takes holes";
/// The reply to any other request, also in release 0.5.0.
pub const REFUSAL: &str = "this key can only add copies";

const INPUT_BYTES_MAX: u64 = 72 << 20;

pub fn serve(directory: &Path, keep_days: usize) -> CommandResult {
    let request = std::env::var("SSH_ORIGINAL_COMMAND").unwrap_or_default();
    let archive = Archive::open(directory)?;
    // Without the lock, so that a listing does not end a transfer.
    if request == COPIES {
        return Ok(serde_json::to_writer(io::stdout(), &archive.copies()?)?);
    }
    let _lock = archive.lock()?;
    let receiver = Receiver { archive, keep_days };
    let served = match request.split_once(' ').unwrap_or((&request, "")) {
        (LIST, "") => receiver.list(),
        (RECEIVE, name) => receiver.receive(&PartName::try_from(name.to_owned())?),
        (COMMIT, "") => receiver.commit(),
        (DIGEST, "") => receiver.digest(),
        _ => bail!(REFUSAL),
    };
    served.map_err(|error| receiver.abandon(&error))
}

/// The body of a request. What exceeds the limit is cut off, and then fails to parse.
pub fn read_input() -> io::Result<Vec<u8>> {
    let mut input = Vec::new();
    io::stdin().take(INPUT_BYTES_MAX).read_to_end(&mut input)?;
    Ok(input)
}

struct Receiver<'d> {
    archive: Archive<'d>,
    keep_days: usize,
}

impl Receiver<'_> {
    /// Frees the space of a failed step, and adds how much there was to its error.
    fn abandon(&self, error: &anyhow::Error) -> anyhow::Error {
        let directory = self.archive.directory;
        let mut text = error.to_string();
        if let Ok(space) = rustix::fs::statvfs(directory) {
            text += &format!(
                " ({} had {} free)",
                directory.display(),
                format_bytes(space.f_bavail * space.f_frsize)
            );
        }
        if text.contains("No space left") {
            text += ". Enlarge that disk, or make room there with `holdfast backup delete`";
        }
        if let Err(error) = self.archive.remove_unfinished() {
            text += &format!("; its remains cannot be removed: {error}");
        }
        anyhow!(text)
    }

    /// Also makes room for the copy that follows.
    fn list(&self) -> CommandResult {
        self.delete_expired()?;
        if can_receive_holes()? {
            println!("{TAKES_HOLES}");
        }
        println!("{GREETING}");
        PartName::all_in(&self.archive.parts())?
            .iter()
            .for_each(|name| println!("{}", name.as_str()));
        Ok(())
    }

    fn receive(&self, name: &PartName) -> CommandResult {
        let unfinished = self.archive.parts().join(UNFINISHED);
        start_receiving(&unfinished, Stdio::inherit())?.finish()?;
        let received = unfinished.join(name.as_str());
        if !received.symlink_metadata().is_ok_and(|metadata| metadata.is_dir())
            || !subvolumes::is_subvolume(&received)
        {
            bail!("the stream has not contained the snapshot {}", name.as_str());
        }
        publish(&unfinished, &self.archive.parts().join(name.as_str()))?;
        // The sender keeps no other parent, so copies that keep failing leave no more parts here.
        Ok(self.archive.delete_parts(|other| other != name && other.is_of_same_subvolume(name))?)
    }

    fn commit(&self) -> CommandResult {
        let input = read_input()?;
        let Description { manifest, settings } = Description::parse(&input)?;
        let unfinished = self.archive.directory.join(UNFINISHED);
        subvolumes::create(&unfinished)?;
        // The manifest is kept as it came, with the fields of later releases.
        fs::write(unfinished.join(MANIFEST_FILE), &input[..input.len() - settings.len()])?;
        fs::write(unfinished.join(SETTINGS_FILE), settings)?;
        let files = unfinished.join(FILES);
        for part in &manifest.parts {
            let source = self.archive.parts().join(part.name.as_str()).join(part.name.as_str());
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
        publish(&unfinished, &self.archive.directory.join(&name))?;
        self.archive.delete_parts(|name| manifest.parts.iter().all(|part| part.name != *name))?;
        self.delete_expired()?;
        println!("{name}");
        Ok(())
    }

    fn digest(&self) -> CommandResult {
        let probes: Vec<Probe> = serde_json::from_slice(&read_input()?)?;
        let newest = copies::select(self.archive.copies()?, None)?;
        let files = self.archive.directory.join(newest.name).join(FILES);
        Ok(serde_json::to_writer(io::stdout(), &digests(&files, &probes)?)?)
    }

    fn unused_copy_name(&self) -> String {
        let mut pause = ProgressPoller::without_limit();
        loop {
            match copies::copy_name(HostClock.wall()) {
                name if self.archive.directory.join(&name).exists() => {
                    pause.block("waiting for the next second")
                }
                name => return name,
            }
        }
    }

    fn delete_expired(&self) -> io::Result<()> {
        let present = self.archive.copies()?;
        copies::expired(&present, self.keep_days)
            .into_iter()
            .try_for_each(|copy| self.archive.delete_copy(copy))
    }
}
