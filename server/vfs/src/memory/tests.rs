//! Conformance tests of the volume in memory, and tests of what only this volume can do: operations
//! that outlive their issuer, fences and power cuts.

use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_proto::types::{
    FileAttributes, FileKey, FileTime, Incarnation, NodeId, OpenId, VolumeId,
};
use parking_lot::Mutex;

use super::{
    ApplyFn, DropReason, ImmediateEnvironment, MemoryVolume, QueuedEnvironment, StorageEnvironment,
    StorageLatency, StorageObserver, StorageOperation, SubmittedOperation,
};
use crate::conformance::{ISSUER, TestVolume, conformance_suite, entry_ref};
use crate::{
    CreateParams, FileKind, IntentMarker, IoIssuer, OpenAccess, RenameMode, Vfs, VfsError,
};

fn volume() -> (Arc<dyn Vfs>, ()) {
    (Arc::new(MemoryVolume::new(VolumeId(7))), ())
}

conformance_suite!(super::volume());

/// An environment that holds changes back until they are released.
#[derive(Default)]
struct PausingEnvironment {
    clock: ImmediateEnvironment,
    held: Mutex<Option<Vec<ApplyFn>>>,
}

impl PausingEnvironment {
    fn hold(&self) {
        *self.held.lock() = Some(Vec::new());
    }

    fn release(&self) {
        let held = self.held.lock().take();
        for apply in held.into_iter().flatten() {
            apply();
        }
    }
}

impl StorageEnvironment for PausingEnvironment {
    fn now(&self) -> FileTime {
        self.clock.now()
    }

    fn submit(&self, operation: &SubmittedOperation, apply: ApplyFn) -> BoxFuture<'static, ()> {
        let mut held = self.held.lock();
        match &mut *held {
            Some(held) if operation.operation.is_change() => {
                held.push(apply);
                Box::pin(std::future::pending())
            }
            _ => {
                drop(held);
                self.clock.submit(operation, apply)
            }
        }
    }
}

/// Starts an operation and drops it, like a node that fails.
fn start_and_drop<T>(operation: impl Future<Output = T>) {
    let mut operation = std::pin::pin!(operation);
    assert!(operation.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
}

#[derive(Default)]
struct OperationRecorder(Mutex<Vec<String>>);

impl StorageObserver for OperationRecorder {
    fn applied(
        &self,
        operation: &SubmittedOperation,
        result: Result<(), &VfsError>,
        _at: FileTime,
    ) {
        if operation.operation.is_change() {
            let open = operation.issuer.open.map(|open| open.1);
            self.0.lock().push(format!("{:?} {open:?} {result:?}", operation.issuer.incarnation));
        }
    }

    fn dropped(&self, operation: &SubmittedOperation, reason: DropReason, _at: FileTime) {
        self.0.lock().push(format!("{:?} dropped {reason:?}", operation.issuer.incarnation));
    }
}

#[tokio::test]
async fn an_operation_outlives_its_issuer_until_it_is_fenced() {
    let environment = Arc::new(PausingEnvironment::default());
    let volume = MemoryVolume::with_environment(VolumeId(1), 1 << 30, environment.clone());
    let control = volume.control();
    let fixture = TestVolume::new(Arc::new(volume.clone())).await;
    let key = fixture.create_file(&fixture.root, "a", "....").await;
    let location = fixture.root.child("a", key);
    let recorder = Arc::new(OperationRecorder::default());
    control.observe(recorder.clone());
    let old = Incarnation(3);
    let new = Incarnation(4);
    let issuer = |incarnation| IoIssuer::node(NodeId(2), incarnation).for_open(OpenId(9), 5);
    for incarnation in [old, new] {
        let file =
            volume.open(issuer(incarnation), &location, OpenAccess::READ_WRITE).await.unwrap();
        environment.hold();
        start_and_drop(file.write_at(0, Bytes::from_static(b"late"), true));
        drop(file);
        assert_eq!(control.in_flight(NodeId(2), incarnation), 1);
        assert_eq!(fixture.content(&location).await, "....");
        control.fence(NodeId(2), old);
        environment.release();
        assert_eq!(control.in_flight(NodeId(2), incarnation), 0);
    }
    assert_eq!(fixture.content(&location).await, "late");
    assert_eq!(*recorder.0.lock(), ["i3 dropped Fenced", "i4 Some(5) Ok(())"]);
    let counters = control.counters();
    assert_eq!((counters.refused_zombies, counters.refused_zombie_changes), (1, 1));
    let refused = volume.open(issuer(old), &location, OpenAccess::READ).await;
    assert_eq!(refused.map(|file| file.key()), Err(VfsError::Fenced));
}

#[tokio::test]
async fn a_host_loses_the_writes_that_nobody_has_synced_or_recalled() {
    let volume = MemoryVolume::new(VolumeId(1));
    let control = volume.control();
    let fixture = TestVolume::new(Arc::new(volume.clone())).await;
    let key = fixture.create_file(&fixture.root, "a", "old").await;
    let location = fixture.root.child("a", key);
    control.enable_host_caches();
    let writer = IoIssuer::node(NodeId(2), Incarnation(1));
    let reader = IoIssuer::node(NodeId(3), Incarnation(1));
    let file = volume.open(writer, &location, OpenAccess::READ_WRITE).await.unwrap();
    let write = |text: &'static str| file.write_at(0, Bytes::from(text), false);
    let content_after_power_cut = |host| {
        control.lose_cache(host, || false);
        String::from_utf8(control.content(key, false).unwrap()).unwrap()
    };
    write("lost").await.unwrap();
    volume.stat(writer, &location).await.unwrap();
    assert_eq!(content_after_power_cut(reader.node), "lost");
    assert_eq!(content_after_power_cut(writer.node), "old");
    write("synced").await.unwrap();
    file.sync().await.unwrap();
    assert_eq!(content_after_power_cut(writer.node), "synced");
    write("recalled").await.unwrap();
    assert_eq!(volume.stat(reader, &location).await.unwrap().len, 8);
    assert_eq!(content_after_power_cut(writer.node), "recalled");
}

#[tokio::test]
async fn a_power_cut_undoes_unsynced_changes() {
    let volume = MemoryVolume::new(VolumeId(1));
    let control = volume.control();
    let fixture = TestVolume::new(Arc::new(volume)).await;
    let root = &fixture.root;
    let key = fixture.create_file(root, "kept", "first").await;
    let location = root.child("kept", key);
    let file = fixture.open(&location).await;
    file.sync().await.unwrap();
    fixture.vfs.sync_dir(ISSUER, root).await.unwrap();
    file.write_at(0, Bytes::from_static(b"SECOND"), false).await.unwrap();
    fixture.create_file(root, "lost", "x").await;
    let from = entry_ref(root, "kept", key);
    fixture.vfs.rename(ISSUER, from, root, "moved", RenameMode::NeverReplace).await.unwrap();
    assert_eq!(control.content(key, true).unwrap(), b"first");
    control.power_cut(|| false);
    assert_eq!(file.stat().await, Err(VfsError::Unavailable));
    drop(file);
    assert_eq!(fixture.names(root).await, ["kept"]);
    assert_eq!(fixture.content(&location).await, "first");
    // A power cut may also lose nothing.
    fixture.open(&location).await.write_at(0, Bytes::from_static(b"SECOND"), false).await.unwrap();
    fixture.vfs.rename(ISSUER, from, root, "moved", RenameMode::NeverReplace).await.unwrap();
    control.power_cut(|| true);
    assert_eq!(fixture.content(&root.child("moved", key)).await, "SECOND");
    assert_eq!(fixture.names(root).await, ["moved"]);
}

#[tokio::test]
async fn a_power_cut_never_leaves_a_replaced_name_free() {
    for surviving_change in 1..=2 {
        let volume = MemoryVolume::new(VolumeId(1));
        let control = volume.control();
        let fixture = TestVolume::new(Arc::new(volume)).await;
        let root = &fixture.root;
        let mode = RenameMode::Replace(fixture.create_file(root, "target", "old").await);
        let from = entry_ref(root, "source", fixture.create_file(root, "source", "new").await);
        fixture.vfs.sync_dir(ISSUER, root).await.unwrap();
        fixture.vfs.rename(ISSUER, from, root, "target", mode).await.unwrap();
        let mut changes = 1..;
        control.power_cut(|| changes.next() == Some(surviving_change));
        assert_eq!(fixture.names(root).await, ["target"]);
    }
}

#[tokio::test]
async fn a_staged_create_is_stable_after_one_sync_of_the_directory() {
    let volume = MemoryVolume::new(VolumeId(1));
    let control = volume.control();
    let fixture = TestVolume::new(Arc::new(volume)).await;
    let new =
        CreateParams { stable: true, ..CreateParams::new(FileKind::File, FileAttributes::HIDDEN) };
    for (marker, synced) in [(1, true), (2, false)] {
        let name = format!("file{marker}");
        let staged =
            fixture.vfs.stage(ISSUER, IntentMarker(marker), &fixture.root, &new).await.unwrap();
        fixture.vfs.publish_staged(ISSUER, &staged, &fixture.root, &name).await.unwrap();
        if synced {
            fixture.vfs.sync_dir(ISSUER, &fixture.root).await.unwrap();
        }
    }
    control.power_cut(|| false);
    assert_eq!(fixture.names(&fixture.root).await, ["file1"]);
    let found = fixture.vfs.find_marker(ISSUER, &fixture.root, "file1").await.unwrap().unwrap();
    assert_eq!(found.marker, IntentMarker(1));
    assert_eq!(fixture.vfs.staged_markers(ISSUER, 10).await, Ok(vec![]));
}

#[tokio::test]
async fn directories_that_change_places_do_not_get_lost() {
    let volume = MemoryVolume::new(VolumeId(1));
    let control = volume.control();
    let fixture = TestVolume::new(Arc::new(volume)).await;
    let root = &fixture.root;
    let a = fixture.create_dir(root, "a").await;
    let b = fixture.create_dir(&a, "b").await;
    fixture.vfs.sync_dir(ISSUER, root).await.unwrap();
    fixture.vfs.sync_dir(ISSUER, &a).await.unwrap();
    let mode = RenameMode::NeverReplace;
    fixture.vfs.rename(ISSUER, entry_ref(&a, "b", b.key), root, "b", mode).await.unwrap();
    let b = root.child_dir("b", b.key);
    fixture.vfs.rename(ISSUER, entry_ref(root, "a", a.key), &b, "a", mode).await.unwrap();
    fixture.vfs.sync_dir(ISSUER, &b).await.unwrap();
    control.power_cut(|| false);
    let paths: Vec<_> = control.tree().into_iter().map(|(path, _)| path.to_string()).collect();
    assert_eq!(paths, ["/.holdfast", "/b", "/b/a"]);
}

#[tokio::test]
async fn random_power_cuts_leave_a_sound_tree() {
    let mut seed = 0x9e37_79b9_7f4a_7c15u64;
    let mut draw = move |below: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % below
    };
    for _ in 0..50 {
        let volume = MemoryVolume::new(VolumeId(1));
        let control = volume.control();
        let fixture = TestVolume::new(Arc::new(volume)).await;
        let mut dirs = vec![fixture.root.clone()];
        for step in 0..40 {
            let dir = dirs[draw(dirs.len() as u64) as usize].clone();
            let to = dirs[draw(dirs.len() as u64) as usize].clone();
            match draw(5) {
                0 => dirs.push(fixture.create_dir(&dir, &format!("d{step}")).await),
                1 => drop(fixture.create_file(&dir, &format!("f{step}"), "data").await),
                2 => fixture.vfs.sync_dir(ISSUER, &dir).await.unwrap(),
                _ => {
                    // Only files are moved, so that the known paths of directories stay right.
                    let listing = fixture.open_dir(&dir).await.list(None, 100).await.unwrap();
                    let mut entries = listing.entries.into_iter();
                    let file = entries.find(|entry| entry.stat.kind == FileKind::File);
                    if let Some(file) = file {
                        let from = entry_ref(&dir, &file.name, file.stat.key);
                        let mode = RenameMode::NeverReplace;
                        fixture.vfs.rename(ISSUER, from, &to, &file.name, mode).await.unwrap();
                    }
                }
            }
        }
        control.power_cut(|| draw(2) == 0);
        let tree = control.tree();
        let mut keys: Vec<FileKey> = tree.iter().map(|(_, stat)| stat.key).collect();
        keys.sort();
        keys.dedup();
        assert_eq!(keys.len(), tree.len(), "an object has two names");
        let again = control.clone();
        again.power_cut(|| false);
        assert_eq!(again.tree(), tree, "what a power cut left was not stable");
    }
}

#[tokio::test]
async fn the_capacity_of_the_volume_is_limited() {
    let environment = Arc::new(ImmediateEnvironment::default());
    let volume = MemoryVolume::with_environment(VolumeId(1), 8192, environment);
    let fixture = TestVolume::new(Arc::new(volume)).await;
    let key = fixture.create_file(&fixture.root, "a", "x").await;
    let file = fixture.open(&fixture.root.child("a", key)).await;
    let data = Bytes::from(vec![1; 4096]);
    file.write_at(4096, data.clone(), false).await.unwrap();
    assert_eq!(file.write_at(8192, data.clone(), false).await, Err(VfsError::NoSpace));
    file.set_len(0).await.unwrap();
    file.write_at(8192, data, false).await.unwrap();
}

#[tokio::test]
async fn queued_operations_run_after_their_issuer_has_ended() {
    let clock = Arc::new(|| FileTime(134_000_000_000_000_000));
    let faults = Arc::new(|submitted: &SubmittedOperation| {
        let is_sync = matches!(submitted.operation, StorageOperation::SyncDir { .. });
        is_sync.then(|| VfsError::SyncFailed("disk".into()))
    });
    let (environment, service) = QueuedEnvironment::new(clock, faults);
    let volume = MemoryVolume::with_environment(VolumeId(1), 1 << 30, Arc::new(environment));
    let latency = StorageLatency {
        until_applied: Duration::from_millis(5),
        until_replied: Duration::from_millis(5),
    };
    let service = tokio::spawn(service.run(move |_| latency));
    let fixture = TestVolume::new(Arc::new(volume.clone())).await;
    let key = fixture.create_file(&fixture.root, "a", "....").await;
    let location = fixture.root.child("a", key);
    let file = fixture.open(&location).await;
    start_and_drop(file.write_at(0, Bytes::from_static(b"late"), false));
    drop(file);
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(fixture.content(&location).await, "late");
    let failed = VfsError::SyncFailed("disk".into());
    assert_eq!(fixture.vfs.sync_dir(ISSUER, &fixture.root).await, Err(failed));
    service.abort();
    let _ = service.await;
    assert_eq!(fixture.vfs.statistics(ISSUER).await, Err(VfsError::Unavailable));
}
