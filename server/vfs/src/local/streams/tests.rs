//! Streams that other programs have stored, copied or damaged.

use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::types::VolumeId;
use rustix::fs::XattrFlags;
use tokio::sync::Mutex;

use super::attribute::attribute;
use super::external::{FINGERPRINT_ATTRIBUTE, stream_directory_path};
use crate::conformance::{ISSUER, TestVolume, entry_ref};
use crate::local::LocalVolume;
use crate::local::fs_object::FsObject;
use crate::local::tests::ScratchDirectory;
use crate::{DirRef, OpenAccess, SnapshotPattern, Vfs, VolumePath};

async fn open(path: &Path) -> TestVolume {
    TestVolume::new(Arc::new(LocalVolume::open(path, VolumeId(7)).unwrap())).await
}

/// A file with a small stream `:s` and a large one `:l` that is full of this byte.
async fn with_streams(fixture: &TestVolume, name: &str, byte: u8) -> DirRef {
    let file = fixture.root.child_dir(name, fixture.create_file(&fixture.root, name, "").await);
    for (stream, len) in [(":s", 100), (":l", 2000)] {
        let key = fixture.vfs.create_stream(ISSUER, &file, stream, None).await.unwrap();
        let open = fixture.open(&file.child(stream, key)).await;
        open.write_at(0, Bytes::from(vec![byte; len]), false).await.unwrap();
    }
    file
}

async fn found(fixture: &TestVolume, name: &str) -> DirRef {
    fixture.root.child_dir(name, fixture.key(&fixture.root, name).await.unwrap())
}

/// The lengths of the streams of a file, and the first byte of the large one.
async fn streams(fixture: &TestVolume, file: &DirRef) -> (Vec<u64>, Option<u8>) {
    let open = fixture.vfs.open(ISSUER, &file.file_ref(), OpenAccess::METADATA).await.unwrap();
    let lengths = open.streams().await.unwrap().iter().skip(1).map(|stream| stream.len).collect();
    let Some(large) = fixture.key(file, ":l").await else { return (lengths, None) };
    let open = fixture.vfs.open(ISSUER, &file.child(":l", large), OpenAccess::READ).await.unwrap();
    (lengths, open.read_at(0, 1).await.unwrap().first().copied())
}

async fn write(fixture: &TestVolume, file: &DirRef, byte: u8) {
    let large = fixture.key(file, ":l").await.unwrap();
    let open = fixture.open(&file.child(":l", large)).await;
    open.write_at(0, Bytes::from(vec![byte]), false).await.unwrap();
    assert_eq!(open.read_at(0, 2).await.unwrap()[0], byte);
}

/// Held while a child process runs, and by tests that need a file lock to end with its descriptor. Between `fork` and
/// `exec`, a child has a copy of each descriptor of every test, and so keeps their locks.
pub(super) static CHILD_PROCESS_LOCK: Mutex<()> = Mutex::const_new(());

async fn copy(options: &str, from: &Path, to: &Path) {
    let _guard = CHILD_PROCESS_LOCK.lock().await;
    let done = Command::new("cp").arg(options).arg(from).arg(to).status().unwrap();
    assert!(done.success());
}

#[tokio::test]
async fn large_streams_survive_a_copy_of_the_volume() {
    let scratch = ScratchDirectory::new();
    let elsewhere = ScratchDirectory::new();
    let fixture = open(scratch.path()).await;
    with_streams(&fixture, "f", 1).await;
    let old = with_streams(&fixture, "old", 2).await;
    // An older release stored no attribute with the content.
    let directory = scratch.path().join(stream_directory_path(old.key.file));
    for stream in std::fs::read_dir(directory).unwrap() {
        let stream = std::fs::File::open(stream.unwrap().path()).unwrap();
        FsObject::Open(stream.as_fd()).remove_attribute(FINGERPRINT_ATTRIBUTE).unwrap();
    }
    assert_eq!(streams(&fixture, &old).await, (vec![2000, 100], Some(2)));
    copy("-a", &scratch.path().join("f"), &scratch.path().join("single")).await;
    let single = found(&fixture, "single").await;
    assert_eq!(streams(&fixture, &single).await, (vec![100], None), "the stream is the original's");

    tokio::time::sleep(Duration::from_millis(20)).await;
    let restored = elsewhere.path().join("volume");
    copy("-a", scratch.path(), &restored).await;
    let fixture = open(&restored).await;
    for (name, byte) in [("f", 1), ("old", 2)] {
        let file = found(&fixture, name).await;
        assert_eq!(streams(&fixture, &file).await, (vec![2000, 100], Some(byte)), "{name}");
    }
    // A copy and its original have separate content from now on.
    copy("-a", &restored.join("f"), &restored.join("twin")).await;
    let f = found(&fixture, "f").await;
    let twin = found(&fixture, "twin").await;
    write(&fixture, &f, 8).await;
    assert_eq!(streams(&fixture, &twin).await.1, Some(1));
    write(&fixture, &twin, 9).await;
    assert_eq!(streams(&fixture, &f).await, (vec![2000, 100], Some(8)));
    copy("-a", &restored.join("f"), &restored.join("late")).await;
    assert_eq!(streams(&fixture, &found(&fixture, "late").await).await, (vec![100], None));
    // The content survives another restore.
    let again = elsewhere.path().join("again");
    copy("-a", &restored, &again).await;
    let fixture = open(&again).await;
    for (name, byte) in [("f", 8), ("twin", 9), ("old", 2)] {
        assert_eq!(streams(&fixture, &found(&fixture, name).await).await.1, Some(byte), "{name}");
    }
}

#[tokio::test]
async fn previous_versions_have_large_streams() {
    let scratch = ScratchDirectory::new();
    with_streams(&open(scratch.path()).await, "f", 3).await;
    // One snapshot has the files of the volume itself, as on btrfs, and one has copies. Another has no streams.
    let all: &[&str] = &["f", ".holdfast-streams"];
    for (name, options, parts) in
        [("20240227", "-a", &all[..1]), ("20240228", "-al", all), ("20240229", "-a", all)]
    {
        let snapshot = scratch.path().join(".snapshots").join(name);
        std::fs::create_dir_all(&snapshot).unwrap();
        for part in parts {
            copy(options, &scratch.path().join(part), &snapshot).await;
        }
    }
    let pattern = SnapshotPattern::parse(".snapshots/%Y%m%d").ok();
    let volume = LocalVolume::with_snapshots(scratch.path(), VolumeId(7), pattern).unwrap();
    let times = volume.snapshots(ISSUER).await.unwrap();
    let fixture = TestVolume::new(Arc::new(volume)).await;
    let now = found(&fixture, "f").await;
    fixture.vfs.remove(ISSUER, entry_ref(&fixture.root, "f", now.key)).await.unwrap();
    assert_eq!(times.len(), 3);
    for at in times.iter().copied() {
        let root = fixture.vfs.snapshot_share_root(ISSUER, &VolumePath::root(), at).await.unwrap();
        let found = fixture.vfs.resolve(ISSUER, &root, &["f"]).await.unwrap().file_ref().unwrap();
        let file = root.child_dir("f", found.key);
        let whole = (vec![2000, 100], Some(3));
        let expected = if at == times[2] { (vec![100], None) } else { whole };
        assert_eq!(streams(&fixture, &file).await, expected, "{at:?}");
    }
}

#[tokio::test]
async fn a_stream_whose_content_is_missing_does_not_hide_the_others() {
    let scratch = ScratchDirectory::new();
    let fixture = open(scratch.path()).await;
    let file = with_streams(&fixture, "f", 1).await;
    std::fs::remove_dir_all(scratch.path().join(stream_directory_path(file.key.file))).unwrap();
    assert_eq!(stream_names(&fixture, &file).await, [":s"]);
}

async fn stream_names(fixture: &TestVolume, file: &DirRef) -> Vec<String> {
    let streams = fixture.open(&file.file_ref()).await.streams().await.unwrap();
    streams.into_iter().skip(1).map(|stream| stream.name).collect()
}

const NATIVE_TAGS: &str = ":com.apple.metadata:_kMDItemUserTags";
const CLIENT_TAGS: &str = ":com.apple.metadata\u{F022}_kMDItemUserTags";

/// Creates the file `f` with streams whose content is their name, as Samba stores them.
async fn with_samba_streams(scratch: &ScratchDirectory, names: &[&str]) -> (TestVolume, DirRef) {
    let path = scratch.path().join("f");
    std::fs::write(&path, "").unwrap();
    for name in names {
        let value = format!("{name}\0");
        rustix::fs::setxattr(&path, attribute(name), value.as_bytes(), XattrFlags::empty())
            .unwrap();
    }
    let fixture = open(scratch.path()).await;
    let file = found(&fixture, "f").await;
    (fixture, file)
}

#[tokio::test]
async fn streams_with_native_names_are_listed_found_and_written_in_place() {
    let scratch = ScratchDirectory::new();
    let (fixture, file) = with_samba_streams(&scratch, &[NATIVE_TAGS, ":why?", ":a/b"]).await;
    assert_eq!(stream_names(&fixture, &file).await, [CLIENT_TAGS, ":why?"]);
    assert!(fixture.key(&file, ":WHY\u{F025}").await.is_some());

    let key = fixture.key(&file, CLIENT_TAGS).await.unwrap();
    let tags = fixture.open(&file.child(CLIENT_TAGS, key)).await;
    assert_eq!(tags.read_at(0, 100).await.unwrap(), NATIVE_TAGS);
    tags.write_at(0, Bytes::from("red"), false).await.unwrap();
    let mut value = [0; 100];
    rustix::fs::getxattr(scratch.path().join("f"), attribute(NATIVE_TAGS), &mut value).unwrap();
    assert!(value.starts_with(b"red"), "Samba finds what was written");
}

#[tokio::test]
async fn a_stream_with_two_spellings_is_listed_once_and_removed_wholly() {
    let scratch = ScratchDirectory::new();
    let (fixture, file) = with_samba_streams(&scratch, &[NATIVE_TAGS, CLIENT_TAGS]).await;
    assert_eq!(stream_names(&fixture, &file).await, [CLIENT_TAGS]);
    let key = fixture.key(&file, CLIENT_TAGS).await.unwrap();
    let tags = fixture.open(&file.child(CLIENT_TAGS, key)).await;
    assert_eq!(tags.read_at(0, 100).await.unwrap(), CLIENT_TAGS);
    fixture.vfs.remove(ISSUER, entry_ref(&file, CLIENT_TAGS, key)).await.unwrap();
    assert_eq!(stream_names(&fixture, &file).await, [""; 0]);
}
