//! The jobs that find what takes the space of a volume: its shares, recycle bins, snapshots and replaced files, and single folders.

use std::cmp::Reverse;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;

use holdfast_admin::pb;
use holdfast_node::recycle_bin;
use holdfast_proto::fsctl::srv_enumerate_snapshots::token;
use holdfast_proto::types::FileTime;
use holdfast_vfs::name_rules::BACKUP_DIRECTORY;
use parking_lot::Mutex;

use super::browse::Folder;
use super::meter::{Meter, Method};
use super::shares::{find_share_on, parse_path, path_on_volume};
use crate::local_node::{LocalHost, connect};
use crate::restore::{HiddenNames, list_replaced};
use crate::tree::walk::{join, split_last};
use crate::volume_job::ServedVolume;

/// The beginning of the names of the backup's snapshots.
pub const BACKUP_SNAPSHOT_PREFIX: &str = "backup";
/// Folders in one reply.
const FOLDERS_MAX: usize = 100;

/// A measurement in progress. A pass holds the locks only between two of its sizes.
struct Survey {
    job: pb::MeasureSpaceJob,
    shares: Vec<pb::Share>,
    /// For each snapshot of `usage`, the paths on the volume that hold its data.
    snapshot_trees: Mutex<Vec<Vec<String>>>,
    usage: Mutex<pb::SpaceUsage>,
}

pub async fn measure_space(
    host: &LocalHost,
    volume: u64,
    job: pb::MeasureSpaceJob,
) -> anyhow::Result<pb::SpaceUsage> {
    let mut client = connect(&host.config).await?;
    let mut shares = if job.shares { client.shares().await? } else { Vec::new() };
    shares.retain(|share| share.volume == volume);
    let unmeasured =
        |share: &pb::Share| pb::ShareSpace { share: share.name.clone(), ..Default::default() };
    let usage =
        pb::SpaceUsage { shares: shares.iter().map(unmeasured).collect(), ..Default::default() };
    let survey = Arc::new(Survey {
        job,
        shares,
        snapshot_trees: Mutex::default(),
        usage: Mutex::new(usage),
    });
    if job.snapshots {
        for snapshot in client.list_snapshots().await?.snapshots {
            if snapshot.volume == volume && snapshot.status == "ready" {
                survey.add_snapshot(snapshot.name, false, vec![snapshot.path]);
            }
        }
    }
    let meter = Meter::new(&host.config, volume);
    let shared = Arc::clone(&survey);
    let is_complete =
        meter.run(job.walk_millis, move |meter, method| shared.pass(meter, method)).await?;
    let usage = survey.usage.lock().clone();
    Ok(pb::SpaceUsage { failures: meter.failures(), is_complete, ..usage })
}

impl Survey {
    fn pass(&self, meter: &Meter, method: Method) {
        if method == Method::Quota {
            self.measure_volume(meter);
            if self.job.snapshots {
                self.add_snapshots_of_backup(meter);
            }
        }
        self.measure_shares(meter, method);
        let snapshot_trees = self.snapshot_trees.lock().clone();
        for (index, trees) in snapshot_trees.iter().enumerate() {
            if self.usage.lock().snapshots[index].frees_bytes.is_none() {
                let frees = trees.iter().map(|tree| meter.exclusive(method, tree)).sum();
                self.usage.lock().snapshots[index].frees_bytes = frees;
            }
        }
    }

    fn measure_volume(&self, meter: &Meter) {
        meter.at("", |root, _| {
            let root = File::open(root)?;
            let space = rustix::fs::fstatvfs(&root)?;
            let replaced = list_replaced(root.as_fd(), meter.volume).map_err(io::Error::other);
            let mut usage = self.usage.lock();
            usage.total_bytes = space.f_blocks * space.f_frsize;
            usage.available_bytes = space.f_bavail * space.f_frsize;
            usage.replaced_bytes = replaced?.iter().filter_map(|files| files.bytes).sum();
            Ok(())
        });
    }

    /// Recycle bins come first, because they are smaller.
    fn measure_shares(&self, meter: &Meter, method: Method) {
        let known = self.usage.lock().shares.clone();
        for (index, share) in self.shares.iter().enumerate() {
            let has_bin = share.policy.as_ref().is_some_and(|policy| policy.recycle_days.is_some());
            if known[index].recycled_bytes.is_none() && (method == Method::Walk || has_bin) {
                // A bin that was switched off keeps its files.
                let recycled =
                    recycled_bytes(meter, method, share).filter(|bytes| *bytes > 0 || has_bin);
                self.usage.lock().shares[index].recycled_bytes = recycled;
            }
        }
        for (index, share) in self.shares.iter().enumerate() {
            if known[index].used_bytes.is_none() {
                let path = path_on_volume(share, "");
                let has_homes = self.shares.iter().any(|other| {
                    path_on_volume(other, "") == path
                        && other.policy.as_ref().is_some_and(|policy| policy.home_directories)
                });
                let used = if has_homes {
                    meter.used_with_homes(method, &path)
                } else {
                    meter.used(method, &path)
                };
                self.usage.lock().shares[index].used_bytes = used;
            }
        }
    }

    fn add_snapshot(&self, name: String, is_of_backup: bool, trees: Vec<String>) {
        self.snapshot_trees.lock().push(trees);
        self.usage.lock().snapshots.push(pb::SnapshotSpace {
            name,
            is_of_backup,
            frees_bytes: None,
        });
    }

    /// A backup takes a snapshot of each subvolume, and names it by the subvolume's id and the backup's time in microseconds.
    fn add_snapshots_of_backup(&self, meter: &Meter) {
        let time_of = |path: &str| {
            let (id, micros) = split_last(path).1.split_once('-')?;
            id.parse::<u64>().ok().and(micros.parse::<i64>().ok())
        };
        let mut trees = meter.subdirectories(BACKUP_DIRECTORY).unwrap_or_default();
        trees.retain(|path| time_of(path).is_some());
        // The snapshot of a subvolume without changes has the time of an earlier backup.
        if let Some(micros) = trees.iter().filter_map(|path| time_of(path)).max() {
            let time = token(FileTime::from_unix(micros / 1_000_000, 0));
            self.add_snapshot(format!("{BACKUP_SNAPSHOT_PREFIX}{time}"), true, trees);
        }
    }
}

fn recycled_bytes(meter: &Meter, method: Method, share: &pb::Share) -> Option<u64> {
    let path = path_on_volume(share, "");
    let roots = match share.policy.as_ref().is_some_and(|policy| policy.home_directories) {
        true => meter.subdirectories(&path)?,
        false => vec![path],
    };
    roots.iter().map(|root| meter.used(method, &join(root, recycle_bin::DIRECTORY_NAME))).sum()
}

pub async fn measure_folders(
    host: &LocalHost,
    volume: &ServedVolume,
    job: &pb::MeasureFoldersJob,
) -> anyhow::Result<pb::FolderSizes> {
    let share = find_share_on(&mut connect(&host.config).await?, &job.share, volume.id).await?;
    let hidden = HiddenNames::of(&host.config, volume);
    let path = path_on_volume(&share, parse_path(&job.path)?.as_str());
    let parent = Folder::open(File::open(&volume.root)?.as_fd(), &path, &hidden)?;
    let mut folders = Vec::new();
    for name in parent.names(&hidden)? {
        let entry = parent.entry(name)?.filter(|entry| entry.is_directory);
        folders.extend(entry.map(|entry| pb::FolderSize { name: entry.name, bytes: None }));
    }
    let folders = Arc::new(Mutex::new(folders));
    let shared = Arc::clone(&folders);
    let parent = parent.path;
    let pass = move |meter: &Meter, method: Method| {
        let known = shared.lock().clone();
        for (index, folder) in known.iter().enumerate().filter(|(_, folder)| folder.bytes.is_none())
        {
            let bytes = meter.used(method, &join(&parent, &folder.name));
            shared.lock()[index].bytes = bytes;
        }
    };
    let meter = Meter::new(&host.config, volume.id);
    let is_complete = meter.run(Some(job.walk_millis), pass).await?;
    let mut folders = folders.lock().clone();
    folders.sort_by_key(|folder| Reverse(folder.bytes));
    let omitted = folders.len().saturating_sub(FOLDERS_MAX) as u64;
    folders.truncate(FOLDERS_MAX);
    Ok(pb::FolderSizes { folders, omitted, failures: meter.failures(), is_complete })
}
