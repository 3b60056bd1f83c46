//! Examines this host alone: clocks, the log's disk, and the volumes as far as one node can
//! evaluate them. A node may be running, but is not needed.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::disk::{Disk, LocalDisk};
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::{DataDirectory, is_id_file_missing};
use holdfast_proto::types::VolumeId;
use holdfast_system::mounts::{MountEntry, MountTable};
use holdfast_vfs::local::LocalVolume;
use holdfast_vfs::name_rules::DOCTOR_DIRECTORY;
use holdfast_vfs::{IoIssuer, Vfs};

use super::filesystem;
use super::sync::{self, SyncLimits};
use super::{DoctorFinding, Severity, clock, mac_metadata, space};

/// Examines this host. `is_trial_cluster` is set if no important data depends on the cluster.
/// Storage that loses data is then only a warning.
pub async fn examine(config: &NodeConfig, is_trial_cluster: bool) -> Vec<DoctorFinding> {
    let mut findings = clock::evaluate(&clock::probe(&HostClock).await);
    let mut durable = examine_log(config).await;
    for (id, path) in &config.volumes {
        let is_fenced_by_command = config.fence.requires_command_proof(*id);
        durable.extend(match is_id_file_missing(&config.data_directory, *id, path) {
            true => vec![unmounted_finding(*id, path)],
            false => examine_volume(*id, path, is_fenced_by_command).await,
        });
    }
    if is_trial_cluster {
        durable = durable.into_iter().map(downgrade_for_trial_cluster).collect();
    }
    findings.extend(durable);
    findings
}

/// Turns failures that a trial cluster may have into warnings.
fn downgrade_for_trial_cluster(finding: DoctorFinding) -> DoctorFinding {
    let concerns_durability =
        finding.check.ends_with(": file system") || finding.check.ends_with(": sync");
    if finding.level != Severity::Fail || !concerns_durability {
        return finding;
    }
    let reason = format!("{} (allowed in a trial cluster)", finding.reason);
    DoctorFinding { level: Severity::Warn, reason, ..finding }
}

async fn examine_log(config: &NodeConfig) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    let wal = DataDirectory::at(&config.data_directory).wal();
    // Before "cluster init" the directory does not exist yet. Its nearest existing parent is on the
    // same disk.
    let Some(existing) = wal.ancestors().find(|path| path.is_dir()).map(Path::to_owned) else {
        let finding = DoctorFinding::ok("log: folder", config.data_directory.display().to_string());
        return vec![finding.fail("no part of this path exists", "mount its disk")];
    };
    if existing != wal {
        let finding = DoctorFinding::ok("log: folder", config.data_directory.display().to_string());
        findings.push(finding.warn(
            format!("there is no data directory yet; {} was examined instead", existing.display()),
            "if the node already has one, mount its disk; otherwise `holdfast cluster init` \
             creates it",
        ));
    }
    let mount = mount_of(&existing);
    if let Some(mount) = &mount {
        findings.push(filesystem::evaluate_log(mount));
    }
    let limits = SyncLimits {
        volatile_cache: mount.as_ref().is_some_and(has_volatile_cache),
        election: Some(config.timers.election_max),
    };
    findings.push(examine_sync("log", &existing, &limits).await);
    let free = match LocalDisk::open(&existing) {
        Ok(disk) => disk.free_bytes().await,
        Err(error) => Err(error),
    };
    findings.push(match free {
        Ok(free) => space::evaluate_log(free),
        Err(error) => failed_test("log: space", &existing, &error.to_string()),
    });
    findings
}

/// The finding for an empty mount point. Nothing is tested there, and nothing written.
fn unmounted_finding(id: VolumeId, path: &Path) -> DoctorFinding {
    DoctorFinding::ok(format!("volume {}: needs", id.0), path.display().to_string()).fail(
        "the volume has no volume id file, so this is not the storage that the node has served",
        "mount the storage of this volume; if it is mounted, see `holdfast status`",
    )
}

async fn examine_volume(
    id: VolumeId,
    path: &Path,
    is_fenced_by_command: bool,
) -> Vec<DoctorFinding> {
    let subject = format!("volume {}", id.0);
    let volume = match LocalVolume::open(path, id) {
        Ok(volume) => volume,
        Err(refusal) => {
            let finding =
                DoctorFinding::ok(format!("{subject}: needs"), path.display().to_string());
            return vec![finding.fail(
                refusal.to_string(),
                "mount a file system with user extended attributes (user.*) there (NFS: version \
                 4.2), on Linux 5.6 or later: the node does not start without it",
            )];
        }
    };
    let figure = format!("{}: openat2, extended attributes", path.display());
    let mut findings = vec![DoctorFinding::ok(format!("{subject}: needs"), figure)];
    let mount = mount_of(path);
    if let Some(mount) = &mount {
        findings.push(filesystem::evaluate_volume(&subject, mount, is_fenced_by_command));
    }
    findings.extend(mount.as_ref().and_then(|mount| filesystem::evaluate_watches(&subject, mount)));
    findings.extend(mac_metadata::evaluate(&subject, path, &volume).await);
    let issuer = IoIssuer::default();
    findings.extend(match volume.inspect_mount(issuer).await {
        Ok(report) => filesystem::evaluate_caches(&subject, report),
        Err(error) => Some(failed_test(&format!("{subject}: caches"), path, &error.to_string())),
    });
    let limits = SyncLimits {
        volatile_cache: mount.as_ref().is_some_and(has_volatile_cache),
        election: None,
    };
    findings.push(match volume.doctor_directory(issuer).await {
        Ok(_) => examine_sync(&subject, &path.join(DOCTOR_DIRECTORY), &limits).await,
        Err(error) => failed_test(&format!("{subject}: trial"), path, &error.to_string()),
    });
    findings.push(match volume.statistics(issuer).await {
        Ok(sizes) => space::evaluate_volume(&subject, sizes.available, sizes.total),
        Err(error) => failed_test(&format!("{subject}: space"), path, &error.to_string()),
    });
    findings
}

/// Tests syncs in a new directory, so that no existing file can be replaced.
async fn examine_sync(subject: &str, directory: &Path, limits: &SyncLimits) -> DoctorFinding {
    let scratch_dir = directory.join(format!("doctor-{}", std::process::id()));
    match measure_sync_in(&scratch_dir).await {
        Ok(measurement) => sync::evaluate(subject, &measurement, limits),
        Err(error) => failed_test(&format!("{subject}: trial"), &scratch_dir, &error.to_string()),
    }
}

async fn measure_sync_in(scratch_dir: &Path) -> io::Result<sync::SyncMeasurement> {
    fs::create_dir(scratch_dir)?;
    let measurement = match LocalDisk::open(scratch_dir) {
        Ok(disk) => sync::probe(&disk, &HostClock).await,
        Err(error) => Err(error),
    };
    fs::remove_dir(scratch_dir)?;
    measurement
}

fn failed_test(check: &str, path: &Path, why: &str) -> DoctorFinding {
    DoctorFinding::ok(check, path.display().to_string()).fail(
        format!("the test failed: {why}"),
        "run this as the user who runs the node, and check the disk",
    )
}

/// The mount that contains a path; none if the kernel's list does not show it.
fn mount_of(path: &Path) -> Option<MountEntry> {
    let path: PathBuf = path.canonicalize().ok()?;
    MountTable::mounted().ok()?.entry_containing(&path).cloned()
}

/// True if the block device reports a volatile write cache. A partition uses the queue of its disk.
fn has_volatile_cache(mount: &MountEntry) -> bool {
    let (major, minor) = mount.device;
    let device = format!("/sys/dev/block/{major}:{minor}");
    let read = |queue: &str| fs::read_to_string(format!("{device}/{queue}/write_cache")).ok();
    let write_cache = read("queue").or_else(|| read("../queue"));
    write_cache.is_some_and(|cache| cache.trim() == "write back")
}

/// Timeout for a reply of the cluster that does not wait for storage, by the number of its nodes.
pub fn reply_timeout(config: &NodeConfig) -> Duration {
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
        assert_eq!(missing.level, Severity::Fail);
    }

    #[tokio::test]
    async fn a_volume_that_is_not_there_fails() {
        let scratch = TempDir::new().unwrap();
        let found = examine_volume(VolumeId(3), &scratch.path().join("missing"), false).await;
        assert_eq!(found.len(), 1);
        assert_eq!((found[0].check.as_str(), found[0].level), ("volume 3: needs", Severity::Fail));
        let found = examine_volume(VolumeId(3), scratch.path(), false).await;
        assert_eq!(found[0].level, Severity::Ok, "{found:?}");
        assert!(found.iter().any(|finding| finding.check == "volume 3: sync"), "{found:?}");
    }

    #[test]
    fn in_trial_clusters_only_durability_failures_are_warnings() {
        let fails = |check: &str| {
            downgrade_for_trial_cluster(DoctorFinding::ok(check, "").fail("a", "b")).level
        };
        assert_eq!(fails("log: file system"), Severity::Warn);
        assert_eq!(fails("volume 1: sync"), Severity::Warn);
        assert_eq!(fails("log: space"), Severity::Fail);
        assert_eq!(fails("volume 1: data"), Severity::Fail);
    }
}
