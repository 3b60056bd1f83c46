//! Volumes in a directory of this host that are treated as if they were on DRBD.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::VolumeId;

use super::*;
use crate::conformance::{ISSUER, TestVolume};
use crate::local::LocalVolume;
use crate::local::mount_monitor::MountMonitor;
use crate::local::sync_calls;
use crate::local::tests::{ScratchDirectory, backdate, long_ago};
use crate::{ProbeDepth, SnapshotError, VfsError};

fn path_of_file(scratch: &ScratchDirectory) -> PathBuf {
    scratch.path().join(STAGING_DIRECTORY).join(FILE_NAME)
}

/// True if the path was written since the last call.
fn was_written(path: &Path) -> bool {
    let was_written = path.metadata().unwrap().modified().unwrap() != long_ago();
    backdate(path);
    was_written
}

/// `prepare` can break the barrier.
async fn mirrored(scratch: &ScratchDirectory, prepare: fn(&mut MirrorBarrier)) -> TestVolume {
    let state = scratch.volume_state();
    let mut barrier = MirrorBarrier::open(state.staging()).unwrap();
    prepare(&mut barrier);
    state.pool.mount.set(Arc::new(MountMonitor::new(&state, Some(barrier)).unwrap())).unwrap();
    let snapshot_method = Err(SnapshotError::Unsupported);
    let volume =
        LocalVolume { state: Arc::new(state), snapshots: None, snapshot_method, strict: None };
    TestVolume::new(Arc::new(volume)).await
}

#[tokio::test]
async fn every_kind_of_sync_is_followed_by_a_write() {
    let scratch = ScratchDirectory::new();
    let volume = mirrored(&scratch, |_| {}).await;
    let key = volume.create_file(&volume.root, "f", &"x".repeat(BLOCK_SIZE)).await;
    let file = volume.open(&volume.root.child("f", key)).await;
    let block = || Bytes::from(vec![1; BLOCK_SIZE]);
    let path = path_of_file(&scratch);
    backdate(&path);
    file.write_at(0, block(), false).await.unwrap();
    assert!(!was_written(&path), "a write without a sync");
    for write in ["the first stable write", "a later one"] {
        file.write_at(0, block(), true).await.unwrap();
        assert!(was_written(&path), "{write}");
    }
    file.write_unbuffered(0, block()).await.unwrap();
    assert!(was_written(&path), "a direct write");
    file.append_at(BLOCK_SIZE as u64, block(), true).await.unwrap();
    assert!(was_written(&path), "an append");
    file.sync().await.unwrap();
    assert!(was_written(&path), "a flush");
    volume.vfs.sync_dir(ISSUER, &volume.root).await.unwrap();
    assert!(was_written(&path), "the sync of a directory");
    volume.vfs.sync_all_names(ISSUER).await.unwrap();
    assert!(was_written(&path), "the sync of all names");
    assert_eq!(volume.names(&volume.root).await, ["f"]);
    assert_eq!(volume.key(&volume.root, STAGING_DIRECTORY).await, None);
}

#[test]
fn the_write_begins_after_the_sync_has_returned() {
    let scratch = ScratchDirectory::new();
    let state = scratch.volume_state();
    let barrier = MirrorBarrier::open(state.staging()).unwrap();
    let mount = MountMonitor::new(&state, Some(barrier)).unwrap();
    let path = path_of_file(&scratch);
    let job = || sync_calls::fsync(state.root()).map(|()| backdate(&path));
    assert_eq!(mount.guard(job), Ok(()));
    assert!(was_written(&path));
}

#[tokio::test]
async fn a_failed_write_fails_the_sync_and_ends_the_mount() {
    let scratch = ScratchDirectory::new();
    fs::write(scratch.path().join("f"), "").unwrap();
    let refuse_writes = |barrier: &mut MirrorBarrier| {
        let read_only = File::open("/dev/null").unwrap();
        barrier.file = Some(barrier.staging.adopt_sibling(read_only.into()));
    };
    let volume = mirrored(&scratch, refuse_writes).await;
    let key = volume.key(&volume.root, "f").await.unwrap();
    let file = volume.open(&volume.root.child("f", key)).await;
    assert_eq!(file.write_at(0, Bytes::from_static(b"x"), false).await, Ok(()));
    assert_eq!(file.sync().await, Err(VfsError::Unavailable));
    assert!(matches!(volume.vfs.probe(ISSUER, ProbeDepth::Read).await, Err(VfsError::Io { .. })));
}

#[tokio::test]
async fn a_volume_without_room_for_the_file_commits_its_journal_instead() {
    let scratch = ScratchDirectory::new();
    let volume = mirrored(&scratch, |barrier| barrier.file = None).await;
    let staging = scratch.path().join(STAGING_DIRECTORY);
    backdate(&staging);
    volume.vfs.sync_dir(ISSUER, &volume.root).await.unwrap();
    assert!(was_written(&staging));
}

#[test]
fn other_storage_gets_no_file() {
    let scratch = ScratchDirectory::new();
    LocalVolume::open(scratch.path(), VolumeId(7)).unwrap();
    wait_for_mirror(scratch.path()).unwrap();
    assert!(!path_of_file(&scratch).exists());
}

#[test]
fn drbd_is_found_below_other_devices() {
    let sysfs = ScratchDirectory::new();
    for (upper, lower) in [("253:1", "253:0"), ("253:0", "147:3"), ("253:2", "8:1")] {
        let device = sysfs.path().join(format!("dev/block/{upper}/slaves/lower"));
        fs::create_dir_all(&device).unwrap();
        fs::write(device.join("dev"), format!("{lower}\n")).unwrap();
    }
    let found =
        [(147, 0), (253, 1), (253, 2), (8, 1)].map(|device| is_on_drbd(sysfs.path(), device));
    assert_eq!(found, [true, true, false, false]);
}
