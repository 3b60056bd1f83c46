//! Tests of the layer over a real directory. They need /dev/fuse and the right to mount.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

use holdfast_tests::layer::{LayeredStorage, LostChanges, OperationOutcome};
use holdfast_tests::random::SeededRandom;

fn scratch(name: &str) -> PathBuf {
    let path = std::env::temp_dir().join(format!("holdfast-layer-{name}-{}", std::process::id()));
    fs::create_dir_all(path.join("beneath")).unwrap();
    path
}

fn storage(root: &std::path::Path) -> LayeredStorage {
    LayeredStorage::with_fence_socket(&root.join("beneath"), root).unwrap()
}

pub fn the_layer_passes_file_operations_on() {
    let root = scratch("passes");
    let storage = storage(&root);
    storage.mount_for_new_process(1).unwrap();
    storage.mount_for_new_process(2).unwrap();
    let one = storage.mount_point(1);
    let two = storage.mount_point(2);

    fs::create_dir(one.join("dir")).unwrap();
    let mut file = File::create_new(one.join("dir/file")).unwrap();
    file.write_all(&vec![7; 3 << 20]).unwrap();
    file.sync_all().unwrap();
    assert_eq!(fs::read(two.join("dir/file")).unwrap(), vec![7; 3 << 20], "the other one sees it");
    assert_eq!(fs::read(root.join("beneath/dir/file")).unwrap().len(), 3 << 20);
    File::create_new(two.join("dir/file")).map(drop).unwrap_err();
    file.set_len(5).unwrap();
    assert_eq!(fs::metadata(two.join("dir/file")).unwrap().len(), 5);

    fs::hard_link(one.join("dir/file"), one.join("link")).unwrap();
    fs::rename(one.join("link"), one.join("moved")).unwrap();
    let names = |path: &PathBuf| {
        let entries = fs::read_dir(path).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    };
    assert_eq!(names(&two), ["dir", "moved"]);
    let seen = two.join("moved");
    let real = root.join("beneath/moved");
    let seen = fs::metadata(seen).unwrap();
    let real = fs::metadata(real).unwrap();
    assert_eq!(seen.ino(), real.ino());
    assert_eq!(seen.created().unwrap(), real.created().unwrap(), "it identifies the file");

    let path = one.join("moved");
    rustix::fs::setxattr(&path, "user.a", b"value", rustix::fs::XattrFlags::CREATE).unwrap();
    let mut value = [0; 16];
    let length = rustix::fs::getxattr(two.join("moved"), "user.a", &mut value[..]).unwrap();
    assert_eq!(&value[..length], b"value");
    fs::remove_file(one.join("moved")).unwrap();
    assert_eq!(fs::metadata(two.join("moved")).unwrap_err().kind(), ErrorKind::NotFound);
    drop(file);
    drop(storage);
    assert_eq!(names(&root.join("storage/node1")).len(), 0, "it is unmounted");
    fs::remove_dir_all(&root).unwrap();
}

pub fn held_writes_of_a_fenced_node_are_refused_and_other_nodes_continue() {
    let root = scratch("cuts");
    let storage = storage(&root);
    let process_io = storage.mount_for_new_process(1).unwrap();
    process_io.set_pid(11);
    storage.mount_for_new_process(2).unwrap();
    let file = File::create_new(storage.mount_point(1).join("file")).unwrap();
    file.write_at(b"before", 0).unwrap();

    storage.hold(1);
    let late = std::thread::Builder::new().spawn(move || file.write_at(b"after!", 0)).unwrap();
    let other = OpenOptions::new().write(true).open(storage.mount_point(2).join("file")).unwrap();
    other.write_at(b"taken!", 0).unwrap();
    process_io.cut_off(5);
    // The write may reach the layer only after this. It is refused then, too.
    storage.release(1).unwrap();
    assert!(late.join().unwrap().is_err());
    assert_eq!(fs::read(root.join("beneath/file")).unwrap(), b"taken!");
    assert_eq!(
        fs::metadata(storage.mount_point(1).join("file")).unwrap_err().raw_os_error(),
        Some(5)
    );
    process_io.with_operations(|recorded| {
        assert!(
            recorded
                .iter()
                .any(|one| one.outcome == OperationOutcome::Refused && one.operation == "write")
        );
    });

    // The next process of the node is not cut off.
    storage.mount_for_new_process(1).unwrap();
    assert_eq!(fs::read(storage.mount_point(1).join("file")).unwrap(), b"taken!");
    drop(other);
    drop(storage);
    fs::remove_dir_all(&root).unwrap();
}

/// A directory behind a layer that tracks unsynced changes.
fn crashable_storage(root: &std::path::Path) -> (LayeredStorage, PathBuf) {
    let storage =
        LayeredStorage::crashable_in_place(&root.join("beneath"), &root.join("layer")).unwrap();
    storage.mount_for_new_process(1).unwrap();
    let point = storage.mount_point(1);
    (storage, point)
}

/// Simulates a power failure, and mounts the directory for the next process.
fn cut_power(storage: &LayeredStorage, survival_percent: u64) -> LostChanges {
    storage.process_io(1).unwrap().freeze().cut_off();
    let lost = storage.lose_unsynced(&mut SeededRandom::new(3), survival_percent).unwrap();
    storage.mount_for_new_process(1).unwrap();
    lost
}

fn sync(path: &std::path::Path) {
    File::open(path).unwrap().sync_all().unwrap();
}

pub fn a_power_cut_leaves_what_was_synced() {
    let root = scratch("power");
    let (storage, point) = crashable_storage(&root);
    let at = |name: &str| point.join(name);
    fs::create_dir(at("dir")).unwrap();
    fs::write(at("dir/kept"), [1; 2000]).unwrap();
    fs::write(at("dir/removed"), "still there").unwrap();
    fs::write(at("dir/replaced"), "old").unwrap();
    fs::write(at("gone"), "gone").unwrap();
    for name in ["dir/kept", "dir/removed", "dir/replaced", "gone", "dir", "."] {
        sync(&at(name));
    }
    let born = fs::metadata(at("dir/removed")).unwrap();

    let file = OpenOptions::new().write(true).open(at("dir/kept")).unwrap();
    file.write_at(&[2; 700], 300).unwrap();
    file.set_len(900).unwrap();
    fs::remove_file(at("dir/removed")).unwrap();
    assert!(File::open(at("dir/removed")).is_err());
    fs::write(at("new"), "new").unwrap();
    sync(&at("new"));
    fs::rename(at("new"), at("dir/replaced")).unwrap();
    fs::rename(at("dir"), at("moved")).unwrap();
    fs::remove_file(at("gone")).unwrap();
    fs::write(at("gone"), "again").unwrap();
    fs::create_dir(at("empty")).unwrap();
    fs::remove_dir(at("empty")).unwrap();
    drop(file);
    let lost = cut_power(&storage, 0);
    assert!(lost.sectors > 0 && lost.sizes > 0 && lost.names > 0 && lost.survived == 0, "{lost}");

    assert_eq!(fs::read(at("dir/kept")).unwrap(), [1; 2000]);
    assert_eq!(fs::read(at("dir/removed")).unwrap(), b"still there");
    let again = fs::metadata(at("dir/removed")).unwrap();
    assert_eq!((again.ino(), again.nlink()), (born.ino(), 1));
    assert_eq!(again.created().unwrap(), born.created().unwrap(), "it is the same file");
    assert_eq!(fs::read(at("dir/replaced")).unwrap(), b"old");
    assert_eq!(fs::read(at("gone")).unwrap(), b"gone");
    for name in ["new", "moved", "empty"] {
        assert!(!at(name).exists(), "{name} was never synced");
    }

    // A change that is synced now stays, and nothing that was lost comes back.
    fs::rename(at("dir/removed"), at("elsewhere")).unwrap();
    fs::remove_file(at("gone")).unwrap();
    sync(&point);
    assert_eq!(cut_power(&storage, 0).total(), 0);
    assert!(!at("dir/removed").exists() && !at("gone").exists());
    assert_eq!(fs::read(at("elsewhere")).unwrap(), b"still there");

    fs::remove_dir(at("dir")).unwrap_err();
    fs::remove_file(at("elsewhere")).unwrap();
    assert_eq!(cut_power(&storage, 100).names, 0, "everything survives");
    assert!(!at("elsewhere").exists());
    drop(storage);
    fs::remove_dir_all(&root).unwrap();
}

pub fn a_socket_and_a_lock_work_beneath_a_layer() {
    let root = scratch("sockets");
    let (storage, point) = crashable_storage(&root);
    let socket = point.join("socket");
    let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    std::os::unix::net::UnixStream::connect(&socket).unwrap();
    listener.accept().unwrap();
    let lock = || File::create(point.join("lock")).unwrap();
    let first = lock();
    let second = lock();
    let exclusive = rustix::fs::FlockOperation::NonBlockingLockExclusive;
    rustix::fs::flock(&first, exclusive).unwrap();
    rustix::fs::flock(&second, exclusive).unwrap_err();
    drop((first, second, listener));
    drop(storage);
    fs::remove_dir_all(&root).unwrap();
}

pub fn a_lock_of_one_node_blocks_the_others() {
    let root = scratch("locks");
    let storage = storage(&root);
    storage.mount_for_new_process(1).unwrap();
    storage.mount_for_new_process(2).unwrap();
    File::create(root.join("beneath/file")).unwrap();
    let open = |node| File::open(storage.mount_point(node).join("file")).unwrap();
    let first = open(1);
    let second = open(2);
    let lock = rustix::fs::flock;
    lock(&first, rustix::fs::FlockOperation::LockExclusive).unwrap();
    lock(&second, rustix::fs::FlockOperation::NonBlockingLockExclusive).unwrap_err();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| lock(&second, rustix::fs::FlockOperation::LockExclusive));
        while storage.process_io(2).unwrap().with_operations(<[_]>::len) < 20 {
            std::thread::yield_now();
        }
        assert!(!waiting.is_finished());
        drop(first);
        waiting.join().unwrap().unwrap();
    });
    drop(second);
    drop(storage);
    fs::remove_dir_all(&root).unwrap();
}
