//! Each profile is applied to a local directory, which shows the system calls that the profile causes.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use holdfast_proto::types::VolumeId;
use holdfast_system::mounts::MountTable;
use tempfile::TempDir;

use super::super::file::{self, LocalFile};
use super::super::volume::{VolumeState, VolumeView};
use super::*;
use crate::{FileRef, OpenAccess, SetTimes, VfsFile, VfsResult, VolumePath};

/// Opens a new file of 7 bytes in a volume that has this profile.
fn open_with(profile: FileSystemProfile, root: &Path) -> VfsResult<LocalFile> {
    fs::write(root.join("file"), "content").unwrap();
    let mut volume =
        VolumeState::open(root, VolumeId(1), VolumeView::Current { snapshots: None }).unwrap();
    volume.profile = profile;
    let volume = Arc::new(volume);
    let path = VolumePath::parse("file").unwrap();
    let (.., key) = volume.handle_at(&path).unwrap().unwrap();
    file::open(&volume, &FileRef { path, key }, OpenAccess::READ_WRITE)
}

fn mount(point: &Path, mount_type: &str, options: &str) -> MountEntry {
    let line = format!("31 22 0:40 / {} rw - {mount_type} host:/files {options}", point.display());
    MountTable::parse_mountinfo(&line).entries()[0].clone()
}

#[test]
fn files_on_nfs_and_ceph_fuse_are_accessed_without_the_page_cache() {
    let scratch = TempDir::new().unwrap();
    for (profile, is_direct) in [
        (FileSystemProfile::Nfs, true),
        (FileSystemProfile::from_fuse_type("fuse.ceph-fuse"), true),
        (FileSystemProfile::CephKernel, false),
        (FileSystemProfile::from_fuse_type("fuse.sshfs"), false),
    ] {
        match open_with(profile, scratch.path()) {
            Ok(opened) => {
                let flags = rustix::fs::fcntl_getfl(opened.fd()).unwrap();
                assert_eq!(flags.contains(OFlags::DIRECT), is_direct, "{profile:?}");
            }
            // Some file systems in memory have no direct access.
            Err(refused) => assert!(is_direct, "{refused}"),
        }
    }
}

#[tokio::test]
async fn times_that_cephfs_cannot_store_are_clamped() {
    let scratch = TempDir::new().unwrap();
    let file = open_with(FileSystemProfile::CephKernel, scratch.path()).unwrap();
    let last = FileTime::from_unix(u32::MAX.into(), 0);
    let ordinary = FileTime::from_unix(1_700_000_000, 500);
    for (requested, stored) in [
        (FileTime::from_unix(-86_400, 500), FileTime::from_unix(0, 0)),
        (ordinary, ordinary),
        (FileTime::from_unix(5_000_000_000, 500), last),
    ] {
        let time = Some(requested);
        let times = SetTimes { creation: time, access: time, write: time, change: time };
        file.set_times(times).await.unwrap();
        let times = file.stat().await.unwrap().times;
        assert_eq!([times.access, times.write], [stored; 2]);
        assert_eq!([times.creation, times.change], [requested; 2], "the node stores these itself");
    }
}

#[tokio::test]
async fn an_allocation_size_that_the_storage_does_not_count_is_stored_with_the_file() {
    const SIZE: u64 = 1 << 20;
    let scratch = TempDir::new().unwrap();
    let file = open_with(FileSystemProfile::CephKernel, scratch.path()).unwrap();
    file.allocate(SIZE).await.unwrap();
    // Releases what the local file system has allocated.
    rustix::fs::ftruncate(file.fd(), 7).unwrap();
    assert_eq!(file.stat().await.unwrap().allocated, SIZE);
    assert_eq!(file.streams().await.unwrap()[0].allocated, SIZE);
    file.set_len(100).await.unwrap();
    assert_eq!(file.stat().await.unwrap().allocated, SIZE, "the file has grown");
    file.set_len(3).await.unwrap();
    assert!(file.stat().await.unwrap().allocated < SIZE, "a truncation releases the space");
}

#[tokio::test]
async fn deleted_files_that_nfs_keeps_are_not_listed() {
    let scratch = TempDir::new().unwrap();
    for name in [".nfs0000000000007edd00000001", ".nfsrc"] {
        fs::write(scratch.path().join(name), "").unwrap();
    }
    for (profile, listed) in [(FileSystemProfile::Nfs, 1), (FileSystemProfile::Other, 2)] {
        let view = VolumeView::Current { snapshots: None };
        let mut volume = VolumeState::open(scratch.path(), VolumeId(1), view).unwrap();
        volume.profile = profile;
        let root = FileRef { path: VolumePath::root(), key: volume.root_key };
        let root = file::open(&Arc::new(volume), &root, OpenAccess::METADATA).unwrap();
        assert_eq!(root.list(None, 10).await.unwrap().entries.len(), listed, "{profile:?}");
    }
}

#[test]
fn an_nfs_mount_needs_its_caches_off_and_its_locks_on_the_server() {
    let inspect =
        |options| FileSystemProfile::Nfs.inspect(Some(&mount(Path::new("/srv"), "nfs4", options)));
    let default = inspect("rw,vers=4.2,hard,local_lock=none");
    assert_eq!(default.problems, ["lookupcache is not none", "actimeo is not 0"]);
    assert!(default.remedy.contains("lookupcache=none,actimeo=0"));
    assert!(inspect("lookupcache=none,acregmax=0,acdirmax=0,local_lock=none").problems.is_empty());
    let local = inspect("lookupcache=none,acregmax=0,acdirmax=0,local_lock=all");
    assert_eq!(local.problems, ["local_lock=all is set"]);
}

#[test]
fn the_caches_of_a_gluster_mount_are_named_with_their_options() {
    let scratch = TempDir::new().unwrap();
    let inspect =
        || FileSystemProfile::Gluster.inspect(Some(&mount(scratch.path(), "fuse.glusterfs", "rw")));
    assert!(inspect().problems.is_empty(), "without .meta nothing is known");

    let meta = scratch.path().join(".meta");
    fs::create_dir_all(meta.join("root")).unwrap();
    fs::create_dir_all(meta.join("graphs/active")).unwrap();
    let describe = |fuse: &str, translator: &str| {
        fs::write(meta.join("root/private"), fuse).unwrap();
        let graph = format!("volume files-x\n    type {translator}\nend-volume\n");
        fs::write(meta.join("graphs/active/volfile"), graph).unwrap();
    };
    describe("direct_io_mode = 0\nentry_timeout = 1.000000\n", "performance/md-cache");
    let report = inspect();
    let expected = [
        "entry-timeout is not 0",
        "direct-io-mode is not enabled",
        "performance.stat-prefetch is on",
    ];
    assert_eq!(report.problems, expected);
    assert!(report.remedy.contains("gluster volume set files performance.quick-read off"));

    describe("direct_io_mode = 1\nentry_timeout = 0.000000\n", "performance/io-threads");
    assert!(inspect().problems.is_empty());
}
