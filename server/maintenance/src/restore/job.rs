//! One restore on its volume: its record, and its directories in the volume's root and in subvolumes.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::{Clock, RandomSource};
use holdfast_host::random::HostRandom;
use holdfast_system::schedule;
use holdfast_terminal::CommandResult;
use holdfast_vfs::RestoreId;
use holdfast_vfs::local::restore::{RestoreDirectory, RestorePhase, open_directory, stat_entry};
use holdfast_vfs::name_rules::{RESTORES_DIRECTORY, STAGING_DIRECTORY};
use rustix::fs::{AtFlags, Mode};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::tree::content::Owner;
use crate::tree::removal::remove_entry;
use crate::tree::walk::{in_path, join, split_last};

pub const DAYS_KEPT: u32 = 7;
const DAY: Duration = Duration::from_hours(24);

const RECORD_FILE: &str = "record";
/// In each directory of a restore: the staged files, and those that the node has moved out.
const WORK_DIRECTORY: &str = "work";
/// In the directory at the volume's root: the copy that is fetched from a backup.
pub const FETCHED_DIRECTORY: &str = "fetched";

#[derive(Clone, Serialize, Deserialize)]
pub struct JobRecord {
    /// What is restored, as the administrator has named it.
    pub share: String,
    pub path_in_share: String,
    /// The restored path, from the root of the volume.
    pub path: String,
    /// Where the files come from, such as "snapshot @GMT-…".
    pub source: String,
    /// The id of the job, if the maintenance service runs the restore.
    pub job: Option<String>,
    /// Since the Unix epoch.
    pub began_at: Duration,
    /// The subvolumes in which the restore has a directory, too.
    subvolumes: BTreeSet<String>,
    /// The ids of the restored large streams begin with this.
    pub stream_prefix: u64,
    /// The space of the replaced files. Known once they are in their final place.
    pub kept_bytes: Option<u64>,
    /// Nothing but the replaced files is left.
    pub is_settled: bool,
    /// Days are counted, so that a wrong clock costs at most one of them.
    pub days_left: u32,
    counted_at: Duration,
}

impl JobRecord {
    pub fn new(share: String, path_in_share: String, path: String, source: String) -> JobRecord {
        JobRecord {
            share,
            path_in_share,
            path,
            source,
            job: None,
            began_at: HostClock.wall(),
            subvolumes: BTreeSet::new(),
            stream_prefix: HostRandom.next_u64() | 1 << 63,
            kept_bytes: None,
            is_settled: false,
            days_left: DAYS_KEPT,
            counted_at: HostClock.wall(),
        }
    }

    /// The share, followed by the path in it.
    pub fn subject(&self) -> String {
        join(&self.share, &self.path_in_share).trim_end_matches('/').to_owned()
    }

    pub fn is_count_due(&self) -> bool {
        schedule::is_due(self.counted_at, DAY, HostClock.wall())
    }
}

pub struct Job {
    pub id: RestoreId,
    pub directory: RestoreDirectory,
    pub record: JobRecord,
}

impl Job {
    pub fn create(root: BorrowedFd<'_>, owner: Owner, record: JobRecord) -> anyhow::Result<Job> {
        let create = || {
            let id = RestoreId(HostRandom.next_u64() as u32);
            rustix::fs::mkdirat(
                open_directory(root, RESTORES_DIRECTORY)?,
                id.to_string(),
                Mode::RWXU,
            )?;
            let directory = RestoreDirectory::open(root, id)?;
            owner.take(&directory)?;
            directory.begin()?;
            directory.write(RECORD_FILE, &record)?;
            io::Result::Ok(Job { id, directory, record })
        };
        create().map_err(|error| in_path(RESTORES_DIRECTORY, error))
    }

    /// None without a record: the creation or the removal of the directory is under way, or was interrupted.
    pub fn open(root: BorrowedFd<'_>, id: RestoreId) -> anyhow::Result<Option<Job>> {
        let open = || {
            let directory = RestoreDirectory::open(root, id)?;
            io::Result::Ok(Job { id, record: directory.read(RECORD_FILE)?, directory })
        };
        match open() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some).map_err(|error| in_path(&RestoreDirectory::path(id), error)),
        }
    }

    /// The restores of a volume that have their record.
    pub fn all(root: BorrowedFd<'_>) -> anyhow::Result<Vec<Job>> {
        RestoreDirectory::ids(root)?
            .into_iter()
            .filter_map(|id| Job::open(root, id).transpose())
            .collect()
    }

    pub fn save(&self) -> CommandResult {
        let saved = self.directory.write(RECORD_FILE, &self.record);
        saved.map_err(|error| in_path(&RestoreDirectory::path(self.id), error))
    }

    /// Creates the directory for the files of one part of the plan, and returns it with its path on the volume.
    pub fn create_staging(
        &mut self,
        root: BorrowedFd<'_>,
        subvolume: &str,
        part: usize,
    ) -> anyhow::Result<(OwnedFd, String)> {
        if !subvolume.is_empty() && self.record.subvolumes.insert(subvolume.to_owned()) {
            self.save()?;
        }
        let below = format!("{}/{WORK_DIRECTORY}/{part}", RestoreDirectory::path(self.id));
        let path = join(subvolume, &below);
        let create = || {
            let top = File::from(open_directory(root, subvolume)?);
            let modified = top.metadata()?.modified()?;
            let has_staging = stat_entry(&top, STAGING_DIRECTORY)?.is_some();
            let staging = Owner::of(&self.directory)?.ensure_directory(&top, &below)?;
            // Clients do not see the staging directory, so its creation is no change for them.
            if !has_staging {
                top.set_modified(modified)?;
            }
            io::Result::Ok(staging)
        };
        Ok((create().map_err(|error| in_path(&path, error))?, path))
    }

    /// Removes everything but the record, the plan and the kept files.
    pub fn remove_work(&self, root: BorrowedFd<'_>) -> CommandResult {
        for subvolume in &self.record.subvolumes {
            let staging = match open_directory(root, &join(subvolume, STAGING_DIRECTORY)) {
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => continue,
                opened => opened.map_err(|errno| in_path(subvolume, errno))?,
            };
            let (_, restores_name) = split_last(RESTORES_DIRECTORY);
            let restores = match open_directory(&staging, restores_name) {
                Err(Errno::NOENT) => continue,
                opened => opened?,
            };
            remove_entry(restores.as_fd(), &self.id.to_string())?;
            match rustix::fs::unlinkat(&staging, restores_name, AtFlags::REMOVEDIR) {
                Ok(()) | Err(Errno::NOTEMPTY) => {}
                Err(errno) => return Err(in_path(subvolume, errno)),
            }
        }
        remove_entry(self.directory.as_fd(), WORK_DIRECTORY)?;
        remove_entry(self.directory.as_fd(), FETCHED_DIRECTORY)
    }

    /// The record goes first, so that nobody takes a part of the kept files for all of them.
    pub fn remove(root: BorrowedFd<'_>, id: RestoreId) -> CommandResult {
        let directory = RestoreDirectory::open(root, id)?;
        remove_entry(directory.as_fd(), RECORD_FILE)?;
        rustix::fs::fsync(&directory)?;
        remove_entry(open_directory(root, RESTORES_DIRECTORY)?.as_fd(), &id.to_string())
    }

    pub fn count_day(&mut self) -> CommandResult {
        let now = HostClock.wall();
        if schedule::age(self.record.counted_at, now).is_none() {
            eprintln!(
                "warning: the files that restore {} has replaced have a date in the future, so a clock is or was wrong. \
                 That counts as one of their {DAYS_KEPT} days",
                self.id
            );
        }
        self.record.days_left = self.record.days_left.saturating_sub(1);
        self.record.counted_at = now;
        // The files must be able to expire on a volume that is too full for the record.
        if self.record.days_left == 0 { Ok(()) } else { self.save() }
    }
}

/// Afterwards no node begins to move the files of the restore, unless one has begun already.
pub fn abandon_unless_begun(directory: &RestoreDirectory) -> CommandResult {
    match directory.change_phase(RestorePhase::Staging, RestorePhase::Abandoned) {
        // Stable before the staged files are removed, or a node could move a part of them in.
        Ok(()) => Ok(rustix::fs::fsync(directory)?),
        Err(Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// True if a restore on the volume is unfinished, or has replaced files of which another day has to be counted. Blocks.
pub fn needs_tidying(volume: &Path) -> anyhow::Result<bool> {
    let root = File::open(volume)?;
    for id in RestoreDirectory::ids(root.as_fd())? {
        if Job::open(root.as_fd(), id)?
            .is_none_or(|job| !job.record.is_settled || job.record.is_count_due())
        {
            return Ok(true);
        }
    }
    Ok(false)
}
