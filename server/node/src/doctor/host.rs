//! Examines this host alone: clocks, the log's disk, and the volumes as far as one node can judge
//! them. A node may be running, but is not needed.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use holdfast_cluster::disk::{Disk, LocalDisk};
use holdfast_host::clock::HostClock;
use holdfast_host::config::NodeConfig;
use holdfast_host::folder::{NodeFolder, lacks_mark};
use holdfast_proto::types::VolumeId;
use holdfast_vfs::local::LocalVolume;
use holdfast_vfs::name_rules::TRIAL_FOLDER;
use holdfast_vfs::{Issuer, Vfs};

use super::filesystem::{self, Mount};
use super::sync::{self, SyncLimits};
use super::{Finding, Level, clock, mac_metadata, space};

const MOUNTS: &str = "/proc/self/mountinfo";

/// Examines this host. `trials` is set if no important data depends on the cluster. Storage that
/// loses data is then only a warning.
pub async fn examine(config: &NodeConfig, trials: bool) -> Vec<Finding> {
    let mut findings = clock::judge(&clock::probe(&HostClock).await);
    let mut durable = examine_log(config).await;
    for (id, path) in &config.volumes {
        let by_command = config.fence.demands_command(*id);
        durable.extend(match lacks_mark(&config.folder, *id, path) {
            true => vec![unmounted(*id, path)],
            false => examine_volume(*id, path, by_command).await,
        });
    }
    if trials {
        durable = durable.into_iter().map(for_trials).collect();
    }
    findings.extend(durable);
    findings
}

/// Turns failures that a trial cluster may have into warnings.
fn for_trials(finding: Finding) -> Finding {
    let forgets = finding.check.ends_with(": file system") || finding.check.ends_with(": sync");
    if finding.level != Level::Fail || !forgets {
        return finding;
    }
    let reason = format!("{} (allowed in a trial cluster)", finding.reason);
    Finding { level: Level::Warn, reason, ..finding }
}

async fn examine_log(config: &NodeConfig) -> Vec<Finding> {
    let mut findings = Vec::new();
    let wal = NodeFolder::at(&config.folder).wal();
    // Before «cluster init» the folder does not exist yet. Its nearest existing parent is on the
    // same disk.
    let Some(there) = wal.ancestors().find(|path| path.is_dir()).map(Path::to_owned) else {
        let finding = Finding::ok("log: folder", config.folder.display().to_string());
        return vec![finding.fail("no part of this path exists", "mount its disk")];
    };
    if there != wal {
        let finding = Finding::ok("log: folder", config.folder.display().to_string());
        findings.push(finding.warn(
            format!("there is no data directory yet; {} was examined instead", there.display()),
            "if the node already has one, mount its disk; otherwise «holdfast cluster init» \
             creates it",
        ));
    }
    let mount = mount_of(&there);
    if let Some(mount) = &mount {
        findings.push(filesystem::judge_log(mount));
    }
    let limits = SyncLimits {
        volatile_cache: mount.as_ref().is_some_and(has_volatile_cache),
        election: Some(config.timers.election_max),
    };
    findings.push(examine_sync("log", &there, &limits).await);
    let free = match LocalDisk::open(&there) {
        Ok(disk) => disk.free().await,
        Err(error) => Err(error),
    };
    findings.push(match free {
        Ok(free) => space::judge_log(free),
        Err(error) => refused("log: space", &there, &error.to_string()),
    });
    findings
}

/// The finding for an empty mount point. Nothing is tested there, and nothing written.
fn unmounted(id: VolumeId, path: &Path) -> Finding {
    Finding::ok(format!("volume {}: needs", id.0), path.display().to_string()).fail(
        "the volume has no mark, so this is not the storage that the node has served",
        "mount the storage of this volume; if it is mounted, see «holdfast status»",
    )
}

async fn examine_volume(id: VolumeId, path: &Path, by_command: bool) -> Vec<Finding> {
    let what = format!("volume {}", id.0);
    let volume = match LocalVolume::open(path, id) {
        Ok(volume) => volume,
        Err(refusal) => {
            let finding = Finding::ok(format!("{what}: needs"), path.display().to_string());
            return vec![finding.fail(
                refusal.to_string(),
                "mount a file system with user extended attributes (user.*) there (NFS: version \
                 4.2), on Linux 5.6 or later: the node does not start without it",
            )];
        }
    };
    let shown = format!("{}: openat2, extended attributes", path.display());
    let mut findings = vec![Finding::ok(format!("{what}: needs"), shown)];
    let mount = mount_of(path);
    if let Some(mount) = &mount {
        findings.push(filesystem::judge_volume(&what, mount, by_command));
    }
    findings.extend(mount.as_ref().and_then(|mount| filesystem::judge_watches(&what, mount)));
    findings.extend(mac_metadata::judge(&what, path, &volume).await);
    let by = Issuer::default();
    findings.extend(match volume.inspect_mount(by).await {
        Ok(report) => filesystem::judge_caches(&what, report),
        Err(error) => Some(refused(&format!("{what}: caches"), path, &error.to_string())),
    });
    let limits = SyncLimits {
        volatile_cache: mount.as_ref().is_some_and(has_volatile_cache),
        election: None,
    };
    findings.push(match volume.trial_folder(by).await {
        Ok(_) => examine_sync(&what, &path.join(TRIAL_FOLDER), &limits).await,
        Err(error) => refused(&format!("{what}: trial"), path, &error.to_string()),
    });
    findings.push(match volume.statistics(by).await {
        Ok(sizes) => space::judge_volume(&what, sizes.available, sizes.total),
        Err(error) => refused(&format!("{what}: space"), path, &error.to_string()),
    });
    findings
}

/// Tests syncs in a new folder, so that no existing file can be replaced.
async fn examine_sync(what: &str, folder: &Path, limits: &SyncLimits) -> Finding {
    let own = folder.join(format!("doctor-{}", std::process::id()));
    match sync_in(&own).await {
        Ok(figures) => sync::judge(what, &figures, limits),
        Err(error) => refused(&format!("{what}: trial"), &own, &error.to_string()),
    }
}

async fn sync_in(own: &Path) -> io::Result<sync::SyncFigures> {
    fs::create_dir(own)?;
    let figures = match LocalDisk::open(own) {
        Ok(disk) => sync::probe(&disk, &HostClock).await,
        Err(error) => Err(error),
    };
    fs::remove_dir(own)?;
    figures
}

fn refused(check: &str, path: &Path, why: &str) -> Finding {
    Finding::ok(check, path.display().to_string()).fail(
        format!("the test failed: {why}"),
        "run this as the user who runs the node, and check the disk",
    )
}

/// The mount that contains a path; none if the kernel's list does not show it.
fn mount_of(path: &Path) -> Option<Mount> {
    let path: PathBuf = path.canonicalize().ok()?;
    filesystem::mount_of(&fs::read_to_string(MOUNTS).ok()?, &path)
}

/// True if the block device reports a volatile write cache. A partition uses the queue of its disk.
fn has_volatile_cache(mount: &Mount) -> bool {
    let (major, minor) = mount.device;
    let device = format!("/sys/dev/block/{major}:{minor}");
    let read = |queue: &str| fs::read_to_string(format!("{device}/{queue}/write_cache")).ok();
    let told = read("queue").or_else(|| read("../queue"));
    told.is_some_and(|cache| cache.trim() == "write back")
}

/// Timeout for an answer of the cluster that does not wait for storage, by the number of its nodes.
pub fn answer_wait(config: &NodeConfig) -> Duration {
    Duration::from_secs(30) * u32::try_from(config.peers.len() + 1).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[tokio::test]
    async fn measuring_syncs_leaves_the_directory_unchanged() {
        let scratch = TempDir::new().unwrap();
        let limits = SyncLimits { volatile_cache: false, election: None };
        let finding = examine_sync("log", scratch.path(), &limits).await;
        assert!(finding.figure.contains("median"), "{finding:?}");
        assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);
        let missing = examine_sync("log", &scratch.path().join("missing"), &limits).await;
        assert_eq!(missing.level, Level::Fail);
    }

    #[tokio::test]
    async fn a_volume_that_is_not_there_fails() {
        let scratch = TempDir::new().unwrap();
        let found = examine_volume(VolumeId(3), &scratch.path().join("missing"), false).await;
        assert_eq!(found.len(), 1);
        assert_eq!((found[0].check.as_str(), found[0].level), ("volume 3: needs", Level::Fail));
        let found = examine_volume(VolumeId(3), scratch.path(), false).await;
        assert_eq!(found[0].level, Level::Ok, "{found:?}");
        assert!(found.iter().any(|finding| finding.check == "volume 3: sync"), "{found:?}");
    }

    #[test]
    fn in_trial_clusters_only_durability_failures_are_warnings() {
        let fails = |check: &str| for_trials(Finding::ok(check, "").fail("a", "b")).level;
        assert_eq!(fails("log: file system"), Level::Warn);
        assert_eq!(fails("volume 1: sync"), Level::Warn);
        assert_eq!(fails("log: space"), Level::Fail);
        assert_eq!(fails("volume 1: data"), Level::Fail);
    }
}
