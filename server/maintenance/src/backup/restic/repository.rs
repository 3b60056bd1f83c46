//! The copies in a repository.
//!
//! A copy is two snapshots of restic: the files, and then the description. The description is stored last, because it names what
//! could not be read. Its tags have the copy's name, its number in the order of arrival, and the id of the files.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, bail};
use holdfast_system::files::{entry_names, parent_of};
use holdfast_system::input::printable;
use holdfast_system::program::{Finished, Program};
use holdfast_terminal::CommandResult;
use holdfast_vfs::local::subvolumes;
use serde::Deserialize;

use super::locks::run_unlocked;
use super::patterns::pattern_file;
use super::program::{Restic, follow};
use crate::backup::copies::{CopySummary, is_copy_name};
use crate::backup::manifest::{Description, Manifest};
use crate::backup::target::CopyReader;
use crate::backup::volume_root::empty_volume;
use crate::tree::paths::path_on_host;

/// The host of all snapshots, whichever server makes them.
pub const HOST: &str = "holdfast";
pub const DESCRIPTION_FILE: &str = "holdfast-description";
/// restic adds this tag to a snapshot from which it has removed lost data.
const REPAIRED_TAG: &str = "repaired";

#[derive(Deserialize)]
pub struct Snapshot {
    pub id: String,
    /// The id before a repair.
    original: Option<String>,
    #[serde(default)]
    tags: Vec<String>,
}

impl Snapshot {
    pub fn tag(&self, name: &str) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix(name)?.strip_prefix('='))
    }

    pub fn number(&self, name: &str) -> Option<u64> {
        self.tag(name)?.parse().ok()
    }

    pub fn is_description(&self) -> bool {
        self.tag("files").is_some()
    }

    fn is_repaired(&self) -> bool {
        self.tags.iter().any(|tag| tag == REPAIRED_TAG)
    }
}

/// In the order of their arrival.
pub struct Snapshots(pub Vec<Snapshot>);

impl Snapshots {
    fn files_of(&self, description: &Snapshot) -> Option<&Snapshot> {
        let id = description.tag("files")?;
        let repaired = || self.0.iter().find(|snapshot| snapshot.original.as_deref() == Some(id));
        self.0.iter().find(|snapshot| snapshot.id == id).or_else(repaired)
    }

    fn files_of_copy(&self, copy: &CopySummary) -> anyhow::Result<&Snapshot> {
        let description = self.0.iter().find(|snapshot| snapshot.id == copy.id);
        description
            .and_then(|description| self.files_of(description))
            .context("the copy has been deleted meanwhile")
    }

    pub fn copies(&self) -> Vec<CopySummary> {
        let summarize = |description: &Snapshot| {
            Some(CopySummary {
                is_damaged: self.files_of(description)?.is_repaired() || description.is_repaired(),
                name: description.tag("copy").filter(|name| is_copy_name(name))?.to_owned(),
                id: description.id.clone(),
                size_bytes: description.number("size"),
                added_bytes: description.number("added"),
                missing: description.number("missing")?,
            })
        };
        self.0.iter().filter_map(summarize).collect()
    }

    /// The ids of the snapshots of `deleted`, and of those that an interruption has left before the newest copy.
    fn obsolete_with(&self, deleted: &[CopySummary]) -> Vec<&str> {
        let mut kept = self.copies();
        let newest = self.0.iter().rposition(Snapshot::is_description).map_or(0, |index| index + 1);
        kept.retain(|copy| deleted.iter().all(|other| other.id != copy.id));
        let is_part_of = |id: &str, copy: &CopySummary| {
            copy.id == id || self.files_of_copy(copy).is_ok_and(|files| files.id == id)
        };
        let ids = self.0[..newest].iter().map(|snapshot| snapshot.id.as_str());
        ids.filter(|id| !kept.iter().any(|copy| is_part_of(id, copy))).collect()
    }
}

pub struct Repository {
    pub restic: Restic,
    /// The hosts whose locks may be removed at once.
    pub fenced_hosts: Vec<String>,
}

impl Repository {
    pub fn new(restic: Restic) -> Repository {
        Repository { restic, fenced_hosts: Vec::new() }
    }

    pub fn snapshots(&self) -> anyhow::Result<Snapshots> {
        let json = self.restic.query(&["snapshots", "--json", "--host", HOST])?;
        let mut snapshots: Vec<Snapshot> =
            serde_json::from_str(&json).context("restic has printed no list of snapshots")?;
        snapshots.retain(|snapshot| snapshot.number("arrival").is_some());
        snapshots.sort_by_key(|snapshot| (snapshot.number("arrival"), snapshot.is_description()));
        Ok(Snapshots(snapshots))
    }

    /// Runs a long command that takes a lock.
    pub fn run_locking(
        &self,
        activity: &str,
        command: impl Fn() -> anyhow::Result<Program>,
    ) -> anyhow::Result<Finished> {
        run_unlocked(&self.restic, &self.fenced_hosts, || follow(command()?, activity))
    }

    /// Like [`Repository::run_locking`], for a command that must succeed.
    pub fn change(&self, activity: &str, arguments: &[&str]) -> CommandResult {
        self.restic
            .succeeded(self.run_locking(activity, || self.restic.command(arguments))?)
            .map(drop)
    }

    pub fn delete(&self, copies: &[CopySummary]) -> CommandResult {
        let snapshots = self.snapshots()?;
        self.change(
            "deleting copies",
            &[&["forget"], &snapshots.obsolete_with(copies)[..]].concat(),
        )?;
        if self.copies()?.iter().any(|left| copies.iter().any(|copy| copy.id == left.id)) {
            bail!(
                "the target refuses to delete copies. If it is meant to, run `holdfast backup set` again"
            );
        }
        self.change("freeing their space", &["prune"])
    }

    /// Restores `paths`, or without any all files. An earlier, interrupted call is continued.
    pub fn restore(
        &self,
        copy: &CopySummary,
        paths: &[String],
        into: &Path,
    ) -> anyhow::Result<Finished> {
        let snapshots = self.snapshots()?;
        let files = &snapshots.files_of_copy(copy)?.id;
        let options =
            ["restore", files, "--json", "--no-lock", "--sparse", "--overwrite=if-changed"];
        let mut restore = self.restic.command(&options)?.arg("--target").arg(into);
        if paths.iter().any(|path| !path.is_empty()) {
            restore = restore
                .arg("--include-file=/dev/stdin")
                .input(&pattern_file(Path::new("/"), paths))?;
        }
        follow(restore, "fetching")
    }
}

impl CopyReader for Repository {
    fn copies(&self) -> anyhow::Result<Vec<CopySummary>> {
        Ok(self.snapshots()?.copies())
    }

    fn description(&self, copy: &CopySummary) -> anyhow::Result<Description> {
        let dump = self.restic.command(&["dump", "--no-lock", &copy.id, DESCRIPTION_FILE])?;
        Description::parse(&dump.spawn("restic", Stdio::piped(), Stdio::piped())?.exchange(b"")?)
    }

    fn fetch_paths(&self, copy: &CopySummary, paths: &[String], into: &Path) -> CommandResult {
        self.restic.succeeded(self.restore(copy, paths, into)?)?;
        // restic takes a pattern without a match for a success.
        match paths.iter().find(|path| path_on_host(into, path).symlink_metadata().is_err()) {
            Some(path) => bail!("the copy has no /{}. Mind the case of the names", printable(path)),
            None => Ok(()),
        }
    }

    fn fetch_volume(
        &self,
        copy: &CopySummary,
        manifest: &Manifest,
        volume: &Path,
        progress: &Path,
    ) -> CommandResult {
        let begun = progress.join(&copy.id);
        if !begun.exists() {
            empty_volume(volume)?;
            for earlier in entry_names(progress, &|_| false)? {
                let earlier = progress.join(earlier);
                if earlier.is_file() {
                    fs::remove_file(earlier)?;
                }
            }
            // A size limit on btrfs needs a subvolume.
            for part in manifest.parts.iter().skip(1).filter(|_| subvolumes::is_on_btrfs(volume)) {
                let path = path_on_host(volume, &part.path);
                fs::create_dir_all(parent_of(&path))?;
                subvolumes::create(&path)?;
            }
            File::create(&begun)?;
        }
        self.restic.succeeded(self.restore(copy, &[], volume)?)?;
        let volume = File::open(volume)?;
        Ok(manifest.root.iter().try_for_each(|root| root.write(&volume))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(id: &str, files: Option<&str>) -> Snapshot {
        let mut tags = vec!["copy=2027-01-01_00.00.00".to_owned(), "missing=0".to_owned()];
        tags.extend(files.map(|files| format!("files={files}")));
        Snapshot { id: id.to_owned(), original: None, tags }
    }

    #[test]
    fn files_without_a_description_are_no_copy_and_stay_only_until_the_next_one() {
        let ids = [
            ("a", None),
            ("A", Some("a")),
            ("cut", None),
            ("b", None),
            ("B", Some("b")),
            ("running", None),
        ];
        let snapshots = Snapshots(ids.map(|(id, files)| snapshot(id, files)).into());
        let copies = snapshots.copies();
        assert_eq!(copies.iter().map(|copy| &copy.id).collect::<Vec<_>>(), ["A", "B"]);
        assert_eq!(snapshots.obsolete_with(&copies[..1]), ["a", "A", "cut"]);
    }
}
